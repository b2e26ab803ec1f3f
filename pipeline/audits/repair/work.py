"""The work of each step of a repair or a retest: features, training images and predictions."""

import json
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import interpolate

from ...analysis.duplicates import make_thumbnail
from ...core.storage import RowKind
from ...data import SampleRef
from ...data.content import have_different_inputs
from ...data.encoding import encode_png
from ...inference.game.session import EngineCoroutine
from ...inference.players import View
from ...models.outputs import NON_FINITE_LOGITS_MESSAGE, describe_non_finite_logits
from ...studies.base.work import Row
from ..findings.base.editor import UNUSED_EDITS, Pair, RepairImages
from ..findings.base.work import StepWork
from ..findings.editing.class_probe import ClassProbe
from ..findings.editing.tiles import TILE_SIDE_PIXELS
from ..findings.first_pass.image_properties import describe_scores
from ..findings.first_pass.work import look_up_prediction
from ..findings.replay import FindingReplay
from ..findings.rows import METHOD
from ..predictions.table_model import TableModel
from .plan import Edit, PlannedImage, get_class, has_label
from .rows import REPAIR

CROP_FRACTIONS = (0.85, 0.7)
"""The side of each cropped view, relative to the image."""
N_VIEWS = 2 + len(CROP_FRACTIONS)
"""The views of an image for the invariant fit. The balanced fit sees only the image as it is."""


@dataclass(frozen=True, kw_only=True)
class PlannedWork(StepWork):
    """The base class of the work on the images of a plan.

    Attributes:
        plan: All images of the repair.
        chosen: The IDs of the findings that are repaired.
        open_replay: Takes the ID of a finding, and returns its replay for this work's model.
    """

    kind: ClassVar[RowKind] = REPAIR
    has_heavy_host_steps: ClassVar[bool] = False  # Opening a replay runs the model.
    plan: Sequence[PlannedImage]
    chosen: Sequence[str]
    open_replay: Callable[[str], FindingReplay]
    _replays: dict[str, FindingReplay] = field(default_factory=dict, init=False)

    @cached_property
    def _planned_by_name(self) -> Mapping[tuple[str, str], PlannedImage]:
        """The planned images by shard and key."""
        return {(image.record.shard, image.record.key): image for image in self.plan}

    @cached_property
    def _refs_by_name(self) -> Mapping[tuple[str, str], SampleRef]:
        """The locations of the planned images by shard and key."""
        return {(ref.shard, ref.key): ref for ref in self.data.index()}

    def _look_up(self, view: View) -> tuple[PlannedImage, np.random.Generator]:
        """Return the plan of an image and its generator. A changed image raises ValueError."""
        sample = view.sample
        assert sample is not None
        planned = self._planned_by_name[sample.shard, sample.key]
        if have_different_inputs(sample.content, planned.record.content):
            raise ValueError(
                "The image or its annotations have changed since the search for shortcuts. Run "
                "pixel-quorum findings again."
            )
        return planned, np.random.default_rng(zlib.crc32(sample.key.encode()))

    def _load_replay(self, finding_id: str) -> FindingReplay:
        """Return the replay of a finding, which is opened on first use."""
        if finding_id not in self._replays:
            self._replays[finding_id] = self.open_replay(finding_id)
        return self._replays[finding_id]

    def _prepare_edit(
        self, edit: Edit, view: View, mirrored_CHW: Tensor, rng: np.random.Generator
    ) -> EngineCoroutine[RepairImages | None]:
        """Locate the shortcut and read any partners, or return None if they have nothing to get."""
        editor = self._load_replay(edit.finding).editor
        image = editor.annotate(view)
        region_HW = yield from editor.locate(image)
        planned = [self.plan[index] for index in (edit.donor, edit.host) if index is not None]
        if planned and region_HW is None:
            return None
        views = (
            _assign_class(self.read_view(self._refs_by_name[x.record[:2]]), x) for x in planned
        )
        partners = list(map(editor.annotate, views))
        return RepairImages(image, mirrored_CHW, region_HW, partners, rng)


@dataclass(frozen=True, kw_only=True)
class FeatureWork(PlannedWork):
    """The work that computes the input of the last layer for an image's views and pairs."""

    forwards_per_row: ClassVar[int] = N_VIEWS
    n_views: int

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Run the model on the first `n_views` views, the counter-examples and the tests."""
        planned, rng = self._look_up(image)
        image = _assign_class(image, planned)
        views = _build_views(image.image_CHW, rng)
        pairs: list[tuple[str, Pair]] = []
        has_cue = False
        for edit in planned.edits:
            images = yield from self._prepare_edit(edit, image, views[1], rng)
            if images is None:
                continue
            replay, is_chosen = self._load_replay(edit.finding), edit.finding in self.chosen
            new_pairs: list[Pair] = []
            if is_chosen:
                has_cue |= images.region_HW is not None and not images.partners
                new_pairs += replay.editor.build_counter_examples(images)
            if edit.is_tested:
                tests = replay.editor.build_test_pairs(images, replay.finding.outcomes)
                new_pairs += [pair for pair in tests if is_chosen or pair.test != "faint"]
            pairs += [(edit.finding, pair) for pair in new_pairs]

        # A view that is also one side of a pair is evaluated only once.
        sides = [side for _, pair in pairs for side in (pair.edited_CHW, pair.control_CHW)]
        distinct = {id(image_CHW): image_CHW for image_CHW in (*views[: self.n_views], *sides)}
        indices = {identity: index for index, identity in enumerate(distinct)}
        probe = ClassProbe(self.model, get_class(planned.record))
        features_BD = yield from probe.run_model(torch.stack([*distinct.values()]), features=True)
        pair_columns = [
            {
                "finding": finding_id,
                "test": pair.test,
                "edited": indices[id(pair.edited_CHW)],
                "control": indices[id(pair.control_CHW)],
                "tiles": _encode_tiles(probe, pair)
                if pair.test in UNUSED_EDITS and finding_id in self.chosen
                else [],
            }
            for finding_id, pair in pairs
        ]
        row = {"has_cue": has_cue, "features": features_BD.tolist(), "pairs": pair_columns}
        return [row | probe.cost]


@dataclass(frozen=True, kw_only=True)
class FieldWork(StepWork):
    """The work that computes the input of the last layer for an image from the place of use."""

    kind: ClassVar[RowKind] = REPAIR

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Run the model on the image as it is."""
        probe = ClassProbe(self.model, 0)
        features_1D = yield from probe.run_model(image.image_CHW[None], features=True)
        if not features_1D.isfinite().all():
            raise ValueError(NON_FINITE_LOGITS_MESSAGE)
        row = {"has_cue": False, "features": features_1D.tolist(), "pairs": []}
        return [row | {"thumbnail": make_thumbnail(image.pixels_HWC)} | probe.cost]


@dataclass(frozen=True, kw_only=True)
class TrainingImageWork(PlannedWork):
    """The work that makes labelled images in which a shortcut says nothing about the label."""

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Edit the image for each finding that is repaired."""
        planned, rng = self._look_up(image)
        image = _assign_class(image, planned)
        edited: list[tuple[str, str, int, Tensor]] = []
        limits = self.model.colours.limits
        for edit in planned.edits if planned.is_exported else ():
            if edit.finding not in self.chosen:
                continue
            images = yield from self._prepare_edit(edit, image, image.image_CHW.flip(-1), rng)
            if images is None:
                continue
            editor = self._load_replay(edit.finding).editor
            host = planned if edit.host is None else self.plan[edit.host]
            for name, pixels_CHW, shows_host in editor.build_training_images(images):
                owner = (host if shows_host else planned).record
                # The shortcut may have caused the prediction that stands in for a missing label.
                if name != "removed" or has_label(owner):
                    edited.append((edit.finding, name, get_class(owner), pixels_CHW.clamp(*limits)))
        training_images = [
            {"finding": finding_id, "edit": name, "label": label}
            | {"png": encode_png(image.with_image(edited_CHW).pixels_HWC)}
            for finding_id, name, label, edited_CHW in edited
        ]
        return [{"training_images": training_images, "evaluations": 0, "seconds": 0.0}]


def _assign_class(view: View, planned: PlannedImage) -> View:
    """Return a view whose label is the image's class, by which its boxes are selected."""
    assert view.sample is not None
    return replace(view, sample=replace(view.sample, label=get_class(planned.record)))


def _build_views(image_CHW: Tensor, rng: np.random.Generator) -> list[Tensor]:
    """Return the image, its mirror image, and an enlarged random crop of each."""
    views = [image_CHW, image_CHW.flip(-1)]
    size = image_CHW.shape[1:]
    for source_CHW, fraction in zip(tuple(views), CROP_FRACTIONS, strict=True):
        height, width = (max(1, round(side * fraction)) for side in size)
        top, left = rng.integers(size[0] - height + 1), rng.integers(size[1] - width + 1)
        crop_1CHW = source_CHW[None, :, top : top + height, left : left + width]
        views.append(interpolate(crop_1CHW, size, mode="bilinear")[0])
    return views


def _encode_tiles(probe: ClassProbe, pair: Pair) -> list[str]:
    """Return small copies of an edited image and its control, as data URIs."""
    pixels_2CHW = torch.stack([pair.edited_CHW, pair.control_CHW])
    size = (TILE_SIDE_PIXELS, TILE_SIDE_PIXELS)
    return probe.encode_for_report(interpolate(pixels_2CHW, size, mode="area"))


@dataclass(frozen=True, kw_only=True)
class RetestWork(StepWork):
    """The work that computes one row for a finding, and stores it under its first image."""

    kind: ClassVar[RowKind] = REPAIR
    forwards_per_row: ClassVar[int] = 128
    has_heavy_host_steps: ClassVar[bool] = False  # Opening a replay runs the model.
    finding_id: str
    open_replay: Callable[[str], FindingReplay]

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """One row, which is named after the finding."""
        return [(METHOD, self.finding_id)]

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Record for each pair of each test whether its two images get the finding's class."""
        measured = yield from self.open_replay(self.finding_id).measure_pairs()
        outcomes = {
            test: [[pair["hit"], pair["hit_control"]] for pair in pairs]
            for test, pairs in measured.items()
        }
        n_forwards = 2 * sum(map(len, measured.values()))
        return [{"outcomes": json.dumps(outcomes), "evaluations": n_forwards, "seconds": 0.0}]


@dataclass(frozen=True, kw_only=True)
class PredictionWork(StepWork):
    """The work that classifies each image."""

    kind: ClassVar[RowKind] = REPAIR

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Record the top class, and the scores of all classes."""
        if isinstance(self.model, TableModel):
            return [look_up_prediction(self, image)]
        probe = ClassProbe(self.model, 0)
        logits_1K = yield from probe.run_model(image.image_CHW[None])
        if not logits_1K.isfinite().all():
            raise ValueError(describe_non_finite_logits(logits_1K))
        scores = describe_scores(self, image, logits_1K[0])
        return [{"prediction": int(logits_1K.argmax()), **scores, **probe.cost}]
