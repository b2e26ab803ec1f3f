"""Estimate rates before and after a repair from the same images.

A matrix `hit_2N` says which images count towards a rate, before in row 0 and after in row 1.
Without `unit_N`, the images are independent.
"""

import numpy as np

from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.paired_proportions import estimate_group_rates, estimate_rate_difference
from ...analysis.statistics.units import estimate_rate
from .result import Measurement


def compare_rates(
    name: str, title: str, hit_2N: np.ndarray, confidence: float, unit_N: np.ndarray | None = None
) -> Measurement:
    """Return one rate before and after the repair, and its change."""
    before_N, after_N = hit_2N
    n = len(before_N)
    return Measurement(
        name=name,
        title=title,
        n=n,
        before=estimate_rate(before_N, unit_N, confidence),
        after=estimate_rate(after_N, unit_N, confidence),
        change=estimate_rate_difference(after_N, before_N, confidence, unit_N),
    )


def compare_groups(
    hit_2N: np.ndarray,
    is_member_GN: np.ndarray,
    confidence: float,
    unit_N: np.ndarray | None = None,
) -> tuple[Measurement, Measurement]:
    """Return the lowest and the mean accuracy of groups, which may overlap."""
    worst, mean = estimate_group_rates(hit_2N, is_member_GN, confidence, unit_N)
    n = int(is_member_GN.any(0).sum())

    def measure(name: str, title: str, intervals: tuple[Interval, ...]) -> Measurement:
        """Return one statistic of the groups before and after the repair."""
        before, after, change = intervals
        return Measurement(name=name, title=title, n=n, before=before, after=after, change=change)

    return (
        measure("worst_group", "accuracy of the worst group", worst),
        measure("group_mean", "mean accuracy of the groups", mean),
    )
