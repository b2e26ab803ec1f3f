"""Means with confidence intervals by the Bayesian bootstrap, for data in memory or in a stream.

A unit is an image, or a cluster of images that are not independent. A mean under
Dirichlet(1, ..., 1) weights over the units is a draw from the posterior of the true mean (Rubin,
Ann. Statist. 1981). Independent exponential variables, divided by their sum, are such weights.

The weights of a named unit depend only on the seed and the name. `BootstrapSums` therefore see the
same draws for any order of batches, any subset and any method, and the difference between two
methods can be taken draw by draw. Units without names get their weights by position.

Shape suffixes: n counts images, R resamples, and K or G columns.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
from scipy import special

RESAMPLES_PER_BLOCK = 64
IMAGES_PER_BLOCK = 1024
"""The number of images whose weights are in memory at once."""


@dataclass(frozen=True, kw_only=True)
class Band:
    """A mean curve with its pointwise confidence interval."""

    mean_G: np.ndarray
    low_G: np.ndarray
    high_G: np.ndarray

    @classmethod
    def build_empty(cls, points: int) -> Band:
        """Build a band of NaN. Its three fields share one array, so do not write to it."""
        nan_G = np.full(points, np.nan)
        return cls(mean_G=nan_G, low_G=nan_G, high_G=nan_G)

    def map(self, function: Callable[[np.ndarray], np.ndarray]) -> Band:
        """Apply a function to the mean and to both bounds."""
        return Band(**{name: function(values_G) for name, values_G in vars(self).items()})

    def to_chart_data(self) -> dict[str, list[float]]:
        """Return `mean`, `low` and `high` as rounded lists, or only `mean` without an interval."""
        arrays = {"mean": self.mean_G}
        if not np.isnan(self.low_G).all():
            arrays |= {"low": self.low_G, "high": self.high_G}
        return {name: values_G.astype(float).round(4).tolist() for name, values_G in arrays.items()}


@dataclass(kw_only=True)
class BootstrapSums:
    """Running sums of K columns over `n` images, which give bootstrap means in constant memory."""

    weighted_sum_RK: np.ndarray
    weight_sum_R: np.ndarray
    sum_K: np.ndarray
    n: int = 0

    @classmethod
    def build_empty(cls, resamples: int, columns: int) -> BootstrapSums:
        """Build the sums of no images."""
        return cls(
            weighted_sum_RK=np.zeros((resamples, columns)),
            weight_sum_R=np.zeros(resamples),
            sum_K=np.zeros(columns),
        )

    def add(self, values_nK: np.ndarray, weights_Rn: np.ndarray) -> None:
        """Add a batch of images to the sums, in place."""
        self.weighted_sum_RK += weights_Rn @ values_nK
        self.weight_sum_R += weights_Rn.sum(1)
        self.sum_K += values_nK.sum(0, dtype=np.float64)
        self.n += len(values_nK)

    def __add__(self, other: BootstrapSums) -> BootstrapSums:
        return BootstrapSums(
            weighted_sum_RK=self.weighted_sum_RK + other.weighted_sum_RK,
            weight_sum_R=self.weight_sum_R + other.weight_sum_R,
            sum_K=self.sum_K + other.sum_K,
            n=self.n + other.n,
        )

    def compute_mean(self) -> np.ndarray:
        """Return the unweighted mean of each column, with shape (K,), or NaN without images."""
        return self.sum_K / self.n if self.n else np.full_like(self.sum_K, np.nan)

    def compute_resampled_means(self) -> np.ndarray:
        """Return the mean of each column in each resample, with shape (R, K)."""
        return self.weighted_sum_RK / self.weight_sum_R[:, None]

    def compute_band(self, n_units: int, confidence: float) -> Band:
        """Compute the mean of each column with its confidence interval.

        `n_units` counts the independent images or clusters. Without images, the band is NaN.
        """
        if not self.n or np.isnan(self.sum_K).all():
            return Band.build_empty(len(self.sum_K))
        mean_K = self.compute_mean()
        draws_RK = self.compute_resampled_means()
        low_K, high_K = compute_interval_from_draws(draws_RK, mean_K, n_units, confidence)
        return Band(mean_G=mean_K, low_G=low_K, high_G=high_K)


def draw_unit_weights(unit_n: np.ndarray, resamples: int, seed: int) -> np.ndarray:
    """Draw bootstrap weights that depend only on the seed and each unit's ID.

    The weights (R, n) are exponentially distributed float64 values, and are not normalised.
    """
    unit_u, unit_index_n = np.unique(unit_n, return_inverse=True)
    weights_uR = np.empty((len(unit_u), resamples))
    philox = np.random.Philox(key=np.array([seed, 0], np.uint64))
    rng = np.random.Generator(philox)
    state = philox.state
    for index, unit_id in enumerate(unit_u.tolist()):
        # Resetting the state is equal to creating a generator with this key, and twice as fast.
        state["state"]["key"][1] = unit_id
        philox.state = state
        rng.standard_exponential(out=weights_uR[index])
    return weights_uR[unit_index_n].T


def sum_under_weights(
    values_nK: np.ndarray, unit_n: np.ndarray, resamples: int, seed: int
) -> BootstrapSums:
    """Compute the bootstrap's sums of values in memory, given the ID of each row's unit."""
    sums = BootstrapSums.build_empty(resamples, values_nK.shape[1])
    # The rows of a cluster share their weights, which are drawn only once within a block.
    by_unit_n = unit_n.argsort(kind="stable")
    for start in range(0, len(values_nK), IMAGES_PER_BLOCK):
        block = by_unit_n[start : start + IMAGES_PER_BLOCK]
        sums.add(values_nK[block], draw_unit_weights(unit_n[block], resamples, seed))
    return sums


def draw_weight_blocks(n: int, resamples: int, seed: int) -> Iterator[np.ndarray]:
    """Draw bootstrap weights for images without names, in blocks that fit into memory.

    Each block has n columns and up to `RESAMPLES_PER_BLOCK` rows. Each row sums to 1.
    """
    for start in range(0, resamples, RESAMPLES_PER_BLOCK):
        rng = np.random.default_rng(seed + start)
        weights_Rn = rng.standard_exponential((min(RESAMPLES_PER_BLOCK, resamples - start), n))
        yield weights_Rn / weights_Rn.sum(1, keepdims=True)


def compute_bootstrap_intervals(
    values_nG: np.ndarray, *, resamples: int, seed: int, confidence: float
) -> tuple[np.ndarray, np.ndarray]:
    """Return the lower and upper bounds (G,) of each column's mean over independent images."""
    n_images = len(values_nG)
    blocks = draw_weight_blocks(n_images, resamples, seed)
    draws_RG = np.concatenate([weights_Rn @ values_nG for weights_Rn in blocks])
    return compute_interval_from_draws(draws_RG, values_nG.mean(0), n_images, confidence)


def compute_interval_from_draws(
    draws_RK: np.ndarray, mean_K: np.ndarray, n_units: int, confidence: float
) -> tuple[np.ndarray, np.ndarray]:
    """Turn bootstrap draws into confidence intervals that are also valid for small samples.

    The plain quantiles are too narrow for few units, so they are widened to the width of Student's
    t interval.

    `n_units` counts the independent images or clusters.

    Returns:
        The lower and the upper bounds, each with shape (K,). They include the mean. A single unit
        says nothing about the spread, so its bounds are NaN.
    """
    if n_units < 2:
        return np.full(mean_K.shape, np.nan), np.full(mean_K.shape, np.nan)
    tail = (1 - confidence) / 2
    low_K, high_K = _compute_quantiles(draws_RK, np.array([tail, 1 - tail]))
    factor = compute_widening_factor(n_units, confidence)
    return (
        np.minimum(mean_K, mean_K + factor * (low_K - mean_K)),
        np.maximum(mean_K, mean_K + factor * (high_K - mean_K)),
    )


def _compute_quantiles(draws_RK: np.ndarray, level_Q: np.ndarray) -> np.ndarray:
    """Return `np.quantile` of each column, several times faster, because sorting is vectorised."""
    is_defined_K = ~np.isnan(draws_RK).any(0)
    sorted_kR = np.ascontiguousarray(np.moveaxis(draws_RK, 0, -1)[is_defined_K])
    sorted_kR.sort()
    position_Q = level_Q * (len(draws_RK) - 1)
    below_kQ = sorted_kR[:, np.floor(position_Q).astype(int)]
    above_kQ = sorted_kR[:, np.ceil(position_Q).astype(int)]
    quantiles_KQ = np.full((*is_defined_K.shape, len(level_Q)), np.nan)
    quantiles_KQ[is_defined_K] = below_kQ + (above_kQ - below_kQ) * (position_Q % 1)
    return np.moveaxis(quantiles_KQ, -1, 0)


def compute_widening_factor(n_units: int, confidence: float) -> float:
    """Compute the factor that widens a bootstrap interval to Student's t interval.

    The factor has two parts. One is the ratio of Student's quantile to the normal quantile. The
    other corrects the variance of the draws, s^2 (n - 1) / (n (n + 1)), to s^2 / n.

    Returns:
        A factor that approaches 1 for large samples. It is 1 for fewer than two units.
    """
    if n_units < 2:
        return 1.0
    upper_level = (1 + confidence) / 2
    quantile_ratio = special.stdtrit(n_units - 1, upper_level) / special.ndtri(upper_level)
    return float(quantile_ratio * np.sqrt((n_units + 1) / (n_units - 1)))
