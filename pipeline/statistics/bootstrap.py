"""The Bayesian bootstrap: a mean with its interval, of images in memory or that stream by.

Means under Dirichlet(1, ..., 1) weights over units (images or clusters) are draws from what is
known of the true mean (Rubin, Ann. Statist. 1981); independent exponentials, normalised, are such
weights.

Units with names have weights that depend on nothing but the seed and the name, so that `Sums` over
batches, in any order, in any subset, for any method, are of the same draws: a difference of two
methods is that of their means in each. Those without are told apart by their place.
"""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np
from scipy import special


@dataclass(frozen=True, kw_only=True)
class Band:
    """A mean over images on a common grid, with its pointwise interval; arrays of shape (G,)."""

    mean_G: np.ndarray
    low_G: np.ndarray
    high_G: np.ndarray

    @classmethod
    def build_empty(cls, points: int) -> "Band":
        """Of no images."""
        return cls(**dict.fromkeys(("mean_G", "low_G", "high_G"), np.full(points, np.nan)))


@dataclass(kw_only=True)
class BootstrapSums:
    """Weighted sums of K columns over images, so far: `over_RK` and `under_R` by resample, `sum_K`
    and `n` as they are."""

    over_RK: np.ndarray
    under_R: np.ndarray
    sum_K: np.ndarray
    n: int = 0

    @classmethod
    def build_empty(cls, resamples: int, columns: int) -> "BootstrapSums":
        """Of no images."""
        over_RK, under_R = np.zeros((resamples, columns)), np.zeros(resamples)
        return cls(over_RK=over_RK, under_R=under_R, sum_K=np.zeros(columns))

    def add(self, values_nK: np.ndarray, weights_Rn: np.ndarray) -> None:
        """More images."""
        self.over_RK += weights_Rn @ values_nK
        self.under_R += weights_Rn.sum(1)
        self.sum_K += values_nK.sum(0, dtype=np.float64)
        self.n += len(values_nK)

    def __add__(self, other: "BootstrapSums") -> "BootstrapSums":
        return BootstrapSums(
            over_RK=self.over_RK + other.over_RK,
            under_R=self.under_R + other.under_R,
            sum_K=self.sum_K + other.sum_K,
            n=self.n + other.n,
        )

    def compute_mean(self) -> np.ndarray:
        """(K,), NaN of no images."""
        return self.sum_K / self.n if self.n else np.full_like(self.sum_K, np.nan)

    def compute_resampled_means(self) -> np.ndarray:
        """Means in each resample, (R, K)."""
        return self.over_RK / self.under_R[:, None]

    def compute_band(self, n_units: int, confidence: float) -> Band:
        """Means with their intervals, of so many units."""
        if not self.n:
            return Band.build_empty(len(self.sum_K))
        mean_K = self.compute_mean()
        low_K, high_K = compute_interval_from_draws(
            self.compute_resampled_means(), mean_K, n_units, confidence
        )
        return Band(mean_G=mean_K, low_G=low_K, high_G=high_K)


def hash_unit(*names: object) -> int:
    """A unit's number, by its name, 64 bits."""
    name = "\0".join(map(str, names)).encode()
    return int.from_bytes(hashlib.blake2b(name, digest_size=8).digest(), "big")


def hash_units(names: Iterable[tuple[object, ...]]) -> np.ndarray:
    """Numbers of many, uint64."""
    return np.fromiter((hash_unit(*name) for name in names), np.uint64)


def draw_unit_weights(unit_n: np.ndarray, resamples: int, seed: int) -> np.ndarray:
    """Weights of units in each resample, float64 (R, n), not normalised; equal units weigh the
    same."""
    unit_u, place_n = np.unique(unit_n, return_inverse=True)
    drawn_uR = np.empty((len(unit_u), resamples))
    philox = np.random.Philox(key=np.array([seed, 0], np.uint64))
    rng, state = np.random.Generator(philox), philox.state
    for i, number in enumerate(unit_u.tolist()):
        state["state"]["key"][1] = number
        philox.state = state  # as a new one with this key, in half the time
        rng.standard_exponential(out=drawn_uR[i])
    return drawn_uR[place_n].T


def draw_weight_blocks(n: int, resamples: int, seed: int) -> Iterator[np.ndarray]:
    """Weights of n images by their place, each row's sum 1: float64 (R, n), in blocks of 64
    resamples, which fit into memory whatever n is."""
    for done in range(0, resamples, 64):
        rng = np.random.default_rng(seed + done)
        drawn_Rn = rng.standard_exponential((min(64, resamples - done), n))
        yield drawn_Rn / drawn_Rn.sum(1, keepdims=True)


def compute_bootstrap_intervals(
    values_nG: np.ndarray, *, resamples: int, seed: int, confidence: float
) -> tuple[np.ndarray, np.ndarray]:
    """Interval of the mean over images of each column, (G,) each."""
    weights = draw_weight_blocks(len(values_nG), resamples, seed)
    means_RG = np.concatenate([weights_Rn @ values_nG for weights_Rn in weights])
    return compute_interval_from_draws(means_RG, values_nG.mean(0), len(values_nG), confidence)


def compute_interval_from_draws(
    drawn_RK: np.ndarray, mean_K: np.ndarray, n_units: int, confidence: float
) -> tuple[np.ndarray, np.ndarray]:
    """Interval of each mean by its draws, as wide as Student's t of so many units has it: plain
    quantiles are too narrow where these are few. Of one unit the interval is a point."""
    tail = (1 - confidence) / 2
    low_K, high_K = np.quantile(drawn_RK, [tail, 1 - tail], axis=0)
    wider = compute_widening_factor(n_units, confidence)
    return (
        np.minimum(mean_K, mean_K + wider * (low_K - mean_K)),
        np.maximum(mean_K, mean_K + wider * (high_K - mean_K)),
    )


def compute_widening_factor(n_units: int, confidence: float) -> float:
    """Student's over the normal quantile, and what the variance s^2 (n - 1) / n / (n + 1) of the
    draws lacks to s^2 / n."""
    if n_units < 2:
        return 1.0
    side = (1 + confidence) / 2
    by_t = special.stdtrit(n_units - 1, side) / special.ndtri(side)
    return float(by_t * np.sqrt((n_units + 1) / (n_units - 1)))
