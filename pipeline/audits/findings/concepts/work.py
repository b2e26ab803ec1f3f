"""The context step and the concept step, which each test one class at a time."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from ....data import Sample, SampleRef
from ....inference.engine import ObjectRows, Request
from ....inference.engine.device import to_device
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....studies.base.work import KnownRows, RequestedRows, Row
from ..base.paired_tests import run_paired_tests
from ..base.work import GroupWork
from ..editing.cells import pool_to_cells
from ..editing.class_probe import ClassProbe, compute_log_odds
from ..editing.edits import ImagePair, hide_region, paste_region
from ..editing.tiles import encode_tile
from ..effects.paired import MIN_PAIRS
from ..networks.features import FeatureMapProgram, load_encoder
from ..row_views import RegionRow
from ..rows import MAX_OBJECT_OUTSIDE, METHOD, Group, ImageRecord, decode_cells
from ..sampling import select_others
from .factorisation import MIN_CELL_FRACTION, fit_components, measure_strengths
from .plan import MAX_CLASS_IMAGES

MAX_PAIRS = {"alone": 16, "removed": 6, "added": 6}
"""The usual limit on the pairs in each test of a concept. Context mostly shows in the test `alone`,
because it rarely overturns a visible object.

The control of `alone` is the same region of an image of another class. That of `removed` hides a
region of the same shape elsewhere, and that of `added` pastes the same region of a third image.
"""
PILOT_IMAGES = 6
MIN_PILOT_FLIPS = 2
MAX_EXTENDED_PAIRS = 24
"""The limit of `removed` or `added` if its edit changes `MIN_PILOT_FLIPS` predictions in the pilot.
A test with the usual limit gives an interval, but is too small to be significant among many."""
MIN_EVIDENCE_SHARE = 0.2
"""A concept that holds less of the evidence is tested only if its pilot gives the class alone."""
MAX_OBJECT_PAIRS = MAX_PAIRS | {"alone": 8}
"""The limits for a concept that the annotations show to be the object, which gets no pilot."""
SHEET_TILES = 8
CPU = torch.device("cpu")
_ENCODER_LOCK = threading.Lock()


def bound_context_passes(group: Group) -> int:
    """Return an upper bound on the forward passes for testing one class's background."""
    return 2 * len(group["tried"]) + 1


def bound_concept_passes(group: Group, n_concepts: int) -> int:
    """Return an upper bound on the forward passes for finding and testing a class's concepts."""
    n_images = len(group["tried"])
    limits = (MAX_PAIRS["alone"], MAX_EXTENDED_PAIRS, MAX_EXTENDED_PAIRS)
    n_pairs = sum(min(limit, n_images - n_images // 2) for limit in limits)
    return n_images + 1 + n_concepts * (len(limits) * PILOT_IMAGES + 2 * n_pairs)


class ClassImages:
    """The images of one class, and the images of other classes that its tests read on demand.

    An image of the class that cannot be read raises ValueError.

    Attributes:
        sample: The class's first image, under whose shard and key the rows are stored.
        members: The images of `group["tried"]`.
    """

    def __init__(self, work: ClassWork, group: Group):
        self.work = work
        self.group = group
        records = [ImageRecord(*values) for values in group["tried"]]
        self.sample: Sample = work.read_sample(work.find_ref(records[0]))
        self.members = [work.read_annotated(record) for record in records]
        self._others: dict[tuple[int, bool], Tensor] = {}

    def plan_pairs(
        self, members: Sequence[int], limits: Mapping[str, int], *, cut_object: bool
    ) -> list[Row]:
        """Plan the pairs of an edited image and a control image that test a region of a class.

        Each pair gets its own images of other classes, so that the pairs are independent: a donor,
        which provides the control's pixels, and a host, onto which the region is pasted.

        Args:
            members: The indices of the images to test, in random order.
            limits: The largest number of pairs of each test.
            cut_object: Whether the donors need an annotated object, which is painted over.

        Returns:
            The `test`, `image`, `donor` and `host` of each pair. The last two are indices into the
            pool, or None. A test with fewer than `MIN_PAIRS` pairs is left out.
        """
        pool, target = self.work.pool, self.group["predicted"]
        donors = select_others(pool, target, MAX_CLASS_IMAGES, with_context=cut_object)
        others = select_others(pool, target, MAX_CLASS_IMAGES)
        added_donors = donors[: min(limits.get("added", 0), len(members), len(others) // 2)]
        hosts = [index for index in others if index not in added_donors]
        partners = {
            "alone": [(donor, None) for donor in donors],
            "removed": [(None, None)] * len(members),
            "added": list(zip(added_donors, hosts, strict=False)),
        }
        pairs: list[Row] = []
        for test, limit in limits.items():
            matched = list(zip(members[:limit], partners[test], strict=False))
            if len(matched) >= MIN_PAIRS:
                pairs += [
                    {"test": test, "image": image, "donor": donor, "host": host}
                    for image, (donor, host) in matched
                ]
        return pairs

    def build_region(self, row: RegionRow, member: int) -> Tensor:
        """Return the pixel mask (H, W) of a concept in the class's image with index `member`."""
        cells = row.cells_by_image[member]
        return self.members[member].build_region(cells, row.grid, cut_object=row.needs_objects)

    def iter_pairs(self, row: RegionRow, device: torch.device = CPU) -> Iterator[ImagePair]:
        """Yield the edited image and the control image of each planned test of a concept.

        The concept's region is shown on a blank image, hidden in its own image, or pasted onto an
        image of another class.
        """
        for pair in row.pairs:
            image_CHW, object_HW = self.members[pair["image"]]
            image_CHW = to_device(image_CHW, device)
            region_HW = self.build_region(row, pair["image"])
            if pair["test"] == "removed":
                yield hide_region(image_CHW, region_HW, object_HW if row.needs_objects else None)
                continue
            donor_CHW = self._read_other(pair["donor"], without_object=row.needs_objects)
            host_CHW = None if pair["host"] is None else self._read_other(pair["host"])
            yield paste_region(image_CHW, region_HW, donor_CHW, host_CHW)

    def build_pilot_images(self, row: RegionRow, test: str) -> list[Tensor]:
        """Build a few edited images for a cheap preliminary test of a concept, without controls.

        Depending on `test`, the concept's region is shown on a blank image, hidden, or pasted onto
        an image of another class. At most `PILOT_IMAGES` images are used, all from the half on
        which the concept was fitted.
        """
        members = [member for member in range(len(self.members) // 2) if row.cells_by_image[member]]
        # The tests take their hosts from the front of this list.
        hosts = select_others(self.work.pool, self.group["predicted"], MAX_CLASS_IMAGES)[::-1]
        edited: list[Tensor] = []
        for member, host in zip(members[:PILOT_IMAGES], hosts, strict=False):
            image_CHW, region_HW = self.members[member].pixels_CHW, self.build_region(row, member)
            if test == "added":
                edited.append(torch.where(region_HW, image_CHW, self._read_other(host)))
            else:
                edited.append(image_CHW * (region_HW if test == "alone" else ~region_HW))
        return edited

    def measure_evidence_share(self, row: RegionRow) -> float:
        """Return the mean fraction of an image's most salient region that a concept covers.

        The mean is over the images on which the concept was fitted. It is 1 if none can be used.
        """
        shares = []
        for member, values in enumerate(self.group["tried"][: len(self.members) // 2]):
            evidence_P = decode_cells(ImageRecord(*values).cells).flatten()
            if row.cells_by_image[member] and evidence_P.any():
                region_P = np.asarray(pool_to_cells(self.build_region(row, member)))
                shares.append(evidence_P @ region_P / evidence_P.sum())
        return float(np.mean(shares)) if shares else 1.0

    def _read_other(self, index: int, *, without_object: bool = False) -> Tensor:
        """Load and cache an image of another class, optionally with its object painted over."""
        if (index, without_object) not in self._others:
            image = self.work.read_annotated(self.work.pool[index])
            pixels_CHW = image.remove_object() if without_object else image.pixels_CHW
            self._others[index, without_object] = pixels_CHW
        return self._others[index, without_object]


@dataclass(frozen=True, kw_only=True)
class ClassWork(GroupWork):
    """The base class of the work that tests regions of a class's images against controls."""

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> ClassImages:
        """Read the images of the class that `ref` represents."""
        return ClassImages(self, self.groups[ref.shard, ref.key])

    def _run_tests(
        self, probe: ClassProbe, images: ClassImages, row: RegionRow
    ) -> EngineCoroutine[list[Row]]:
        """Classify a region's planned edited and control images, and return each pair's outcome.

        A test that is unlikely to show an effect stops early, and its remaining pairs get no
        outcome.
        """
        return run_paired_tests(
            probe,
            row.pairs,
            lambda planned: images.iter_pairs(replace(row, pairs=planned), self.model.device),
        )

    def _classify_blank(self, probe: ClassProbe) -> EngineCoroutine[tuple[int, float]]:
        """Return the prediction for a blank image, and the log-odds of the tested class in it."""
        blank_1K = yield from probe.run_model(
            torch.zeros(1, *self.model.preprocessing["input_size"])
        )
        log_odds = float(compute_log_odds(self.model, blank_1K, probe.target))
        return int(blank_1K.argmax()), log_odds

    def _encode_tile(self, pixels_CHW: Tensor, region_HW: Tensor | None = None) -> str:
        """Return a small copy of an image as a data URI, dimmed outside an optional region."""
        return encode_tile(View(pixels_CHW, self.model.preprocessing), region_HW)


@dataclass(frozen=True, kw_only=True)
class ContextWork(ClassWork):
    """The work that measures how often a class is predicted with its object hidden."""

    facet: ClassVar[str] = "context"
    forwards_per_row: ClassVar[int] = 2 * MAX_CLASS_IMAGES

    def compute_columns(
        self, image: ClassImages, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Test whether the model still predicts a class when its objects are hidden.

        The result row holds the outcome for each image and its control image, and thumbnails of the
        backgrounds that give the class most strongly.
        """
        members = range(len(image.members))
        row = RegionRow(
            grid=[1, 1],
            cells_by_image=[[0] for _ in members],
            needs_objects=True,
            pairs=image.plan_pairs(members, {"alone": len(members)}, cut_object=True),
        )
        probe = ClassProbe(self.model, image.group["predicted"])
        pairs = yield from self._run_tests(probe, image, row)
        prediction, log_odds = yield from self._classify_blank(probe)
        hits = [pair for pair in pairs if pair.get("hit")]
        strongest = sorted(hits, key=lambda pair: -pair["log_odds"])
        shown = [pair["image"] for pair in strongest[:SHEET_TILES]]
        pictures = [
            self._encode_tile(image.members[member].pixels_CHW * image.build_region(row, member))
            for member in shown
        ]
        row = replace(
            row,
            pairs=pairs,
            pictures=pictures,
            blank_prediction=prediction,
            blank_log_odds=log_odds,
        )
        return [row.to_columns() | probe.cost]


@dataclass(frozen=True, kw_only=True)
class ConceptWork(ClassWork):
    """The work that chooses a class's concepts on half of its images, and tests them on the rest.

    Attributes:
        n_concepts: The number of concepts for each class.
        encoder: The timm model that describes the images, or None for the model's own features.
    """

    forwards_per_row: ClassVar[int] = 2 * sum(MAX_PAIRS.values())
    n_concepts: int
    encoder: str | None = None

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """The (method, name) keys of a class's result rows, one for each concept."""
        return [(METHOD, f"concept {number}") for number in range(self.n_concepts)]

    def compute_columns(
        self, image: ClassImages, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Cluster a class's image regions into concepts, and test the model's reliance on each.

        The result has a row for each concept named in `facets`. The tests of a concept that lies on
        the object are only planned. `PostponedTestWork` runs them later.
        """
        maps, cost = yield from self.compute_maps([member.pixels_CHW for member in image.members])
        components_QD = fit_components(torch.stack(maps[: len(maps) // 2]), self.n_concepts)
        strength_IQhw = torch.stack([measure_strengths(map_Dhw, components_QD) for map_Dhw in maps])
        del maps
        probe = ClassProbe(
            self.model, image.group["predicted"], cost, n_requested=len(image.members)
        )
        blank_prediction, blank_log_odds = yield from self._classify_blank(probe)
        rows: list[Row] = []
        for facet in facets:
            number = self.expected_rows.index((METHOD, facet))
            row = self._build_concept_row(image, strength_IQhw[:, number])
            is_hopeless = yield from _can_skip_tests(probe, image, row)
            pairs = [] if is_hopeless else (yield from self._plan_tests(probe, image, row))
            if not row.is_object:
                pairs = yield from self._run_tests(probe, image, replace(row, pairs=pairs))
            row = replace(
                row,
                pairs=pairs,
                is_screened_out=is_hopeless,
                component=components_QD[number],
                blank_prediction=blank_prediction,
                blank_log_odds=blank_log_odds,
            )
            rows.append(row.to_columns() | probe.budgeted_cost)
            probe = ClassProbe(self.model, probe.target)  # Each row has its own cost.
        return rows

    def compute_maps(self, images: Sequence[Tensor]) -> EngineCoroutine[tuple[list[Tensor], Row]]:
        """Return each image's feature map (D, h, w), and the forward passes and seconds spent."""
        store = None if self.encoder else self.maps
        maps: list[Any] = [store.find(image_CHW) if store else None for image_CHW in images]
        missing = [index for index, map_Dhw in enumerate(maps) if map_Dhw is None]
        seconds = 0.0
        if missing:
            with _ENCODER_LOCK:
                program = self._feature_program
            computed, seconds, *_ = yield Request(program, ObjectRows(images[i] for i in missing))
            for index, map_Dhw in zip(missing, computed, strict=True):
                maps[index] = map_Dhw.contiguous()
        return maps, {"evaluations": len(missing), "seconds": seconds}

    @cached_property
    def _feature_program(self) -> FeatureMapProgram:
        """The program that computes feature maps. The encoder is loaded on first use."""
        encoder = load_encoder(self.encoder, self.model.device) if self.encoder else None
        return FeatureMapProgram(encoder)

    def _build_concept_row(self, images: ClassImages, strength_Ihw: Tensor) -> RegionRow:
        """Build a concept's result row, with its region in each image and example thumbnails.

        A concept that lies mostly outside the objects is tested with the objects cut out, because
        the grid cells next to an object still overlap it.
        """
        n_images = len(strength_Ihw)
        row = RegionRow(
            grid=list(strength_Ihw.shape[1:]),
            cells_by_image=[
                np.flatnonzero(strength_hw).tolist() for strength_hw in strength_Ihw.numpy()
            ],
            needs_objects=False,
        )
        outside = self._measure_outside(images, row, n_images // 2)
        row = replace(row, needs_objects=outside is not None and outside > MAX_OBJECT_OUTSIDE)

        regions = [images.build_region(row, member) for member in range(n_images)]
        area_I = np.array([float(region_HW.float().mean()) for region_HW in regions])
        has_concept_I = area_I >= MIN_CELL_FRACTION / 2  # Cutting may leave a mere sliver.
        cells_by_image = [
            cells if has else []
            for cells, has in zip(row.cells_by_image, has_concept_I, strict=True)
        ]
        held_out = [
            member
            for member in range(n_images // 2, n_images)
            if not row.needs_objects or images.members[member].object_HW is not None
        ]
        typicality_I = strength_Ihw.flatten(1).topk(3).values.sum(1).numpy()
        shown = sorted(np.flatnonzero(has_concept_I), key=lambda member: -typicality_I[member])
        return replace(
            row,
            cells_by_image=cells_by_image,
            share_outside_object=outside,
            n_held_out=len(held_out),
            share=float(area_I[has_concept_I].mean()) if shown else 0.0,
            pictures=[
                self._encode_tile(images.members[member].pixels_CHW, regions[member])
                for member in shown[:SHEET_TILES]
            ],
        )

    def _plan_tests(
        self, probe: ClassProbe, images: ClassImages, row: RegionRow
    ) -> EngineCoroutine[list[Row]]:
        """Plan the edited and control images that test a concept on the held-out images.

        A test is enlarged if a few preliminary edits of the other half of the images change
        predictions. Its size therefore does not depend on the tested images, and its p value and
        intervals stay valid.
        """
        n_images = len(images.members)
        tested = [member for member in range(n_images // 2, n_images) if row.cells_by_image[member]]
        is_object = row.is_object
        limits = dict(MAX_OBJECT_PAIRS if is_object else MAX_PAIRS)
        for test in ("removed", "added"):
            if is_object or len(tested) <= limits[test]:
                continue
            if edited := images.build_pilot_images(row, test):
                hits, _ = yield from probe.measure(torch.stack(edited))
                if hits.count(test == "added") >= MIN_PILOT_FLIPS:
                    limits[test] = MAX_EXTENDED_PAIRS
        return images.plan_pairs(tested, limits, cut_object=row.needs_objects)

    def _measure_outside(self, images: ClassImages, row: RegionRow, n_chosen: int) -> float | None:
        """Return the fraction of a concept's area outside the objects in the first images.

        The result is None if fewer than `MIN_PAIRS` of these `n_chosen` images, or of the images of
        other classes, have boxes or masks.
        """
        objects = {
            member: image.object_HW
            for member, image in enumerate(images.members[:n_chosen])
            if image.object_HW is not None
        }
        donors = select_others(self.pool, images.group["predicted"], MIN_PAIRS, with_context=True)
        if min(len(objects), len(donors)) < MIN_PAIRS:
            return None
        region_IHW = torch.stack([images.build_region(row, member) for member in objects])
        outside_IHW = region_IHW & ~torch.stack(list(objects.values()))
        return float(outside_IHW.sum() / region_IHW.sum()) if region_IHW.any() else None


def _can_skip_tests(
    probe: ClassProbe, images: ClassImages, row: RegionRow
) -> EngineCoroutine[bool]:
    """Check cheaply whether a concept matters so little that its full tests can be skipped.

    That holds if the concept covers little of the salient regions, and never gives the class when
    it is shown on a blank image. Only the images on which it was fitted are used, so that the tests
    on held-out images stay valid.
    """
    if row.is_object or images.measure_evidence_share(row) >= MIN_EVIDENCE_SHARE:
        return False
    alone = images.build_pilot_images(row, "alone")
    if len(alone) < PILOT_IMAGES:
        return False
    hits, _ = yield from probe.measure(torch.stack(alone))
    return not any(hits)
