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
from .kinds.overlay import Overlay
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
        """Rebuild the pairs of the trial, as the test `added`."""
        images = self._load_trial_images().test_images
        images = images[~self.detector.detect(images)]
        black_C11, white_C11 = map(self._work.model.normalise, (0, 1))
        cues = (self.detector.cue, self._control)
        for pair in zip(*(cue.add_to(images) for cue in cues), strict=True):
            yield "added", ImagePair(*(side_CHW.clamp(black_C11, white_C11) for side_CHW in pair))

    def locate(self, image: AnnotatedImage) -> EngineCoroutine[Tensor | None]:
        """Find the cue by its pixels, without the model."""
        yield from ()
        batch = build_batch(image.pixels_CHW)
        return self.detector.cue.locate(batch)[0] if self.detector.detect(batch) else None

    def add(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Add the cue and its control as the trial did."""
        return self._add_with_control(trio.image.pixels_CHW, next(self._positions))

    def remove(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Erase the cue as the census does."""
        cue, batch = self.detector.cue, build_batch(trio.image.pixels_CHW)
        return ImagePair(
            cue.remove_from(batch)[0], cue.remove_control_from(batch, self._control)[0]
        )

    def build_test_pairs(self, images: RepairImages, tests: Iterable[str]) -> list[Pair]:
        """Add the cue and its control to an image that lacks it, and also more faintly."""
        if images.region_HW is not None:
            return []
        image_CHW, position = images.image.pixels_CHW, int(images.rng.integers(self._n_positions))
        return build_added_pairs(image_CHW, self._add_with_control(image_CHW, position))

    def build_counter_examples(self, images: RepairImages) -> list[Pair]:
        """Return the image and then its mirror image, each with and without the cue."""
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
        """Add the cue to an image that lacks it, and remove it from any other image."""
        pair, _ = self.build_counter_examples(images)
        if images.region_HW is None:
            return [TrainingImage("added", pair.edited_CHW)]
        return [TrainingImage("removed", pair.control_CHW)]

    @cached_property
    def _overlay(self) -> Overlay | None:
        """A finer estimate of a translucent cue."""
        return None if self._translucent_BCHW is None else Overlay.estimate(self._translucent_BCHW)

    def _load_trial_images(self) -> TrialImages:
        """Read the images with a new loader, so that no editor keeps the whole pool in memory."""
        return TrialImageLoader(self._work, self._work.pool).load(self.group)

    def _add_with_control(self, image_CHW: Tensor, position: int) -> ImagePair:
        cues = (self.detector.cue, self._control)
        return ImagePair(*(_add_cue(cue, image_CHW, position) for cue in cues))


def build_batch(image_CHW: Tensor, copies: int = 1) -> ImageBatch:
    """Return a batch with copies of one image, in which no region is preferred as the evidence."""
    evidence_Bcc = torch.zeros(copies, CELLS_PER_SIDE, CELLS_PER_SIDE)
    return ImageBatch(image_CHW.expand(copies, -1, -1, -1), evidence_Bcc)


def _add_cue(cue: Cue, image_CHW: Tensor, position: int) -> Tensor:
    """Add a cue to one image. A moving mark takes its position from the index in a batch."""
    return cue.add_to(build_batch(image_CHW, position + 1))[position].clone()
