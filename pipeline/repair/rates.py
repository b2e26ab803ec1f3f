"""Estimate rates before and after a repair from the same images.

A matrix `hit_2N` says which images count towards a rate, before in row 0 and after in row 1.
"""

import numpy as np

from ..findings.effects import Interval, estimate_rate_difference
from ..statistics.certainty import estimate_proportion
from .result import Measurement

N_DRAWS = 4000
PRIOR_IMAGES = 0.25
"""Each group gets this many imagined images with each of the four outcomes. Its rates then have
Jeffreys' prior, and a small group in which nothing has changed still leaves some doubt."""
OUTCOMES_24 = np.array([[0, 0, 1, 1], [0, 1, 0, 1]])


def compare_rates(name: str, title: str, hit_2N: np.ndarray, confidence: float) -> Measurement:
    """Return one rate before and after the repair, and its change."""
    before_N, after_N = hit_2N
    n = len(before_N)
    return Measurement(
        name=name,
        title=title,
        n=n,
        before=estimate_proportion(int(before_N.sum()), n, confidence),
        after=estimate_proportion(int(after_N.sum()), n, confidence),
        change=estimate_rate_difference(after_N, before_N, confidence),
    )


def compare_groups(
    hit_2N: np.ndarray, is_member_GN: np.ndarray, confidence: float
) -> tuple[Measurement, Measurement]:
    """Return the lowest and the mean accuracy of groups, which may overlap.

    The intervals come from a Bayesian bootstrap, in each of whose R draws the worst group is
    determined anew.
    """
    # Images with the same outcomes and groups are of one type T, and share one random weight.
    types, count_T = np.unique(np.vstack([hit_2N, is_member_GN]), axis=1, return_counts=True)
    is_member_GT = types[2:].astype(float)
    hit_2GT = types[:2, None] * is_member_GT
    rng = np.random.default_rng(0)
    weight_TR = rng.gamma(count_T[:, None], size=(len(count_T), N_DRAWS))
    prior_4GR = rng.gamma(PRIOR_IMAGES, size=(4, len(is_member_GT), N_DRAWS))
    rate_2GR = hit_2GT @ weight_TR + np.tensordot(OUTCOMES_24, prior_4GR, 1)
    rate_2GR /= is_member_GT @ weight_TR + prior_4GR.sum(0)
    rate_2G = hit_2GT @ count_T / (is_member_GT @ count_T)

    def estimate(value: float, draw_R: np.ndarray) -> Interval:
        """Return a value with the central interval of its draws, widened to contain it."""
        low, high = np.quantile(draw_R, [(1 - confidence) / 2, (1 + confidence) / 2])
        return Interval(float(value), float(min(low, value)), float(max(high, value)))

    def measure(name: str, title: str, value_2: np.ndarray, draw_2R: np.ndarray) -> Measurement:
        """Return one statistic of the groups before and after the repair."""
        return Measurement(
            name=name,
            title=title,
            n=int(is_member_GN.any(0).sum()),
            before=estimate(value_2[0], draw_2R[0]),
            after=estimate(value_2[1], draw_2R[1]),
            change=estimate(value_2[1] - value_2[0], draw_2R[1] - draw_2R[0]),
        )

    return (
        measure("worst_group", "accuracy of the worst group", rate_2G.min(1), rate_2GR.min(1)),
        measure("group_mean", "mean accuracy of the groups", rate_2G.mean(1), rate_2GR.mean(1)),
    )
