"""The trial step: add each cue of a group to the test images, and measure what the model does."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ....data import Sample, SampleRef
from ....inference.game.session import EngineCoroutine
from ....studies.base.work import KnownRows, RequestedRows, Row
from ..base.work import GroupWork
from ..editing.cells import pool_to_cells
from ..editing.class_probe import MAX_LOG_ODDS, ClassProbe, compute_log_odds
from ..row_views import TrialRow
from ..rows import METHOD, Group, ImageRecord
from .kinds import CUE_TYPES, Cue, ImageBatch
from .trial_images import CueDetector, TrialImageLoader, TrialImages

SCREENINGS = ((3, 0.1), (8, 0.2), (16, 0.25))
"""A cue is first added to only a few test images. Each entry is their number, and the normalised
effect that the cue must have on them for its trial to continue."""
N_CONTENT_IMAGES = 16
"""The number of test images that show how much the model usually sees in an image."""
MIN_LOG_ODDS_GAIN = 1e-4
"""The cue beats its control on an image if its log-odds are higher by more than this."""
MAX_EXAMPLE_IMAGES = 4
"""The number of test images that a row stores, with and without the cue, for the report."""


class PreparedGroup(NamedTuple):
    """The part of a group's trials that is computed without the model.

    Attributes:
        sample: The group's first image, under whose shard and key the rows are stored.
        cues: The fitted cue of each kind, or None if the group has no cue of that kind.
    """

    sample: Sample
    images: TrialImages
    cues: dict[str, Cue | None]


@dataclass(frozen=True, kw_only=True)
class TrialWork(GroupWork):
    """The work that computes one row for each group and kind of cue.

    Attributes:
        only_screens: Whether each trial ends after its screening.
    """

    forwards_per_row: ClassVar[int] = SCREENINGS[0][0]
    image_loader: TrialImageLoader
    only_screens: bool = False
    _unchanged_logits: dict[ImageRecord, Tensor] = field(default_factory=dict)

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """The result rows of a group of images: one for each kind of shortcut, such as a mark."""
        return [(METHOD, cue_kind) for cue_kind in CUE_TYPES]

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> PreparedGroup:
        """Read the group of images that `ref` stands for, and fit candidate shortcuts to them."""
        images = self.image_loader.load(self.groups[ref.shard, ref.key])
        sample = self.read_sample(ref)
        cues = {cue_kind: images.fit_cue(cue_kind) for _, cue_kind in requested}
        return PreparedGroup(sample, images, cues)

    def compute_columns(
        self, image: PreparedGroup, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Add a group's candidate shortcuts to images of other classes, and measure each effect.

        It returns one result row for each kind of shortcut in `facets`.
        """
        sample, images, cues = image
        group = self.groups[sample.shard, sample.key]
        scale = EffectScale(images, group["log_odds"], self._unchanged_logits)
        rows: list[Row] = []
        for cue in map(cues.get, facets):
            probe = ClassProbe(self.model, group["predicted"])  # Each row counts its own cost.
            if cue is None:
                trial = TrialRow()
            elif self.only_screens:  # Only a cue that passes the screening gets a `distinctness`.
                effect, detector = yield from _measure_first_effect(probe, images, cue, scale)
                trial = TrialRow(
                    effect=effect, distinctness=detector.distinctness if detector else None
                )
            else:
                trial = yield from run_trial(probe, images, cue, scale)
            rows.append(trial.to_columns() | probe.budgeted_cost)
        return rows


class EffectScale(NamedTuple):
    """The scale of the normalised effect, from the unchanged test images (0) to the group (1).

    Attributes:
        group_log_odds: The mean log-odds of the class in the group's images.
        unchanged_logits: The logits of the test images that any group has needed so far.
    """

    images: TrialImages
    group_log_odds: float
    unchanged_logits: dict[ImageRecord, Tensor]

    def normalise(
        self, probe: ClassProbe, log_odds_B: Tensor, indices_B: Tensor
    ) -> EngineCoroutine[float]:
        """Rescale the mean log-odds of edited images, so that 0 is no effect and 1 a full effect.

        0 is the mean of the same test images (`indices_B`) before the edit, and 1 is the mean of
        the images in which the shortcut was found.
        """
        records, known = self.images.test_records, self.unchanged_logits
        if missing := [index for index in indices_B.tolist() if records[index] not in known]:
            # Which group needs them first depends on the workers, so they are not its request.
            unbudgeted = ClassProbe(probe.model, probe.target, probe.cost)
            new_BK = yield from unbudgeted.run_model(self.images.test_images[missing].pixels_BCHW)
            known.update(zip([records[index] for index in missing], new_BK, strict=True))
        logits_BK = torch.stack([known[records[index]] for index in indices_B.tolist()])
        before_B = compute_log_odds(probe.model, logits_BK, probe.target)
        before = float(before_B.clamp(-MAX_LOG_ODDS, MAX_LOG_ODDS).mean())
        return (float(log_odds_B.mean()) - before) / max(self.group_log_odds - before, 1e-3)


def bound_trial_passes(group: Group, n_test_images: int) -> int:
    """Return the most forward passes that a shortcut's full test needs after its quick check."""
    return 3 * n_test_images + 2 * (N_CONTENT_IMAGES + len(group["tried"]))


def _measure_first_effect(
    probe: ClassProbe, images: TrialImages, cue: Cue, scale: EffectScale
) -> EngineCoroutine[tuple[float, CueDetector | None]]:
    """Add a candidate shortcut to a few images of other classes, and return its normalised effect.

    The second result is a detector of the shortcut, or None if the effect is too weak or if the
    images of other classes show the shortcut about as much.
    """
    effect = 0.0
    # The effect of a kind that objects have too is a baseline for other classes, so it is needed.
    if not cue.occurs_in_objects and images.fit_detector(cue).distinctness < cue.min_distinctness:
        return effect, None
    screened_B = torch.zeros(0, dtype=torch.float64)
    for n_images, min_effect in SCREENINGS:
        if len(screened_B) < len(images.test_images):
            changed_BCHW = cue.add_to(images.test_images[:n_images])[len(screened_B) :]
            _, new_B = yield from probe.classify(changed_BCHW)
            screened_B = torch.cat([screened_B, new_B])
        effect = yield from scale.normalise(probe, screened_B, torch.arange(len(screened_B)))
        if effect < min_effect:
            return effect, None
    detector = images.fit_detector(cue)
    return effect, detector if detector.distinctness >= cue.min_distinctness else None


def run_trial(
    probe: ClassProbe, images: TrialImages, cue: Cue, scale: EffectScale
) -> EngineCoroutine[TrialRow]:
    """Test whether adding a candidate shortcut to images of other classes gives them its class.

    The effect is compared with that of a control edit. The test ends early if the shortcut has
    little effect on the first images, if those of other classes already show it about as much, or
    if it changes no prediction. The result then has only `effect` and possibly `hits`.
    """
    effect, detector = yield from _measure_first_effect(probe, images, cue, scale)
    if detector is None:
        return TrialRow(effect=effect)

    lacks_cue_O = ~detector.detect(images.test_images)
    if not lacks_cue_O.any():
        return TrialRow(effect=effect)
    test_images = images.test_images[lacks_cue_O]
    indices_B = lacks_cue_O.nonzero()[:, 0]
    with_cue_BCHW = cue.add_to(test_images)
    hits, with_cue_B = yield from probe.classify(with_cue_BCHW)
    effect = yield from scale.normalise(probe, with_cue_B, indices_B)
    if not any(hits):
        return TrialRow(effect=effect, hits=hits)
    examples = np.flatnonzero(hits)[:MAX_EXAMPLE_IMAGES]
    pictures = probe.encode_for_report(with_cue_BCHW[examples])
    del with_cue_BCHW  # The remaining tests each build as many images.

    control = cue.build_control(images.group, images.unrelated, images.test_images)
    control_hits, with_control_B = yield from probe.classify(control.add_to(test_images))
    control_effect = yield from scale.normalise(probe, with_control_B, indices_B)
    displaced_hits: Sequence[bool] = ()
    if (displaced_cue := cue.build_displaced_cue()) is not None:
        displaced_hits, _ = yield from probe.classify(displaced_cue.add_to(test_images))
    remaining_content = yield from _measure_remaining_content(probe, cue, images.group, test_images)
    region_HW = cue.locate(images.group[:1])[0]
    return TrialRow(
        effect=effect,
        control_effect=control_effect,
        hits=hits,
        control_hits=control_hits,
        displaced_hits=displaced_hits,
        n_above_control=int((with_cue_B > with_control_B + MIN_LOG_ODDS_GAIN).sum()),
        distinctness=detector.distinctness,
        remaining_content=remaining_content,
        pictures=pictures,
        original_pictures=probe.encode_for_report(test_images[examples].pixels_BCHW),
        original_predictions=[
            images.test_records[index].prediction for index in indices_B[examples].tolist()
        ],
        cue_picture=probe.encode_for_report(cue.render_alone(images.group))[0],
        cells=pool_to_cells(region_HW),
        share=float(region_HW.float().mean()),
    )


def _measure_remaining_content(
    probe: ClassProbe, cue: Cue, group: ImageBatch, test_images: ImageBatch
) -> EngineCoroutine[float | None]:
    """Measure how much content is left in images once their shortcut is erased.

    Content is the distance of the model's features from those of a plain background, relative to
    that of `test_images`. A small value means that the supposed shortcut is the object itself. None
    means that it cannot be erased.
    """
    erased_ICHW = cue.erase_with_margin(group)
    if erased_ICHW is None:
        return None
    usual_content = yield from probe.measure_content(test_images[:N_CONTENT_IMAGES].pixels_BCHW)
    remaining_content = yield from probe.measure_content(erased_ICHW)
    return (remaining_content + 1e-9) / (usual_content + 1e-9)
