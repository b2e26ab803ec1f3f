"""Give means their intervals, from `moments` where that suffices, and else from the `bootstrap`.

Shape suffixes: n counts rows, U all units, u some units, R resamples, and K columns.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from .bootstrap import Band, BootstrapSums, compute_interval_from_draws, sum_under_weights
from .intervals import UNBOUNDED, Interval, Range
from .moments import MIN_UNITS, Moments, has_many_units, is_nearly_normal

MAX_PENDING_VALUES = 2**23
"""The number of units times the number of samples that share one drawing of the weights."""
TAIL_REACH = 100
"""How far a tail may reach, as a multiple of the variance over the distance from the nearer bound.

That ratio is the scale of a gamma distribution. A small sample without the tail underestimates it
greatly. `benchmarks/attribution/stored_coverage.py` measures the resulting coverage."""


class Sample(NamedTuple):
    """The values behind one mean, with the index of each value's unit.

    The bootstrap's interval is widened to Student's t for `n_units`. `within` bounds the values.
    """

    values_n: np.ndarray
    unit_index_n: np.ndarray
    n_units: int
    within: Range = UNBOUNDED


def estimate_means(
    samples: Iterable[Sample], unit_U: np.ndarray, *, resamples: int, seed: int, confidence: float
) -> list[Interval]:
    """Return each sample's mean with its interval. `unit_U` holds the IDs from `hash_names`."""
    intervals: list[Interval] = []
    pending: dict[int, Sample] = {}

    def bootstrap_pending() -> None:
        draws_RK = _draw_means(list(pending.values()), unit_U, resamples, seed)
        for (index, sample), draws_R in zip(pending.items(), draws_RK.T, strict=True):
            mean = intervals[index].value
            (low,), (high,) = compute_interval_from_draws(
                draws_R[:, None], np.array([mean]), sample.n_units, confidence
            )
            intervals[index] = _allow_for_unseen_tail(
                Interval(mean, float(low), float(high)), sample
            )
        pending.clear()

    for index, sample in enumerate(samples):
        mean = float(sample.values_n.mean(dtype=np.float64)) if len(sample.values_n) else math.nan
        intervals.append(Interval(mean, math.nan, math.nan))
        if not math.isfinite(mean):
            continue
        if interval := _approximate(sample, mean, confidence):
            intervals[index] = interval
        else:
            pending[index] = sample
        if len(pending) * len(unit_U) >= MAX_PENDING_VALUES:
            bootstrap_pending()
    if pending:
        bootstrap_pending()
    return intervals


def _allow_for_unseen_tail(interval: Interval, sample: Sample) -> Interval:
    """Widen an interval until it holds the mean that one further, extreme unit would give.

    Values that crowd at one bound, as deletion AUCs do at 0, have a long tail towards the other. A
    small sample often misses that tail, and then neither its spread nor its skewness shows it. The
    further unit lies at the far bound, or nearer if the values are too alike to suggest a tail.
    """
    mean, low, high = interval
    near, far = sorted(sample.within, key=lambda bound: abs(bound - mean))
    if math.isnan(low) or math.isinf(far) or not min(near, far) < mean < max(near, far):
        return interval
    reach = TAIL_REACH * float(sample.values_n.var(dtype=np.float64)) / abs(mean - near)
    shift = math.copysign(min(reach, abs(far - mean)), far - mean) / (sample.n_units + 1)
    return Interval(mean, min(low, mean + shift), max(high, mean + shift))


def _approximate(sample: Sample, mean: float, confidence: float) -> Interval | None:
    """Return the interval from the moments of the units, or None if it needs the bootstrap."""
    size_U = np.bincount(sample.unit_index_n)
    if not has_many_units(size_U):
        return None
    deviation_u = np.bincount(sample.unit_index_n, sample.values_n.astype(float) - mean)[size_U > 0]
    if not is_nearly_normal(deviation_u):
        return None
    moments = Moments.measure(deviation_u[:, None] * (len(deviation_u) / len(sample.values_n)))
    band = replace(moments, mean_K=np.array([mean])).compute_band(confidence)
    return Interval(mean, float(band.low_G[0]), float(band.high_G[0]))


def _draw_means(
    samples: Sequence[Sample], unit_U: np.ndarray, resamples: int, seed: int
) -> np.ndarray:
    """Return the mean of each sample in each resample, with shape (R, K)."""
    sums = [np.bincount(x.unit_index_n, x.values_n, len(unit_U)) for x in samples]
    sizes = [np.bincount(x.unit_index_n, minlength=len(unit_U)) for x in samples]
    is_used_U = np.any(sizes, 0)
    totals = sum_under_weights(
        np.stack([*sums, *sizes], 1)[is_used_U], unit_U[is_used_U], resamples, seed
    )
    sum_RK, size_RK = np.split(totals.weighted_sum_RK, 2, axis=1)
    return sum_RK / size_RK


@dataclass(frozen=True)
class CurveSums:
    """What the band of a mean curve needs from a stream of curves. `a + b` unites two streams.

    The moments suffice where `suits_moments` holds. Otherwise the bootstrap's sums are needed.
    """

    moments: Moments
    bootstrap: BootstrapSums | None = None

    def __add__(self, other: CurveSums) -> CurveSums:
        bootstrap = self.bootstrap + other.bootstrap if self.bootstrap and other.bootstrap else None
        return CurveSums(self.moments + other.moments, bootstrap)

    def with_bootstrap(self, values_nK: np.ndarray, weights_Rn: np.ndarray) -> CurveSums:
        """Add the bootstrap's sums of the curves that the moments describe."""
        bootstrap = BootstrapSums.build_empty(len(weights_Rn), values_nK.shape[1])
        bootstrap.add(values_nK, weights_Rn)
        return replace(self, bootstrap=bootstrap)

    def compute_band(self, n_units: int, confidence: float) -> Band:
        """Compute the mean of each point with its confidence interval."""
        if self.bootstrap:
            return self.bootstrap.compute_band(n_units, confidence)
        return self.moments.compute_band(confidence)


def suits_moments(unit_index_n: np.ndarray) -> bool:
    """Check whether streamed rows are many, and each is a unit of its own."""
    return len(unit_index_n) >= MIN_UNITS and count_distinct(unit_index_n) == len(unit_index_n)


def count_distinct(index_n: np.ndarray) -> int:
    """Count the different numbers of images or units, without sorting them."""
    return int(np.count_nonzero(np.bincount(index_n)))
