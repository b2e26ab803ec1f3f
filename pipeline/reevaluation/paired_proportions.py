"""Tango's score test for the difference of two proportions on the same images.

Each image has the value 1, 0 or -1. Unlike Student's t, the test holds for small classes and when
few images or none have changed. For a claimed difference of 0, it is McNemar's test.
"""

import math

import numpy as np
from scipy.optimize import brentq
from scipy.special import ndtri

from ..statistics.certainty import EPSILON, Range


def compute_score(values_n: np.ndarray, claim: float) -> float:
    """Return the z statistic for the hypothesis that the true mean is `claim`, from -1 to 1."""
    n, n_positive, n_negative = len(values_n), int((values_n > 0).sum()), int((values_n < 0).sum())
    # Under the hypothesis, the most likely probability of -1 solves a quadratic equation.
    linear = (2 * n - n_positive + n_negative) * claim - n_positive - n_negative
    discriminant = max(0.0, linear**2 + 8 * n * n_negative * claim * (1 - claim))
    p_negative = (math.sqrt(discriminant) - linear) / (4 * n)
    variance = n * (2 * p_negative + claim * (1 - claim))
    return (n_positive - n_negative - n * claim) / math.sqrt(max(variance, EPSILON))


def compute_score_interval(values_n: np.ndarray, confidence: float) -> Range:
    """Return the range of the means that the test does not reject. It is NaN without values."""
    if not len(values_n):
        return math.nan, math.nan
    z = float(ndtri((1 + confidence) / 2))
    return _find_lower_bound(values_n, z), -_find_lower_bound(-values_n, z)


def _find_lower_bound(values_n: np.ndarray, z: float) -> float:
    """Return the claim whose score is `z`."""
    mean = float(values_n.mean())
    if mean == -1:
        return mean
    root, _ = brentq(lambda claim: compute_score(values_n, claim) - z, -1, mean, full_output=True)
    return float(root)
