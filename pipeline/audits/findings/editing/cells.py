"""Convert between pixel maps and the coarse grid of cells in which rows store regions."""

from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d, interpolate

from ..rows import CELLS_PER_SIDE


def pool_to_cells(region_HW: Tensor) -> np.ndarray:
    """Average a mask or a heatmap over a grid of `CELLS_PER_SIDE` x `CELLS_PER_SIDE` cells.

    The result is a flat float16 array in row-major order.
    """
    cells_1cc = adaptive_avg_pool2d(region_HW[None].float(), (CELLS_PER_SIDE, CELLS_PER_SIDE))
    return cells_1cc.flatten().half().numpy()


def upsample_grid(values_hw: Tensor, size: Sequence[int]) -> Tensor:
    """Enlarge a coarse grid to the size of an image by nearest-neighbour interpolation."""
    maps_11HW = interpolate(values_hw[None, None].float(), tuple(size), mode="nearest-exact")
    return maps_11HW[0, 0].to(values_hw.dtype)


def mark_cells(cells: Sequence[int], grid: Sequence[int], size: Sequence[int]) -> Tensor:
    """Return the mask (H, W) of some cells of a grid, which are numbered in row-major order."""
    selected_hw = torch.zeros(tuple(grid), dtype=torch.bool)
    selected_hw.view(-1)[list(cells)] = True
    return upsample_grid(selected_hw, size)


def upsample_cells(cells_P: Any, size: Sequence[int]) -> np.ndarray:
    """Enlarge a flat, stored grid of coarse cells to a float32 map (H, W) of the given size."""
    cells = torch.tensor(np.asarray(cells_P, np.float32))
    return upsample_grid(cells.view(CELLS_PER_SIDE, CELLS_PER_SIDE), size).numpy()


def upsample_cells_to_mask(cells_P: Any, size: Sequence[int]) -> np.ndarray:
    """Enlarge a region that is stored on a coarse grid to a pixel mask.

    Returns:
        A boolean mask (H, W) of the cells whose fraction is above a quarter of the largest.
    """
    fraction_HW = upsample_cells(cells_P, size)
    return fraction_HW > fraction_HW.max() / 4
