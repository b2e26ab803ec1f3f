"""Convert heatmaps to and from the small form in which result rows store them."""

import io
from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d, interpolate

from ...data.encoding import encode_npy

MAX_STORED_CELLS_PER_SIDE = 56
"""At an input size of 224, one cell of a stored heatmap covers 4 x 4 pixels."""


def downsample_heatmap(heat_HW: Tensor, max_side: int = MAX_STORED_CELLS_PER_SIDE) -> Tensor:
    """Reduce a heatmap to the resolution and precision in which it is stored.

    A cell is a rectangle of pixels that becomes one value of the result.

    Returns:
        The mean of each cell, (h, w), with at most `max_side` cells per side. The means are divided
        by their largest magnitude and rounded to half precision. The dtype is float32.
    """
    height, width = heat_HW.shape
    size = (min(max_side, height), min(max_side, width))
    cells_hw = adaptive_avg_pool2d(heat_HW.double()[None], size)[0]
    return (cells_hw / cells_hw.abs().max().clamp_min(1e-300)).half().float()


def upsample_heatmap(heat_hw: Tensor, size: Sequence[int]) -> Tensor:
    """Enlarge a stored heatmap to `size` (height, width) by bilinear interpolation."""
    return interpolate(heat_hw[None, None], list(size), mode="bilinear", align_corners=False)[0, 0]


def encode_heatmap(heat_hw: Tensor) -> bytes:
    """Serialise a downsampled heatmap, which must be on the CPU, as a float16 .npy file."""
    return encode_npy(heat_hw.half().numpy())


def decode_heatmap(content: bytes) -> Tensor:
    """Read the result of `encode_heatmap` as float32 (h, w)."""
    return torch.from_numpy(np.load(io.BytesIO(content), allow_pickle=False)).float()
