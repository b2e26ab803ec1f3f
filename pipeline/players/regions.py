"""Helpers for regions: tensors (H, W) that hold the player of each pixel."""

import torch
from torch import Tensor

from .view import View

PLACEHOLDER_GRID = 7


def renumber_regions(labels_HW: Tensor) -> Tensor:
    """Turn arbitrary labels into the consecutive player indices 0 to n - 1.

    Args:
        labels_HW: An integer label for each pixel.

    Returns:
        The player of each pixel. A smaller label gets a smaller index.
    """
    return labels_HW.unique(return_inverse=True)[1]


def compute_area_fractions(regions_HW: Tensor) -> Tensor:
    """Compute the fraction of the image's pixels that each player covers.

    Args:
        regions_HW: The player of each pixel.

    Returns:
        The fractions, float64 (N,). They sum to 1.
    """
    return regions_HW.flatten().bincount().double() / regions_HW.numel()


def build_grid_regions(grid: int, height: int, width: int) -> Tensor:
    """Cut an image into a grid of cells, even if the grid does not divide its size.

    Args:
        grid: The number of cells per side.
        height: The height of the image in pixels.
        width: The width of the image in pixels.

    Returns:
        The cell of each pixel, (H, W). Some cells may be one pixel higher or wider than the rest.
    """
    row_H = torch.arange(height) * grid // height
    column_W = torch.arange(width) * grid // width
    return renumber_regions(row_H[:, None] * grid + column_W)


def build_placeholder_regions(view: View) -> Tensor:
    """Build regions for a blank view, on behalf of players that need a real image.

    Args:
        view: The blank view on which the settings are checked.

    Returns:
        A grid of 7 x 7 cells, (H, W). An image with fewer than 7 pixels per side gets fewer cells.
    """
    return build_grid_regions(PLACEHOLDER_GRID, *view.image_CHW.shape[-2:])
