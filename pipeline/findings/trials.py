"""The trial step: add each cue of a group to the test images, and measure what the model does."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar, NamedTuple

import numpy as np
from torch import Tensor

from ..data import Sample, SampleRef
from ..engine import Task
from ..game.session import EngineCoroutine
from ..masking import count_image_tokens
from ..storage import RowKind
from ..studies.work import KnownRows, RequestedRows, Row, Work
from .cells import pool_to_cells
from .class_probe import ClassProbe
from .cues import CUE_TYPES, Cue, ImageBatch
from .rows import EVIDENCE, Group
from .trial_images import TrialImageLoader, TrialImages

N_SCREENING_IMAGES = 16
"""Every cue is first added to only this many test images."""
MIN_SCREENING_EFFECT = 0.25
"""A trial continues only if the cue has this normalised effect on the screening images."""
MIN_LOG_ODDS_GAIN = 1e-4
"""The cue beats its control on an image if its log-odds are higher by more than this."""
MAX_EXAMPLE_IMAGES = 4
"""The number of test images that a row stores, with and without the cue, for the report."""


class PreparedGroup(NamedTuple):
    """The part of a group's trials that is computed without the model.

    Attributes:
        sample: The group's first image, under whose shard and key the rows are stored.
        images: The images of the trials.
        cues: The fitted cue of each kind, or None if the group has no cue of that kind.
    """

    sample: Sample
    images: TrialImages
    cues: dict[str, Cue | None]


@dataclass(frozen=True, kw_only=True)
class TrialWork(Work):
    """The work that computes one row for each group and kind of cue.

    Workers are given images, not groups, so each group is represented by its first image.

    Attributes:
        groups: The groups, by the shard and key of their first image.
        image_loader: The reader of the groups' images and of the test images.
        constant_columns: The columns that have the same value in all rows.
    """

    kind: ClassVar[RowKind] = EVIDENCE
    groups: Mapping[tuple[str, str], Group]
    image_loader: TrialImageLoader
    constant_columns: Mapping[str, Any]

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """One row for each method and kind of cue."""
        return [(name, cue_kind) for name in self.fingerprints for cue_kind in CUE_TYPES]

    def check_settings(self) -> None:
        """Do nothing, because the evidence step has already run the model on these images."""

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Return the number of forward passes that screen the cues on a few test images.

        Later passes are not counted, because the screening decides whether a trial continues.
        """
        return N_SCREENING_IMAGES * (2 + len(requested))

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return the number of test images and the tokens per image.

        The whole test pool counts as one request, because each active group holds it in memory.
        """
        return len(self.image_loader.test_pool), count_image_tokens(self.model)

    def build_row(self, shard: str, key: str, method_name: str, facet: str) -> Row:
        """Return a new row with the columns that identify a group and a kind of cue (`facet`)."""
        group = self.groups[shard, key]
        return {
            "dataset": self.data.name,
            "shard": shard,
            "key": key,
            "objective": facet,
            "prediction": group["predicted"],
            "finding": group["name"],
            "method": method_name,
            **self.constant_columns,
            "fingerprint": self.fingerprints[method_name],
        }

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> PreparedGroup:
        """Read the images of the group that `ref` represents, and fit the requested cues."""
        images = self.image_loader.load(self.groups[ref.shard, ref.key])
        sample = self.read_sample(ref)
        cues = {cue_kind: images.fit_cue(cue_kind) for _, cue_kind in requested}
        return PreparedGroup(sample, images, cues)

    def read_sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        """Read a sample exactly as the evidence step does, so that its `content` is the same."""
        return self.image_loader.work.read_sample(ref)

    def compute_rows(
        self, image: PreparedGroup, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Run the trial of each requested cue. An error fails all rows of the group."""
        sample, images, cues = image
        target = self.groups[sample.shard, sample.key]["predicted"]
        probe = ClassProbe(self.model, target)
        rows: list[Row] = []
        try:
            group_log_odds = yield from probe.measure_mean_log_odds(images.group.pixels_BCHW)
            screening_log_odds = yield from probe.measure_mean_log_odds(
                images.test_images.pixels_BCHW[:N_SCREENING_IMAGES]
            )
            for method_name, cue_kind in requested:
                row = self.build_row(sample.shard, sample.key, method_name, cue_kind)
                row |= {"content": sample.content, "way": 0.0}
                cue = cues[cue_kind]
                if cue is not None:
                    row |= yield from run_trial(
                        probe, images, cue, group_log_odds, screening_log_odds
                    )
                rows.append(row | probe.cost | {"status": "ok"})
                probe = ClassProbe(self.model, target)  # Each row counts its own cost.
        except Exception as error:
            return self.build_failed_rows(
                sample.shard, sample.key, requested, error, content=sample.content
            )
        return rows


def run_trial(
    probe: ClassProbe,
    images: TrialImages,
    cue: Cue,
    group_log_odds: float,
    screening_log_odds: float,
) -> EngineCoroutine[Row]:
    """Measure whether adding a cue to the test images makes the model predict the group's class.

    The trial ends early if the cue has little effect on the screening images, if all test images
    have the cue already, or if it changes no prediction.

    Args:
        probe: The probe of the group's class.
        images: The images of the group's trials.
        cue: The cue to try.
        group_log_odds: The mean log-odds of the class in the group's images.
        screening_log_odds: The mean log-odds of the class in the unchanged screening images.

    Returns:
        The trial's columns, which `rows.SCHEMA` describes. A trial that ends early has only `way`
        and possibly `put`.
    """
    _, screened_B = yield from probe.classify(cue.add_to(images.test_images[:N_SCREENING_IMAGES]))
    row: Row = {"way": _normalise_effect(screened_B, screening_log_odds, group_log_odds)}
    if row["way"] < MIN_SCREENING_EFFECT:
        return row

    detector = images.fit_detector(cue)
    lacks_cue_O = cue.measure_presence(images.test_images) < detector.threshold
    if not lacks_cue_O.any():
        return row
    test_images = images.test_images[lacks_cue_O]
    with_cue_BCHW = cue.add_to(test_images)
    test_log_odds = yield from probe.measure_mean_log_odds(test_images.pixels_BCHW)
    row["put"], with_cue_B = yield from probe.classify(with_cue_BCHW)
    row["way"] = _normalise_effect(with_cue_B, test_log_odds, group_log_odds)
    if not any(row["put"]):
        return row

    control = cue.build_control(images.group, images.unrelated, images.test_images)
    row["put_control"], with_control_B = yield from probe.classify(control.add_to(test_images))
    row["way_control"] = _normalise_effect(with_control_B, test_log_odds, group_log_odds)
    row["raised"] = int((with_cue_B > with_control_B + MIN_LOG_ODDS_GAIN).sum())
    row["distinct"] = detector.distinctness
    row |= yield from _run_follow_up_tests(probe, cue, control, images.group, test_images)

    examples = np.flatnonzero(row["put"])[:MAX_EXAMPLE_IMAGES]
    region_HW = cue.locate(images.group[:1])[0]
    return row | {
        "alone": probe.encode_for_report(cue.render_alone(images.group))[0],
        "shown": probe.encode_for_report(with_cue_BCHW[examples]),
        "shown_before": probe.encode_for_report(test_images.pixels_BCHW[examples]),
        "said_before": images.test_predictions_O[lacks_cue_O][examples].tolist(),
        "cells": pool_to_cells(region_HW),
        "share": float(region_HW.float().mean()),
    }


def _run_follow_up_tests(
    probe: ClassProbe, cue: Cue, control: Cue, group: ImageBatch, test_images: ImageBatch
) -> EngineCoroutine[Row]:
    """Test removing the cue, moving it, and whether the model sees anything else in the group.

    The columns `covered` and `covered_control` are always returned. `moved` is missing if the cue
    cannot be moved, and `beside` is missing if it cannot be erased.
    """
    columns: Row = {}
    columns["covered"], _ = yield from probe.classify(cue.remove_from(group))
    control_removed_ICHW = cue.remove_control_from(group, control)
    columns["covered_control"], _ = yield from probe.classify(control_removed_ICHW)
    displaced_cue = cue.build_displaced_cue()
    if displaced_cue is not None:
        columns["moved"], _ = yield from probe.classify(displaced_cue.add_to(test_images))
    erased_ICHW = cue.erase_with_margin(group)
    if erased_ICHW is not None:
        screening_BCHW = test_images.pixels_BCHW[:N_SCREENING_IMAGES]
        usual_content = yield from probe.measure_content(screening_BCHW)
        remaining_content = yield from probe.measure_content(erased_ICHW)
        columns["beside"] = (remaining_content + 1e-9) / (usual_content + 1e-9)
    return columns


def _normalise_effect(log_odds_B: Tensor, test_log_odds: float, group_log_odds: float) -> float:
    """Place the mean log-odds on a scale from the unchanged test images (0) to the group (1)."""
    return (float(log_odds_B.mean()) - test_log_odds) / max(group_log_odds - test_log_odds, 1e-3)
