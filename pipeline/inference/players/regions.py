"""Helpers for regions: tensors (H, W) that hold the player of each pixel."""

import io

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...data.encoding import encode_png
from ...errors import UsageError
from .view import View

PLACEHOLDER_GRID = 7
MAX_GRID = 128
MAX_PLAYERS = MAX_GRID**2
"""The coalitions of a curve over N players take N x N bytes, which is 270 MB for each image."""

MIN_MASK_AREA_FRACTION = 0.0005
"""A mask is dropped unless it keeps more than this fraction of the image."""


def check_player_count(n_players: int, setting: str) -> None:
    """Refuse a division of the image whose curves would exhaust the memory."""
    if n_players > MAX_PLAYERS:
        raise UsageError(
            f"{setting}: This gives {n_players:,} regions, but the limit is {MAX_PLAYERS:,}, as in "
            f"a grid of {MAX_GRID}. Use larger regions. A metric such as rise ranks single pixels."
        )


def renumber_regions(labels_HW: Tensor) -> Tensor:
    """Turn arbitrary labels into the player indices 0 to n - 1, keeping their order."""
    return labels_HW.unique(return_inverse=True)[1]


def compute_area_fractions(regions_HW: Tensor) -> Tensor:
    """Compute the fraction of the image's pixels that each player covers, as float64 (N,)."""
    return regions_HW.flatten().bincount().double() / regions_HW.numel()


def measure_borders(regions_HW: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return both indices, the lower first, and the border length of all adjacent regions."""
    left_or_upper = np.concatenate([regions_HW[:, :-1].ravel(), regions_HW[:-1].ravel()])
    right_or_lower = np.concatenate([regions_HW[:, 1:].ravel(), regions_HW[1:].ravel()])
    lower_index = np.minimum(left_or_upper, right_or_lower)
    higher_index = np.maximum(left_or_upper, right_or_lower)
    n_regions = int(regions_HW.max()) + 1
    pair_codes = (lower_index * n_regions + higher_index)[lower_index < higher_index]
    pair_E, length_E = np.unique(pair_codes, return_counts=True)
    return pair_E // n_regions, pair_E % n_regions, length_E


def build_grid_regions(grid: int, height: int, width: int) -> Tensor:
    """Return each pixel's cell (H, W) in a square grid. Cell sizes may differ by one pixel."""
    row_H = renumber_regions(torch.arange(height) * grid // height)
    column_W = renumber_regions(torch.arange(width) * grid // width)
    return row_H[:, None] * min(grid, width) + column_W


def build_placeholder_regions(view: View) -> Tensor:
    """Build a grid for a blank view, on behalf of players that need a real image."""
    return build_grid_regions(PLACEHOLDER_GRID, *view.image_CHW.shape[-2:])


def encode_regions(regions_HW: Tensor) -> bytes:
    """Serialise regions as a grey PNG in which the level of a pixel is its player.

    It has 8 bits per pixel for up to 256 players, and otherwise 16. The tensor must be on the CPU.
    """
    players_HW = regions_HW.numpy()
    dtype = np.uint8 if players_HW.max() < 256 else np.uint16
    return encode_png(players_HW.astype(dtype))


def decode_regions(content: bytes) -> Tensor:
    """Read the result of `encode_regions` as int64 (H, W)."""
    with Image.open(io.BytesIO(content), formats=["PNG"]) as image:
        return torch.from_numpy(np.asarray(image).astype(np.int64))


def convert_masks_to_regions(masks_MHW: np.ndarray) -> Tensor:
    """Assign every pixel to exactly one of several masks that may overlap.

    The masks are compared pair by pair, in sequence. The mask with the smaller remaining area keeps
    the overlap. If both areas are equal, the later mask keeps it.

    Returns:
        The player of each pixel, (H, W), numbered in the sequence of the masks. The pixels that no
        mask covers, if there are any, form the last player. A mask that keeps at most
        `MIN_MASK_AREA_FRACTION` of the image is dropped, and its pixels count as uncovered.
    """
    n_masks, height, width = masks_MHW.shape
    bits_MP = np.packbits(masks_MHW.reshape(n_masks, height * width), axis=1)
    area_M = np.bitwise_count(bits_MP).sum(1, dtype=np.int64)
    for first in range(n_masks):
        for second in range(first + 1, n_masks):
            overlap_P = bits_MP[first] & bits_MP[second]
            overlap_area = int(np.bitwise_count(overlap_P).sum(dtype=np.int64))
            if overlap_area:
                larger = second if area_M[first] < area_M[second] else first
                bits_MP[larger] ^= overlap_P
                area_M[larger] -= overlap_area
    labels_P = np.full(height * width, n_masks, dtype=np.int64)
    for index in np.flatnonzero(area_M > MIN_MASK_AREA_FRACTION * height * width):
        labels_P[np.unpackbits(bits_MP[index], count=height * width).astype(bool)] = index
    return renumber_regions(torch.from_numpy(labels_P).view(height, width))
