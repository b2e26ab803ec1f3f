"""Estimate rates before and after a repair from the same images.

A matrix `hit_2N` says which images count towards a rate, before in row 0 and after in row 1.
Without `unit_N`, the images are independent.
"""

import numpy as np

from ...analysis.statistics.paired_proportions import estimate_group_rates, estimate_rate_difference
from ...analysis.statistics.units import estimate_rate
from .result import Measurement


def compare_rates(
    name: str, title: str, hit_2N: np.ndarray, confidence: float, unit_N: np.ndarray | None = None
) -> Measurement:
    """Return one rate before and after the repair, and its change."""
    before_N, after_N = hit_2N
    before, after = (estimate_rate(hit_N, unit_N, confidence) for hit_N in hit_2N)
    change = estimate_rate_difference(after_N, before_N, confidence, unit_N)
    return Measurement(name, title, len(before_N), before, after, change)


def compare_groups(
    hit_2N: np.ndarray,
    is_member_GN: np.ndarray,
    confidence: float,
    unit_N: np.ndarray | None = None,
) -> tuple[Measurement, Measurement]:
    """Return the lowest and the mean accuracy of groups, which may overlap."""
    worst, mean = estimate_group_rates(hit_2N, is_member_GN, confidence, unit_N)
    n = int(is_member_GN.any(0).sum())
    return (
        Measurement("worst_group", "accuracy of the worst group", n, *worst),
        Measurement("group_mean", "mean accuracy of the groups", n, *mean),
    )
