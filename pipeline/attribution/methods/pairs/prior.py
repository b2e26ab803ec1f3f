"""Estimate the normal prior of the regression on pairs from the data (empirical Bayes).

The input is an unbiased estimate of each coefficient. A single estimate is mostly noise, but
together they show how strong the pairs of each distance and of each player are.
"""

from typing import NamedTuple

import numpy as np
from scipy.spatial.distance import squareform

BASE_IMPORTANCE = 0.5
"""Added to each player's relative importance, because a player without a value may interact."""
ACTIVITY_PSEUDO_COUNT = 6
"""A player's activity is shrunk towards 1 as if this many further pairs had shown that value."""
MIN_ACTIVITY = 0.2
TINY_VARIANCE = 1e-24
"""A variance below this is rounding, in a game whose values have the variance 1."""


class Prior(NamedTuple):
    """The mean and the variance of the constant, of each player's term and of each pair's term."""

    mean_K: np.ndarray
    variance_K: np.ndarray


def estimate_prior(unbiased_K: np.ndarray, sampling_variance: float, band_P: np.ndarray) -> Prior:
    """Estimate the prior of a game whose values have the variance 1.

    A pair's variance is the product of a weight for each player and a factor for its band. A pair
    that is too strong for that variance gets its own, so that the prior hides no distant pair.
    """
    player_N, pair_P = np.split(unbiased_K[1:], [-len(band_P)])
    size_N = np.sqrt(player_N**2 + TINY_VARIANCE)
    importance_N = size_N / size_N.mean() + BASE_IMPORTANCE

    def fit_variances(deviation_P: np.ndarray, weight_N: np.ndarray) -> np.ndarray:
        """Fit each band's factor by least squares, but keep it above what cannot be resolved."""
        weight_P = _combine_in_pairs(np.multiply, weight_N)
        norm_P = np.bincount(band_P, weight_P**2)[band_P]
        excess_P = deviation_P**2 - sampling_variance
        factor_P = np.bincount(band_P, excess_P * weight_P)[band_P] / norm_P
        return weight_P * np.maximum(factor_P, sampling_variance / np.sqrt(4 * norm_P))

    # The largest square of P standard normal values is about 2 log P.
    limit_P = 2 * np.log(len(pair_P)) * (fit_variances(pair_P, importance_N) + sampling_variance)
    is_ordinary_P = pair_P**2 <= limit_P
    mean_P = _fit_trend(pair_P * is_ordinary_P, player_N, band_P == 0)
    deviation_P = (pair_P - mean_P) * is_ordinary_P
    variance_P = fit_variances(deviation_P, importance_N)
    activity_N = _estimate_activity(deviation_P, variance_P, sampling_variance)
    variance_P = fit_variances(deviation_P, importance_N * activity_N)
    variance_N = (size_N**2 + np.mean(size_N**2)) / 2
    return Prior(
        np.concatenate([np.zeros(1 + len(player_N)), mean_P]),
        np.concatenate([[1.0], variance_N, np.where(is_ordinary_P, variance_P, pair_P**2)]),
    )


def _fit_trend(pair_P: np.ndarray, player_N: np.ndarray, is_adjacent_P: np.ndarray) -> np.ndarray:
    """Predict each pair from its players' coefficients, separately for adjacent players.

    For example, an output that saturates makes all important players slightly redundant.
    """
    features = [_combine_in_pairs(operation, player_N) for operation in (np.add, np.multiply)]
    feature_PF = np.stack([np.ones_like(pair_P), *features], axis=1)
    feature_PF = np.hstack([feature_PF, feature_PF * is_adjacent_P[:, None]])
    return feature_PF @ np.linalg.lstsq(feature_PF, pair_P)[0]


def _estimate_activity(
    deviation_P: np.ndarray, variance_P: np.ndarray, sampling_variance: float
) -> np.ndarray:
    """Return the factor (N,) by which each player's pairs vary more than `variance_P` predicts."""
    ratio_P = (deviation_P**2 - sampling_variance) / variance_P
    weight_P = (variance_P / (variance_P + sampling_variance)) ** 2
    total_N = squareform(weight_P * ratio_P).sum(1) + ACTIVITY_PSEUDO_COUNT
    return np.maximum(total_N / (squareform(weight_P).sum(1) + ACTIVITY_PSEUDO_COUNT), MIN_ACTIVITY)


def _combine_in_pairs(operation: np.ufunc, value_N: np.ndarray) -> np.ndarray:
    return squareform(operation.outer(value_N, value_N), checks=False)
