"""The interval of a mean over thousands of independent units, without drawing any weights.

For n units whose deviations have the sums of powers S2 and S3, the draws of the Bayesian bootstrap
have the variance S2 / (n (n + 1)) and about the skewness 2 S3 / S2^1.5. The interval takes the
quantiles of Pearson's type III distribution with these moments. That is the normal distribution
for symmetric values. For k rare events it is a gamma distribution of shape k, as the draws are.
"""

from dataclasses import dataclass
from typing import Self

import numpy as np
from scipy import stats

from .bootstrap import Band, compute_widening_factor

MIN_UNITS = 2000
"""Fewer units get the bootstrap. Unequal clusters count as fewer, as they do in `intervals`."""
MIN_VARYING_UNITS = 50
"""The fewest units that must share the variance. For rare events, it is the number of events."""


@dataclass(frozen=True)
class Moments:
    """The mean of K columns over n units, and the sums of the squared and cubed deviations."""

    n: int
    mean_K: np.ndarray
    squares_K: np.ndarray
    cubes_K: np.ndarray

    @classmethod
    def measure(cls, values_nK: np.ndarray) -> Self:
        """Compute the moments of at least one unit."""
        deviation_nK = values_nK.astype(np.float64)
        mean_K = deviation_nK.mean(0)
        deviation_nK -= mean_K
        square_nK = deviation_nK * deviation_nK
        cubes_K = np.einsum("nk,nk->k", square_nK, deviation_nK)
        return cls(len(values_nK), mean_K, square_nK.sum(0), cubes_K)

    def __add__(self, other: Moments) -> Moments:
        n = self.n + other.n
        mean_K = self.mean_K + (other.mean_K - self.mean_K) * (other.n / n)
        squares_K, cubes_K = np.zeros((2, len(mean_K)))
        for part in (self, other):
            shift_K = part.mean_K - mean_K
            squares_K += part.squares_K + part.n * shift_K**2
            cubes_K += part.cubes_K + shift_K * (3 * part.squares_K + part.n * shift_K**2)
        return Moments(n, mean_K, squares_K, cubes_K)

    def compute_band(self, confidence: float) -> Band:
        """Compute the mean of each column with its confidence interval."""
        scale_K = self.squares_K**1.5
        skewness_K = 2 * self.cubes_K / np.where(scale_K > 0, scale_K, 1)
        error_K = np.sqrt(self.squares_K / (self.n * (self.n + 1)))
        error_K *= compute_widening_factor(self.n, confidence)
        tail = (1 - confidence) / 2
        below_K, above_K = error_K * stats.pearson3.ppf([[tail], [1 - tail]], skewness_K)
        return Band(
            mean_G=self.mean_K,
            low_G=self.mean_K + np.minimum(below_K, 0),
            high_G=self.mean_K + np.maximum(above_K, 0),
        )


def has_many_units(size_u: np.ndarray) -> bool:
    """Check whether units with these numbers of rows are worth `MIN_UNITS` equal ones."""
    return bool(size_u.sum() ** 2 >= MIN_UNITS * (size_u**2).sum() > 0)


def is_nearly_normal(deviation_u: np.ndarray) -> bool:
    """Check that no few units dominate the sum of these deviations, which bounds its skewness."""
    square_u = (deviation_u / (np.abs(deviation_u).max() or 1)) ** 2
    return bool(square_u.sum() ** 2 >= MIN_VARYING_UNITS * (square_u**2).sum())
