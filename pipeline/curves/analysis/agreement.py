"""Measure how consistently methods are ranked: across images, and across ways of scoring them.

A way of scoring is a combination of an evaluation masking, a metric and a measure.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import combinations

import numpy as np

from ...analysis.report.tables import Record
from ...analysis.statistics.standings import (
    compute_kendall_tau,
    compute_krippendorff_alpha,
    rank_methods,
)
from .comparison_groups import ComparisonGroup, GroupLabels

SCORING_LABELS = ("curve_masking", "judge", "measure")
SHARED_LABELS = tuple(label for label in GroupLabels._fields if label not in SCORING_LABELS)


def iter_agreement_rows(groups: Sequence[ComparisonGroup]) -> Iterator[Record]:
    """Compute the rows of agreement.parquet.

    Yields:
        First a row per group with the agreement of its images. Then a row for each pair of groups
        that differ only in their way of scoring.
    """
    groups_by_labels: dict[tuple[str | None, ...], list[ComparisonGroup]] = {}
    for group in groups:
        labels = {label: getattr(group.labels, label) for label in SHARED_LABELS}
        groups_by_labels.setdefault(tuple(labels.values()), []).append(group)
        yield labels | _measure_image_agreement(group)
    for label_values, related_groups in groups_by_labels.items():
        labels = dict(zip(SHARED_LABELS, label_values, strict=True))
        for first, second in combinations(related_groups, 2):
            yield labels | _measure_scoring_agreement(first, second)


def _measure_image_agreement(group: ComparisonGroup) -> Record:
    """Return a row with Krippendorff's alpha, treating each image as a rater of the methods.

    Alpha is NaN if the group has only one method.
    """
    rank_nM = rank_methods(group.sign * group.value_nM[group.complete_n])
    return {
        "of": "images",
        "one": _format_scoring(group),
        "other": None,
        "methods": len(group.members),
        "n": len(rank_nM),
        "tau": None,
        "alpha": compute_krippendorff_alpha(rank_nM) if len(group.members) > 1 else math.nan,
    }


def _measure_scoring_agreement(first: ComparisonGroup, second: ComparisonGroup) -> Record:
    """Compare two ways of scoring on the methods and images that they have in common.

    Kendall's tau compares the methods' means. Krippendorff's alpha compares their per-image ranks.

    Both are NaN if the groups share fewer than two methods or no image.
    """
    second_labels = {member.label for member in second.members}
    labels = [member.label for member in first.members if member.label in second_labels]
    images = np.intersect1d(
        first.image_n[first.complete_n], second.image_n[second.complete_n], assume_unique=True
    )
    tau = alpha = math.nan
    if len(labels) > 1 and len(images) > 0:
        first_nM = _select_signed_values(first, images, labels)
        second_nM = _select_signed_values(second, images, labels)
        tau = compute_kendall_tau(first_nM.mean(0), second_nM.mean(0))
        ranks = np.stack([rank_methods(first_nM).ravel(), rank_methods(second_nM).ravel()])
        alpha = compute_krippendorff_alpha(ranks)
    return {
        "of": "judgings",
        "one": _format_scoring(first),
        "other": _format_scoring(second),
        "methods": len(labels),
        "n": len(images),
        "tau": tau,
        "alpha": alpha,
    }


def _select_signed_values(
    group: ComparisonGroup, images: np.ndarray, labels: Sequence[str]
) -> np.ndarray:
    """Return a group's values for these images and methods, signed so that higher is better."""
    member_labels = [member.label for member in group.members]
    columns = [member_labels.index(label) for label in labels]
    rows = np.searchsorted(group.image_n, images)
    return group.sign * group.value_nM[rows][:, columns]


def _format_scoring(group: ComparisonGroup) -> str:
    """Name a group's way of scoring, as in `zero, regions, auc_probability`."""
    return ", ".join(str(getattr(group.labels, label)) for label in SCORING_LABELS)
