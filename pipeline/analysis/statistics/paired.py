"""Compare two methods on the same images: effect sizes, significance and required sample size.

A difference is the method's value minus the reference's value on one image. The interval and the
p value of the mean difference come from `certainty` and always agree with each other.
"""

import math
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
from scipy import special, stats

from .intervals import (
    Estimate,
    apply_holm_steps,
    estimate_difference,
    estimate_mean,
    get_min_sample_size,
)

POWER = 0.8
"""The probability with which a planned sample detects a true difference."""

MAX_IMAGES = 10**12
"""A difference that would need more images is a rounding error, and gets no estimate."""


@dataclass(frozen=True, kw_only=True)
class PairedComparison:
    """The statistics of the per-image differences between a method and a reference.

    Attributes:
        above: The number of images with a positive difference.
        below: The number of images with a negative difference.
        equal: The number of images without a difference.
        improvement: The fraction of positive differences, where a tie counts as one half. This is
            rliable's probability of improvement with one run per image.
        p: The two-sided p value of the hypothesis that the mean difference is 0.
        rank_biserial: The effect size (R+ - R-) / (R+ + R-) of the signed ranks, from -1 to 1.
        cohens_dz: The mean difference divided by the standard deviation of the differences.
        detectable: The smallest true difference that this many images detect with 80% power.
    """

    mean: Estimate
    above: int
    below: int
    equal: int
    improvement: Estimate
    p: float
    rank_biserial: float
    cohens_dz: float
    detectable: float


def compare_paired(
    difference_n: np.ndarray, cluster_n: np.ndarray | None = None, *, confidence: float = 0.95
) -> PairedComparison:
    """Compute the statistics of a paired comparison, without a correction for multiple tests.

    The differences must be finite. Without `cluster_n`, the images are independent. With fewer than
    two images or clusters, the intervals are NaN and the p value is 1.
    """
    mean = estimate_difference(difference_n, cluster_n, confidence=confidence)
    sign_n = np.sign(difference_n)
    standard_deviation = float(difference_n.std(ddof=1)) if mean.n > 1 else math.nan
    return PairedComparison(
        mean=mean,
        above=int((sign_n > 0).sum()),
        below=int((sign_n < 0).sum()),
        equal=int((sign_n == 0).sum()),
        improvement=estimate_mean((1 + sign_n) / 2, cluster_n, confidence=confidence),
        p=mean.compute_p_value(),
        rank_biserial=_compute_rank_biserial(difference_n),
        cohens_dz=mean.mean / standard_deviation if standard_deviation else math.nan,
        detectable=sum(_compute_quantiles(confidence, POWER)) * mean.test_error,
    )


def apply_holm_correction(p_m: Sequence[float], n_comparisons: int | None = None) -> np.ndarray:
    """Adjust p values for multiple comparisons with Holm's method, and clip them at 1.

    If `n_comparisons` exceeds the number of p values, the missing values count as 1.
    """
    n_missing = (n_comparisons or len(p_m)) - len(p_m)
    adjusted = apply_holm_steps(np.concatenate([p_m, np.ones(n_missing)]))
    return np.minimum(adjusted[: len(p_m)], 1)


def estimate_needed_images(pilot: Estimate, difference: float, confidence: float) -> int | None:
    """Estimate how many images in all detect a true difference, given the spread in a pilot.

    The estimate is for 80% power under the test that gives the verdict, with its correction for
    skewness. It assumes that clusters keep their size, so that the mean's variance falls as 1 / n.
    The pilot's allowance for outliers counts as variance, because a small sample often lacks them.

    Returns:
        None if the difference is practically 0, or if the pilot's standard error is unknown.
    """
    if not (difference and math.isfinite(pilot.error)):
        return None
    z_power = math.copysign(_compute_quantiles(confidence, POWER)[1], difference)

    def is_detected(n_images: int) -> bool:
        growth = n_images / pilot.n
        error = pilot.test_error / math.sqrt(growth)
        unlucky = replace(
            pilot,
            mean=difference - z_power * error,
            error=error,
            clusters=round(pilot.clusters * growth),
            effective_clusters=pilot.effective_clusters * growth,
        )
        return unlucky.mean * difference > 0 and unlucky.compute_p_value() <= 1 - confidence

    fewest = math.ceil(get_min_sample_size(confidence) * pilot.n / pilot.effective_clusters)
    n_images = bisect_left(range(MAX_IMAGES), True, fewest, key=is_detected)
    return n_images if n_images < MAX_IMAGES else None


def estimate_sample_size(
    gap: float, sd: float, sd_at_limit: float, confidence: float, power: float = POWER
) -> float:
    """Return how many images distinguish a mean from a limit at the distance `gap`, unrounded.

    `sd` is the standard deviation of the differences. `sd_at_limit` is its value if the true mean
    lies on the limit, which differs from `sd` for proportions.
    """
    z_confidence, z_power = _compute_quantiles(confidence, power)
    return ((z_confidence * sd_at_limit + z_power * sd) / gap) ** 2 if gap else math.inf


def _compute_quantiles(confidence: float, power: float) -> tuple[float, float]:
    """Return the normal quantiles of a two-sided confidence level and of a power."""
    return float(special.ndtri((1 + confidence) / 2)), float(special.ndtri(power))


def _compute_rank_biserial(difference_n: np.ndarray) -> float:
    """Return Kerby's matched-pairs rank-biserial correlation, or 0 if all differences are 0."""
    nonzero_n = difference_n[difference_n != 0]
    if not len(nonzero_n):
        return 0.0
    rank_n = stats.rankdata(np.abs(nonzero_n))
    return float((rank_n * np.sign(nonzero_n)).sum() / rank_n.sum())
