"""Compare methods whose orders were scored under several maskings.

A search also finds the artefacts of the masking that it plays against. The methods are therefore
ranked by their mean quality under the *unseen* maskings, which none of them has used. The quality
of an image is the mean of its insertion AUC and of 1 minus its deletion AUC.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Any

import numpy as np

from ...analysis.statistics.intervals import Estimate, estimate_mean, has_too_few_samples
from ...attribution.methods.base import list_used_maskings
from ...core.components import get_component_name
from ...inference.game import OBJECTIVES
from ...studies.base.titles import shorten_title
from .comparison_groups import (
    GROUP_HEADINGS,
    GROUP_LABELS,
    ComparisonGroup,
    ScoredRows,
    build_comparison_groups,
    build_stored_method,
)
from .curve_sums import AUC_NAMES, DEFAULT_MEASURE

SETUP_LABELS = tuple(name for name in GROUP_LABELS if name not in ("curve_masking", "objective"))
"""The labels in which all rows of one comparison agree."""


@dataclass(frozen=True, kw_only=True)
class MethodUnderMaskings:
    """The quality of one method under each masking, and the best method's lead over it.

    Attributes:
        title: The title of its rows, without the masking of their curves.
        used_maskings: The maskings with which it found its orders.
        quality: Its mean quality by masking.
        unseen_quality: Its mean quality over the unseen maskings.
        lead: The best method's lead in that mean, or None for the best method itself.
        behind_under: The maskings under which the best method's lead is significant.
    """

    title: str
    used_maskings: Sequence[str]
    quality: Mapping[str, float]
    unseen_quality: float
    lead: Estimate | None
    behind_under: Sequence[str]


@dataclass(frozen=True, kw_only=True)
class MaskingComparison:
    """Methods that have both curves under the same maskings, of which at least one is unseen.

    Attributes:
        group_label: The labels that distinguish this comparison from others, or an empty string.
        methods: The methods, the best under the unseen maskings first.
        n: The number of images that have all these curves.
        is_estimate: Whether the rows were scored with `curve_points`.
    """

    group_label: str
    maskings: Sequence[str]
    unseen_maskings: Sequence[str]
    methods: Sequence[MethodUnderMaskings]
    n: int
    is_estimate: bool = False


@dataclass(frozen=True)
class _MethodScores:
    """The score of each image for one method, under one masking and objective."""

    group: ComparisonGroup
    member: int

    @property
    def images(self) -> np.ndarray:
        """The images that have a value."""
        return self.group.image_n[np.isfinite(self.group.value_nM[:, self.member])]

    def get_quality(self, image_n: np.ndarray) -> np.ndarray:
        """Return the AUC of some images, or 1 minus the AUC if less is better."""
        auc_n = self.group.value_nM[np.searchsorted(self.group.image_n, image_n), self.member]
        return auc_n if self.group.sign > 0 else 1 - auc_n


def compare_under_maskings(scored_rows: ScoredRows, confidence: float) -> list[MaskingComparison]:
    """Compare the methods of each model and dataset whose AUCs exist under several maskings."""
    if len({key["curve_masking"] for key in scored_rows.keys}) < 2:
        return []
    groups_by_setup: dict[tuple[Any, ...], list[ComparisonGroup]] = {}
    for group in build_comparison_groups(scored_rows):
        if group.labels["measure"] in AUC_NAMES and scored_rows.quantity == "value":
            setup = tuple(group.labels[label] for label in SETUP_LABELS)
            groups_by_setup.setdefault(setup, []).append(group)
    comparisons = []
    for setup, groups in groups_by_setup.items():
        group_label = ", ".join(
            f"{GROUP_HEADINGS[label]} {setup[index]}"
            for index, label in enumerate(SETUP_LABELS)
            if label in GROUP_HEADINGS and len({other[index] for other in groups_by_setup}) > 1
        )
        comparisons.append(_compare_setup(scored_rows, groups, group_label, confidence))
    return [comparison for comparison in comparisons if comparison is not None]


def _compare_setup(
    scored_rows: ScoredRows, groups: Sequence[ComparisonGroup], group_label: str, confidence: float
) -> MaskingComparison | None:
    """Compare the methods of groups that differ only in their masking and their objective."""
    maskings = sorted({str(group.labels["curve_masking"]) for group in groups})
    columns_by_title, used_maskings = _collect_columns(scored_rows, groups)
    titles = [
        title
        for title, columns in columns_by_title.items()
        if len(columns) == len(maskings) * len(OBJECTIVES)
    ]
    unseen = [
        name for name in maskings if all(name not in used_maskings[title] for title in titles)
    ]
    if len(maskings) < 2 or len(titles) < 2 or not unseen:
        return None
    all_columns = [column for title in titles for column in columns_by_title[title].values()]
    image_n = reduce(np.intersect1d, (column.images for column in all_columns))
    if not len(image_n):
        return None
    cluster_n = groups[0].cluster_n[np.searchsorted(groups[0].image_n, image_n)]

    def compute_quality(title: str, names: Sequence[str]) -> np.ndarray:
        """Return a method's quality on each image, as the mean over some maskings."""
        columns = [columns_by_title[title][name, goal] for name in names for goal in OBJECTIVES]
        return np.mean([column.get_quality(image_n) for column in columns], axis=0)

    titles.sort(key=lambda title: -compute_quality(title, unseen).mean())
    # The best method is chosen on the same images, so the intervals hold for all pairs together.
    pair_confidence = 1 - (1 - confidence) / math.comb(len(titles), 2)

    def estimate_lead(title: str, names: Sequence[str]) -> Estimate:
        """Estimate the best method's lead over a method, as the mean over some maskings."""
        lead_n = compute_quality(titles[0], names) - compute_quality(title, names)
        return estimate_mean(lead_n, cluster_n, confidence=pair_confidence, within=(-1, 1))

    def is_significant(lead: Estimate) -> bool:
        """Check whether a lead rests on enough images, and its interval lies above 0."""
        return lead.low > 0 and not has_too_few_samples(lead, confidence)

    methods = [
        MethodUnderMaskings(
            title=title,
            used_maskings=used_maskings[title],
            quality={name: float(compute_quality(title, [name]).mean()) for name in maskings},
            unseen_quality=float(compute_quality(title, unseen).mean()),
            lead=None if title == titles[0] else estimate_lead(title, unseen),
            behind_under=[
                name for name in maskings if is_significant(estimate_lead(title, [name]))
            ],
        )
        for title in titles
    ]
    return MaskingComparison(
        group_label=group_label,
        maskings=maskings,
        unseen_maskings=unseen,
        methods=methods,
        n=len(image_n),
        is_estimate=groups[0].labels["measure"] != DEFAULT_MEASURE,
    )


def _collect_columns(
    scored_rows: ScoredRows, groups: Sequence[ComparisonGroup]
) -> tuple[dict[str, dict[tuple[str, str], _MethodScores]], dict[str, list[str]]]:
    """Return each method's values by masking and objective, and the maskings that it has used."""
    masking_by_fingerprint = {key["fingerprint"]: key["masking"] for key in scored_rows.keys}
    columns_by_title: dict[str, dict[tuple[str, str], _MethodScores]] = {}
    used_maskings: dict[str, list[str]] = {}
    for group in groups:
        curve_masking, objective = str(group.labels["curve_masking"]), group.labels["objective"]
        for index, member in enumerate(group.members):
            title = member.name.title.replace(
                f", {GROUP_HEADINGS['curve_masking']} {curve_masking}", "", 1
            )
            title = shorten_title(title, [str(group.labels[label]) for label in SETUP_LABELS])
            columns_by_title.setdefault(title, {})[curve_masking, objective] = _MethodScores(
                group, index
            )
            fingerprint = member.fingerprints[0]
            method = build_stored_method(scored_rows.provenance, fingerprint, scored_rows.plugins)
            used = list_used_maskings(method, masking_by_fingerprint[fingerprint])
            used_maskings[title] = list(dict.fromkeys(map(get_component_name, used)))
    return columns_by_title, used_maskings
