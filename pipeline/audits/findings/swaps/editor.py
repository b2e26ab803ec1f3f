"""Build all edited images of a `ShortcutKind` from its method `transfer`."""

from collections.abc import Iterable, Iterator

import torch
from torch import Tensor

from ....core.storage import RunDir
from ....inference.game.session import EngineCoroutine
from ..base.editor import Editor, Pair, RepairImages, TrainingImage, build_added_pairs
from ..editing.class_probe import ClassProbe
from ..editing.edits import AnnotatedImage, ImagePair
from ..editing.trios import Trio
from ..shortcut import Row
from .work import SwapWork


class SwapEditor(Editor):
    """Moves the edge, or what a plugin's kind defines, from one image to another."""

    def __init__(self, work: SwapWork, run: RunDir, row: Row):
        super().__init__(work, run, row)
        self._work = work
        self._kind = work.kinds[self.group["kind"]]

    def iter_test_pairs(self) -> Iterator[tuple[str, ImagePair]]:
        """Rebuild the edited and control images that tested a transferable part, such as the edge.

        Each pair comes with the test name `added`.
        """
        return (("added", pair) for pair in self._work.iter_pairs(self._kind, self.group["trios"]))

    def locate(self, image: AnnotatedImage) -> EngineCoroutine[Tensor | None]:
        """Return a mask of the whole image, because the shortcut need not be a region."""
        yield from ()
        return torch.ones_like(image.pixels_CHW[0], dtype=torch.bool)

    def detect(self, probe: ClassProbe, trio: Trio[AnnotatedImage]) -> EngineCoroutine[bool]:
        """Check whether an image's edge, or other tested part, acts like the shortcut.

        The part is copied onto a neutral image. It must give higher log-odds of the class than the
        mean of the parts from an image with the shortcut and from an image of another class.
        """
        _, carrier, other = trio
        neutral = carrier._replace(pixels_CHW=(carrier.pixels_CHW + other.pixels_CHW) / 2)
        edits = [self._kind.transfer(neutral, source) for source in trio]
        _, log_odds_3 = yield from probe.measure(torch.stack(edits))
        return bool(log_odds_3[0] > log_odds_3[1:].mean())

    def add(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Give an image the edge, or other tested part, of an image that has the shortcut.

        The control image gets that part from an image of another class.
        """
        return self._transfer_both(trio.image, trio.carrier, trio.other)

    def remove(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Replace an image's edge, or other tested part, by that of an image of another class.

        The control image gets that part from an image that has the shortcut.
        """
        return self._transfer_both(trio.image, trio.other, trio.carrier)

    def build_test_pairs(self, images: RepairImages, tests: Iterable[str]) -> list[Pair]:
        """Build edited and control images that show whether a repaired model uses the shortcut.

        The edge, or other tested part, is copied onto an image of another class, once at full
        strength and once more faintly.
        """
        donor, host = images.partners
        return build_added_pairs(host.pixels_CHW, self._transfer_both(host, images.image, donor))

    def build_counter_examples(self, images: RepairImages) -> list[Pair]:
        """Build image pairs for refitting the last layer so that the model ignores the shortcut.

        The edge, or other tested part, is shown on a blank image and exchanged between two classes.
        """
        image, (donor, host) = images.image, images.partners
        blank = image._replace(pixels_CHW=torch.zeros_like(image.pixels_CHW))
        replaced, added = self.build_training_images(images)
        return [
            Pair("region", *self._transfer_both(blank, image, donor)),
            Pair("object", replaced.pixels_CHW, image.pixels_CHW),
            Pair("foreign", added.pixels_CHW, host.pixels_CHW),
        ]

    def build_training_images(self, images: RepairImages) -> list[TrainingImage]:
        """Build two training images whose edge, or other tested part, is from another class."""
        donor, host = images.partners
        return [
            TrainingImage("replaced", self._kind.transfer(images.image, donor)),
            TrainingImage("added", self._kind.transfer(host, images.image), shows_host=True),
        ]

    def _transfer_both(self, image: AnnotatedImage, *sources: AnnotatedImage) -> ImagePair:
        """Return two copies of an image, each with the edge or other tested part of one source."""
        return ImagePair(*(self._kind.transfer(image, source) for source in sources))
