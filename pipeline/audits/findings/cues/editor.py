"""Find the cue of a finding in any image, add it and remove it."""

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import cycle

import torch
from torch import Tensor

from ....core.storage import RunDir
from ....inference.game.session import EngineCoroutine
from ..base.editor import Editor, Pair, RepairImages, TrainingImage, build_added_pairs
from ..editing.edits import AnnotatedImage, ImagePair
from ..editing.trios import Trio
from ..rows import CELLS_PER_SIDE
from ..shortcut import Row
from .kinds import Cue, ImageBatch
from .kinds.pattern import Overlay
from .trial_images import TrialImageLoader, TrialImages
from .trials import TrialWork

OVERLAY_SHARE = 0.9
"""The share of a pattern's counter-examples that get its `Overlay`. The others get the rougher
estimate of the finding, because its tests are repeated with that estimate."""


class CueEditor(Editor):
    """Fits the cue to the same images as its trial did, or raises ValueError if it is gone."""

    def __init__(self, work: TrialWork, run: RunDir, row: Row):
        super().__init__(work, run, row)
        self._work = work
        images = self._load_trial_images()
        fitted = images.fit_cue_with_control(row["objective"])
        if fitted is None:
            raise ValueError(
                f"{row['finding']}: The images of this finding no longer share its cue. Restore "
                "the images, or look for findings again."
            )
        self.detector, self._control = fitted
        cue = self.detector.cue
        self._n_positions = len(self.group["tried"]) if cue.has_many_positions else 1
        self._positions = cycle(range(self._n_positions))
        self._translucent_BCHW = images.group.pixels_BCHW if cue.is_translucent else None

    def iter_test_pairs(self) -> Iterator[tuple[str, ImagePair]]:
        """Rebuild the original test: images of other classes with the shortcut and its control."""
        images = self._load_trial_images().test_images
        images = images[~self.detector.detect(images)]
        black_C11, white_C11 = map(self._work.model.normalise, (0, 1))
        cues = (self.detector.cue, self._control)
        for pair in zip(*(cue.add_to(images) for cue in cues), strict=True):
            yield "added", ImagePair(*(side_CHW.clamp(black_C11, white_C11) for side_CHW in pair))

    def locate(self, image: AnnotatedImage) -> EngineCoroutine[Tensor | None]:
        """Return the shortcut's mask (H, W) in an image, or None, without running the model."""
        yield from ()
        batch = build_batch(image.pixels_CHW)
        return self.detector.cue.locate(batch)[0] if self.detector.detect(batch) else None

    def add(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Return `trio.image` with the shortcut added, and with a harmless control edit instead."""
        return self._add_with_control(trio.image.pixels_CHW, next(self._positions))

    def remove(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Return `trio.image` with the shortcut erased, and a control image that keeps it."""
        cue, batch = self.detector.cue, build_batch(trio.image.pixels_CHW)
        return ImagePair(
            cue.remove_from(batch)[0], cue.remove_control_from(batch, self._control)[0]
        )

    def build_test_pairs(self, images: RepairImages, tests: Iterable[str]) -> list[Pair]:
        """Add the shortcut and its control to an image, fully and faintly, to evaluate a repair.

        The list is empty if the image already has the shortcut.
        """
        if images.region_HW is not None:
            return []
        image_CHW, position = images.image.pixels_CHW, int(images.rng.integers(self._n_positions))
        return build_added_pairs(image_CHW, self._add_with_control(image_CHW, position))

    def build_counter_examples(self, images: RepairImages) -> list[Pair]:
        """Return an image and its mirror image with and without the shortcut, for a repair."""
        (image_CHW, _), mirrored_CHW, region_HW, _, rng = images
        cue, overlay = self.detector.cue, self._overlay
        if region_HW is not None:
            if overlay:
                without_CHW = overlay.remove_from(image_CHW)
            else:
                without_CHW = cue.remove_from(build_batch(image_CHW))[0]
            mirrored_pair = Pair("cue", mirrored_CHW, without_CHW.flip(-1))
            return [Pair("cue", image_CHW, without_CHW), mirrored_pair]
        pairs: list[Pair] = []
        for clean_CHW in (image_CHW, mirrored_CHW):
            if overlay and rng.random() < OVERLAY_SHARE:
                with_cue_CHW = overlay.add_to(clean_CHW)
            else:
                with_cue_CHW = _add_cue(cue, clean_CHW, int(rng.integers(self._n_positions)))
            pairs.append(Pair("cue", with_cue_CHW, clean_CHW))
        return pairs

    def build_training_images(self, images: RepairImages) -> list[TrainingImage]:
        """Build a training image: add the shortcut if the image lacks it, or else erase it."""
        pair, _ = self.build_counter_examples(images)
        if images.region_HW is None:
            return [TrainingImage("added", pair.edited_CHW)]
        return [TrainingImage("removed", pair.control_CHW)]

    @cached_property
    def _overlay(self) -> Overlay | None:
        """A finer estimate of a translucent shortcut, such as a watermark, or else None."""
        return None if self._translucent_BCHW is None else Overlay.estimate(self._translucent_BCHW)

    def _load_trial_images(self) -> TrialImages:
        """Read the images that the shortcut was fitted to, and those that it was tested on.

        A new loader is used, so that no editor keeps the images of all other classes in memory.
        """
        return TrialImageLoader(self._work, self._work.pool).load(self.group)

    def _add_with_control(self, image_CHW: Tensor, position: int) -> ImagePair:
        """Return an image with the shortcut added, and with the control edit at the same place."""
        cues = (self.detector.cue, self._control)
        return ImagePair(*(_add_cue(cue, image_CHW, position) for cue in cues))


def build_batch(image_CHW: Tensor, copies: int = 1) -> ImageBatch:
    """Wrap copies of one image in an `ImageBatch`, without marking any region as decisive."""
    evidence_Bcc = torch.zeros(copies, CELLS_PER_SIDE, CELLS_PER_SIDE)
    return ImageBatch(image_CHW.expand(copies, -1, -1, -1), evidence_Bcc)


def _add_cue(cue: Cue, image_CHW: Tensor, position: int) -> Tensor:
    """Add a shortcut to one image. `position` selects one of the places of a moving mark."""
    return cue.add_to(build_batch(image_CHW, position + 1))[position].clone()
