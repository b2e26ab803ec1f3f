"""Find a concept or a context in any image, and show it alone, elsewhere or not at all."""

from collections.abc import Iterable, Iterator
from functools import cached_property

import numpy as np
import torch
from torch import Tensor

from ....core.storage import RunDir
from ....inference.game.session import EngineCoroutine
from ..base.editor import Editor, Pair, RepairImages, TrainingImage
from ..editing.class_probe import ClassProbe
from ..editing.edits import AnnotatedImage, ImagePair, hide_region, paste_region
from ..editing.trios import Trio
from ..row_views import RegionRow
from ..shortcut import Row
from .factorisation import measure_strengths
from .work import ClassImages, ClassWork, ConceptWork


class ConceptEditor(Editor):
    """Finds a concept by its features, so the model must have the run's feature layers."""

    def __init__(self, work: ClassWork, run: RunDir, row: Row):
        super().__init__(work, run, row)
        self._work, self._run = work, run
        self._region = RegionRow.read(row)

    def iter_test_pairs(self) -> Iterator[tuple[str, ImagePair]]:
        """Rebuild each entry of the row's `pairs`."""
        pairs = ClassImages(self._work, self.group).iter_pairs(self._region)
        return zip((pair["test"] for pair in self._region.pairs), pairs, strict=True)

    def locate(self, image: AnnotatedImage) -> EngineCoroutine[Tensor | None]:
        """Return the cells of the feature map that belong to the concept."""
        assert isinstance(self._work, ConceptWork)
        (map_Dhw,), _ = yield from self._work.compute_maps([image.pixels_CHW])
        components_QD, number = self._components
        cells = np.flatnonzero(measure_strengths(map_Dhw, components_QD)[number]).tolist()
        region_HW = image.build_region(
            cells, self._region.grid, cut_object=self._region.needs_objects
        )
        return region_HW if region_HW.any() else None

    def add(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Paste the region of the carrier, and for the control that of the other image."""
        image, carrier, other = trio
        region_HW = _spare_object(region_HW, image)
        return paste_region(carrier.pixels_CHW, region_HW, _lend(other), image.pixels_CHW)

    def remove(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Hide the region, and for the control another region."""
        return hide_region(trio.image.pixels_CHW, region_HW, trio.image.object_HW)

    def build_test_pairs(self, images: RepairImages, tests: Iterable[str]) -> list[Pair]:
        """Build the test `alone`, and the given tests."""
        (image_CHW, object_HW), region_HW, donor_CHW, host = _unpack(images)
        pairs = {
            "alone": paste_region(image_CHW, region_HW, donor_CHW),
            "added": paste_region(image_CHW, region_HW, donor_CHW, host.pixels_CHW),
            "removed": hide_region(image_CHW, region_HW, object_HW),
        }
        return [Pair(test, *pairs[test]) for test in dict.fromkeys(["alone", *tests])]

    def build_counter_examples(self, images: RepairImages) -> list[Pair]:
        """Separate the region from the object, and exchange it between two classes.

        The host is edited like the image, so that the traces of an edit say nothing about the
        class. Nothing is filled with the mean colour, which is left to the tests.
        """
        image, region_HW, donor_CHW, host = _unpack(images)
        image_CHW, black_C11 = image.pixels_CHW, self._work.model.normalise(0)
        pairs = [Pair("region", *paste_region(image_CHW, region_HW, donor_CHW, black_C11))]
        # Without annotations, the donor would bring its own object along.
        for fill_CHW in (black_C11,) if image.object_HW is None else (black_C11, donor_CHW):
            pairs.append(Pair("object", torch.where(region_HW, fill_CHW, image_CHW), image_CHW))
        source_CHW, source_HW = self._cut_out(image, region_HW)
        for fill_CHW in (black_C11, source_CHW):
            edited_CHW = torch.where(_spare_object(source_HW, host), fill_CHW, host.pixels_CHW)
            pairs.append(Pair("foreign", edited_CHW, host.pixels_CHW))
        return pairs

    def build_training_images(self, images: RepairImages) -> list[TrainingImage]:
        """Return the image with the donor's pixels in the region, and the host with the region."""
        (image_CHW, _), region_HW, donor_CHW, host = _unpack(images)
        host_CHW = torch.where(_spare_object(region_HW, host), image_CHW, host.pixels_CHW)
        return [
            TrainingImage("replaced", torch.where(region_HW, donor_CHW, image_CHW)),
            TrainingImage("added", host_CHW, shows_host=True),
        ]

    def _cut_out(self, image: AnnotatedImage, region_HW: Tensor) -> tuple[Tensor, Tensor]:
        """Return the pixels that a host gets, and their mask."""
        return image.pixels_CHW, region_HW

    @cached_property
    def _components(self) -> tuple[np.ndarray, int]:
        """The components of all concepts of the class, and the index of this concept's."""
        of_class = {name: self.row[name] for name in ("fingerprint", "finding")}
        rows = self._run.read(["objective", "component"], status="ok", **of_class)
        rows = rows.sort_by("objective")
        number = rows["objective"].to_pylist().index(self._region.subject)
        return np.array(rows["component"].to_pylist(), np.float32), number


class ContextEditor(ConceptEditor):
    """Exchanges everything outside the object."""

    def locate(self, image: AnnotatedImage) -> EngineCoroutine[Tensor | None]:
        """Return the pixels outside the object."""
        yield from ()
        return None if image.object_HW is None else ~image.object_HW

    def detect(self, probe: ClassProbe, trio: Trio[AnnotatedImage]) -> EngineCoroutine[bool]:
        """Check whether the surroundings alone give the class."""
        pixels_CHW, object_HW = trio.image
        assert object_HW is not None
        (gives_class,), _ = yield from probe.measure((pixels_CHW * ~object_HW)[None])
        return gives_class

    def add(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Put the object before the carrier's background, and before the other image's."""
        (pixels_CHW, object_HW), carrier, other = trio
        assert object_HW is not None
        return paste_region(_lend(carrier), ~object_HW, _lend(other), pixels_CHW)

    def remove(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Put the object before the other image's background, and before the carrier's."""
        return ImagePair(*reversed(self.add(trio, region_HW)))

    def correct(self, trio: Trio[AnnotatedImage], region_HW: Tensor) -> ImagePair:
        """Return the image with a blank background, and a control with the suspected one."""
        pixels_CHW = trio.image.pixels_CHW
        control_CHW = torch.where(region_HW, _lend(trio.carrier), pixels_CHW)
        return ImagePair(pixels_CHW * ~region_HW, control_CHW)

    def build_counter_examples(self, images: RepairImages) -> list[Pair]:
        """Also compare the two backgrounds with their objects painted over."""
        backgrounds = Pair("region", _lend(images.image), _lend(images.partners[0]))
        return [*super().build_counter_examples(images), backgrounds]

    def _cut_out(self, image: AnnotatedImage, region_HW: Tensor) -> tuple[Tensor, Tensor]:
        return image.remove_object(), torch.ones_like(region_HW)


def _unpack(images: RepairImages) -> tuple[AnnotatedImage, Tensor, Tensor, AnnotatedImage]:
    """Return the image, its region, the donor's pixels and the host."""
    assert images.region_HW is not None
    donor, host = images.partners
    return images.image, images.region_HW, _lend(donor), host


def _lend(image: AnnotatedImage) -> Tensor:
    """Return the pixels of an image, without its object if that is annotated."""
    return image.pixels_CHW if image.object_HW is None else image.remove_object()


def _spare_object(region_HW: Tensor, image: AnnotatedImage) -> Tensor:
    """Return a region without the object of an image, if that is annotated."""
    return region_HW if image.object_HW is None else region_HW & ~image.object_HW
