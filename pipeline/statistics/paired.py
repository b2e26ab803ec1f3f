"""Two methods on the same images: how large their difference is, how sure, and what it would take.

A difference is `method - reference` on one image. Its mean has an interval and a p value that agree
(`certainty`, which says what of all that may be said).

A cheap method on all images and an expensive one on a random part tell what the latter would say of
all (`predicted`): with y the expensive and f the cheap value,

    theta = mean over labelled of (y - l f) + l mean over the others of f

where l minimises the variance (prediction-powered inference: Angelopoulos et al., Science 2023; the
tuned l: arXiv 2311.01453). With l = 0 the cheap method is of no use.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from scipy import special, stats

from pipeline.statistics.certainty import (
    UNBOUNDED,
    Estimate,
    Range,
    apply_holm_steps,
    estimate_mean,
    get_min_sample_size,
    locate_interval,
)

POWER = 0.8


@dataclass(frozen=True, kw_only=True)
class PairedComparison:
    """Of a method and a reference on n images.

    `mean`: the difference; `above`, `below`, `equal`: images by its sign; `improvement`: the share
    above, ties by half (rliable's probability of improvement with one run an image); `p`: that the
    mean is 0, two-sided; `rank_biserial`: (R+ - R-) / (R+ + R-), -1 to 1; `cohens_dz`: mean over
    standard deviation; `detectable`: the difference that so many images find with 80 % power;
    `more`: how many further images find the difference that was seen, 0 where it is clear of 0,
    None where there is no difference to find.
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
    more_images: int | None


def compare_paired(
    difference_n: np.ndarray, cluster_n: np.ndarray | None = None, *, confidence: float = 0.95
) -> PairedComparison:
    """What n finite differences say; `cluster_n` as of `estimate`."""
    mean = estimate_mean(difference_n, cluster_n, confidence=confidence)
    sign_n = np.sign(difference_n)
    spread = float(difference_n.std(ddof=1)) if mean.n > 1 else float("nan")
    return PairedComparison(
        mean=mean,
        above=int((sign_n > 0).sum()),
        below=int((sign_n < 0).sum()),
        equal=int((sign_n == 0).sum()),
        improvement=estimate_mean((1 + sign_n) / 2, cluster_n, confidence=confidence),
        p=mean.compute_p_value(),
        rank_biserial=_rank_biserial(difference_n),
        cohens_dz=mean.mean / spread if spread else float("nan"),
        detectable=_effort(confidence) * mean.error,
        more_images=estimate_more_images(mean, confidence),
    )


def apply_holm_correction(p_m: Sequence[float], n_comparisons: int | None = None) -> np.ndarray:
    """P values corrected for `of` comparisons, all given unless said: the others count as if they
    came after these."""
    rest = np.ones((n_comparisons or len(p_m)) - len(p_m))
    return np.minimum(apply_holm_steps(np.concatenate([p_m, rest]))[: len(p_m)], 1)


def estimate_more_images(difference: Estimate, confidence: float) -> int | None:
    """Further images that find the difference which was seen with 80 % power, if clusters keep
    their size: the variance of a mean falls as 1 / n. None where nothing says how many."""
    n, mean, error = difference.n, difference.mean, difference.error
    if not math.isfinite(error):
        return None
    lacking = math.ceil((get_min_sample_size(confidence) / difference.effective_clusters - 1) * n)
    if lacking <= 0 and locate_interval(*difference.compute_interval(confidence)) in (
        "above",
        "below",
    ):
        return 0
    if not mean:
        return None
    needed = n * (_effort(confidence) * error / mean) ** 2
    return max(1, lacking, math.ceil(needed - n))


def _effort(confidence: float) -> float:
    """Standard errors that a difference has to be, to be found so often."""
    return float(special.ndtri((1 + confidence) / 2) + special.ndtri(POWER))


def _rank_biserial(difference_n: np.ndarray) -> float:
    """Kerby's matched-pairs form; 0 where nothing differs."""
    moved_n = difference_n[difference_n != 0]
    if not len(moved_n):
        return 0.0
    rank_n = stats.rankdata(np.abs(moved_n))
    return float((rank_n * np.sign(moved_n)).sum() / rank_n.sum())


@dataclass(frozen=True, kw_only=True)
class TwoPhaseEstimate:
    """The mean over all images with its interval, from `n` images with both values and `others`
    with the cheap one alone; `alone_low`, `alone_high`: what the n images say without it."""

    mean: float
    low: float
    high: float
    n: int
    others: int
    tuned: float
    alone: float
    alone_low: float
    alone_high: float


def estimate_two_phase_mean(
    exact_n: np.ndarray,
    cheap_n: np.ndarray,
    cheap_m: np.ndarray,
    *,
    confidence: float = 0.95,
    within: Range = UNBOUNDED,
) -> TwoPhaseEstimate:
    """The mean of what is exact. `cheap_n`: of the same n images (at least 3), a random choice of
    all; `cheap_m`: of all the others; `within`: between what values can lie."""
    n, m = len(exact_n), len(cheap_m)
    side, tuned = (1 + confidence) / 2, 0.0
    spread = cheap_n.var(ddof=1)  # of the n alone, as the covariance: their errors cancel
    if m > 1 and spread > 0:
        covariance = float(np.cov(exact_n, cheap_n)[0, 1])
        tuned = covariance / (spread * (1 + n / m))
    rest_n = exact_n - tuned * cheap_n
    mean = float(rest_n.mean() + (tuned * cheap_m.mean() if tuned else 0.0))
    lost = 2 if tuned else 1  # degrees of freedom: l is estimated, too
    reach = float(stats.t.ppf(side, n - lost))
    variance = rest_n.var(ddof=lost) / n + (tuned**2 * cheap_m.var(ddof=1) / m if tuned else 0.0)
    reach_alone = float(stats.t.ppf(side, n - 1))
    alone, error = float(exact_n.mean()), float(exact_n.std(ddof=1) / np.sqrt(n))
    return TwoPhaseEstimate(
        mean=mean,
        low=max(mean - reach * float(np.sqrt(variance)), within[0]),
        high=min(mean + reach * float(np.sqrt(variance)), within[1]),
        n=n,
        others=m,
        tuned=tuned,
        alone=alone,
        alone_low=max(alone - reach_alone * error, within[0]),
        alone_high=min(alone + reach_alone * error, within[1]),
    )
