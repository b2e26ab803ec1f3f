"""The sequential test of a mean advantage, by which `until=decided` and `recommend` stop early.

The test looks at the images whenever their number has doubled. Each look computes the ordinary
interval of a paired difference (see `intervals`). The last look has all images and the full error
rate alpha, so that it agrees with the report. All earlier looks together get only a tenth of alpha
(Haybittle, Br. J. Radiol. 1971; Peto et al., Br. J. Cancer 1976).

A test that holds for any distribution from -1 to 1 needs about 5 / d images for a difference d,
however small the spread is. For real AUCs, that is about twice as many.
"""

import math
from dataclasses import replace

import numpy as np

from .intervals import Estimate, estimate_difference, get_min_sample_size, has_too_few_samples

GAIN_RANGE = (-1, 1)
MIN_FIRST_LOOK_IMAGES = 12
EARLY_SHARE_OF_ALPHA = 0.1


def list_look_strides(n_images: int) -> list[int]:
    """Return for each look the factor by which it has fewer than all images. The last is 1."""
    n_looks = max(1, (n_images // MIN_FIRST_LOOK_IMAGES).bit_length())
    return [2**n_later for n_later in reversed(range(n_looks))]


def estimate_advantage(
    gain_n: np.ndarray, alpha: float, *, n_looks: int, is_last: bool
) -> Estimate:
    """Estimate the mean of some finite advantages at one of the `n_looks` looks.

    The bounds are NaN if the images are too few for a conclusion. Before the last look, only those
    on which the methods differ count, because ties say nothing about the size of a rare difference.
    """
    confidence = 1 - (alpha if is_last else EARLY_SHARE_OF_ALPHA * alpha / max(1, n_looks - 1))
    gain = estimate_difference(gain_n, confidence=confidence, within=GAIN_RANGE)
    is_mostly_tied = not is_last and np.count_nonzero(gain_n) < get_min_sample_size(confidence)
    if is_mostly_tied or has_too_few_samples(gain, confidence):
        return replace(gain, low=math.nan, high=math.nan)
    return gain
