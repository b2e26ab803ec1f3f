"""Intervals for proportions that are measured twice on the same images.

The two intervals of a difference are not equivalent:

- `estimate_rate_difference` (Bonett and Price) has a closed form. It describes the effect of an
  edit or of a repair.
- `compute_score_interval` (Tango) agrees with the test `compute_score`, which a re-evaluation needs
  for a p value against a tolerance. Each image has the value 1, 0 or -1. Unlike Student's t, the
  test holds for small classes and when few images or none have changed. For a claimed difference
  of 0, it is McNemar's test.

Where images share units, all counts are divided by their design effect (Rao and Scott, Biometrics
1992).
"""

import math
from typing import NamedTuple

import numpy as np
from scipy.optimize import brentq
from scipy.special import betaincinv, ndtri

from .intervals import EPSILON, Interval, Range, estimate_proportion
from .units import estimate_design_effect

N_DRAWS = 4000
PRIOR_UNITS = 0.25
"""Each group gets this many imagined units with each of the four outcomes. Its rates then have
Jeffreys' prior, and a small group in which nothing has changed still leaves some doubt."""
OUTCOMES_24 = np.array([[0, 0, 1, 1], [0, 1, 0, 1]])


class PairedOutcomes(NamedTuple):
    """Whether a model was right on each image before a change, and whether it is right now."""

    was_right_n: np.ndarray
    is_right_n: np.ndarray
    unit_n: np.ndarray

    @property
    def loss_n(self) -> np.ndarray:
        """1 for each new mistake, -1 for each corrected mistake, and otherwise 0."""
        return self.was_right_n.astype(float) - self.is_right_n

    def select(self, is_selected_n: np.ndarray) -> PairedOutcomes:
        """Keep some of the images."""
        return PairedOutcomes(*(values_n[is_selected_n] for values_n in self))

    def count_mistakes(self) -> dict[str, int]:
        """Count the `images`, the mistakes `before`, and those `corrected` and `introduced`."""
        masks = {
            "before": ~self.was_right_n,
            "corrected": self.loss_n < 0,
            "introduced": self.loss_n > 0,
        }
        return {"images": len(self.unit_n)} | {name: int(x_n.sum()) for name, x_n in masks.items()}


def estimate_rate_difference(
    hit_n: np.ndarray,
    control_hit_n: np.ndarray,
    confidence: float,
    unit_n: np.ndarray | None = None,
) -> Interval:
    """Estimate the difference of two paired rates, with the interval of Bonett and Price.

    It is the Wald interval after one pair of each discordant kind is added (J. Educ. Behav. Stat.
    2012).

    The result is the rate of `hit_n` minus that of `control_hit_n`.
    """
    values_n = hit_n.astype(float) - control_hit_n
    n, n_gained, n_lost = _count_signs(values_n, estimate_design_effect(values_n, unit_n))
    gained, lost = (n_gained + 1) / (n + 2), (n_lost + 1) / (n + 2)
    error = math.sqrt((gained + lost - (gained - lost) ** 2) / (n + 2))
    half_width = float(ndtri((1 + confidence) / 2)) * error
    low, high = gained - lost - half_width, gained - lost + half_width
    difference = (n_gained - n_lost) / n
    return Interval(difference, max(-1.0, min(low, difference)), min(1.0, max(high, difference)))


def compute_score(values_n: np.ndarray, claim: float, design_effect: float = 1.0) -> float:
    """Return the z statistic for the hypothesis that the true mean is `claim`, from -1 to 1."""
    n, n_positive, n_negative = _count_signs(values_n, design_effect)
    # Under the hypothesis, the most likely probability of -1 solves a quadratic equation.
    linear = (2 * n - n_positive + n_negative) * claim - n_positive - n_negative
    discriminant = max(0.0, linear**2 + 8 * n * n_negative * claim * (1 - claim))
    p_negative = (math.sqrt(discriminant) - linear) / (4 * n)
    variance = n * (2 * p_negative + claim * (1 - claim))
    return (n_positive - n_negative - n * claim) / math.sqrt(max(variance, EPSILON))


def compute_score_interval(
    values_n: np.ndarray, confidence: float, design_effect: float = 1.0
) -> Range:
    """Return the range of the means that the test does not reject. It is NaN without values."""
    if not len(values_n):
        return math.nan, math.nan
    z = float(ndtri((1 + confidence) / 2))
    return _find_lower_bound(values_n, z, design_effect), -_find_lower_bound(
        -values_n, z, design_effect
    )


def compute_changed_fraction_interval(n_changed: float, n: float, confidence: float) -> Range:
    """Return the interval of the fraction of images whose result has changed.

    Wilson's upper bound is valid even if no image has changed. The lower bound is exact (Clopper
    and Pearson, Biometrika 1934), because two changed images of ten do not prove that many change.
    """
    low = betaincinv(n_changed, n - n_changed + 1, (1 - confidence) / 2) if n_changed else 0
    return float(low), estimate_proportion(n_changed, n, confidence).high


def estimate_group_rates(
    hit_2N: np.ndarray,
    is_member_GN: np.ndarray,
    confidence: float,
    unit_N: np.ndarray | None = None,
) -> list[tuple[Interval, ...]]:
    """Estimate the lowest and the mean rate of G groups, each as (before, after, change).

    `hit_2N` marks the images that count, before and after. The intervals come from a Bayesian
    bootstrap of the units, in each of whose R draws the worst group is determined anew.
    """
    unit_N = np.arange(hit_2N.shape[1]) if unit_N is None else unit_N
    flag_N3G = (np.vstack([hit_2N, np.ones(len(unit_N))])[:, None] * is_member_GN).transpose(
        2, 0, 1
    )
    units, index_N = np.unique(unit_N, return_inverse=True)
    sum_U3G = np.zeros((len(units), *flag_N3G.shape[1:]))
    np.add.at(sum_U3G, index_N, flag_N3G)
    # Units with the same outcomes and groups are of one type T, and share one random weight.
    sum_T3G, count_T = np.unique(sum_U3G, axis=0, return_counts=True)
    hit_2GT, size_GT = sum_T3G[:, :2].transpose(1, 2, 0), sum_T3G[:, 2].T
    unit_size_G = size_GT @ count_T / ((size_GT > 0) @ count_T)
    rng = np.random.default_rng(0)
    weight_TR = rng.gamma(count_T[:, None], size=(len(count_T), N_DRAWS))
    prior_4GR = rng.gamma(PRIOR_UNITS, size=(4, len(size_GT), N_DRAWS)) * unit_size_G[:, None]
    rate_2GR = hit_2GT @ weight_TR + np.tensordot(OUTCOMES_24, prior_4GR, 1)
    rate_2GR /= size_GT @ weight_TR + prior_4GR.sum(0)
    rate_2G = hit_2GT @ count_T / (size_GT @ count_T)

    def estimate(value: float, draw_R: np.ndarray) -> Interval:
        """Return a value with the central interval of its draws, widened to contain it."""
        low, high = np.quantile(draw_R, [(1 - confidence) / 2, (1 + confidence) / 2])
        return Interval(float(value), float(min(low, value)), float(max(high, value)))

    statistics = (rate_2G.min(1), rate_2GR.min(1)), (rate_2G.mean(1), rate_2GR.mean(1))
    return [
        (
            estimate(before, before_R),
            estimate(after, after_R),
            estimate(after - before, after_R - before_R),
        )
        for (before, after), (before_R, after_R) in statistics
    ]


def _count_signs(values_n: np.ndarray, design_effect: float) -> list[float]:
    """Return the effective numbers of all, of the positive and of the negative values."""
    counts = (len(values_n), int((values_n > 0).sum()), int((values_n < 0).sum()))
    return [count / design_effect for count in counts]


def _find_lower_bound(values_n: np.ndarray, z: float, design_effect: float) -> float:
    """Return the claim whose score is `z`."""
    mean = float(values_n.mean())
    if mean == -1:
        return mean
    root, _ = brentq(
        lambda claim: compute_score(values_n, claim, design_effect) - z, -1, mean, full_output=True
    )
    return float(root)
