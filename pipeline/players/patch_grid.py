"""Cut an image into a square grid of equal patches."""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from ..components.limits import at_least, check_limits, setting
from ..errors import UsageError
from .view import View

PREFERRED_GRID = 7
MAX_SUGGESTED_GRIDS = 4


@dataclass(frozen=True, kw_only=True)
class PatchGrid:
    """Players that are `grid` x `grid` patches, numbered as row * grid + column."""

    component_id: ClassVar[str] = "pipeline.players.patch_grid.PatchGrid"

    alike: ClassVar[bool] = True
    # The number of patches per side. It must divide the height and width of the model's input.
    grid: int = setting(14, at_least(1))

    def __str__(self) -> str:
        return f"grid{self.grid}"

    def __post_init__(self):
        check_limits(self, "players")

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the patch of each pixel, (H, W). See `cut`."""
        return self.cut(*view.image_CHW.shape[-2:])

    def cut(self, height: int, width: int) -> Tensor:
        """Build the patches for any image of the given size.

        Args:
            height: The height of the model's input in pixels.
            width: The width of the model's input in pixels.

        Returns:
            The player of each pixel, (H, W).

        Raises:
            UsageError: If `grid` does not divide both the height and the width.
        """
        if height % self.grid or width % self.grid:
            nearest = list_dividing_grids(self.grid, height, width)[:MAX_SUGGESTED_GRIDS]
            raise UsageError(
                f"players.grid={self.grid} does not divide the model's {height}x{width} input. "
                f"Use one of {sorted(nearest) or [1]}. If a method has its own players, the "
                "setting is `grid` under methods.<name>.players."
            )
        row_H = torch.arange(height) // (height // self.grid)
        column_W = torch.arange(width) // (width // self.grid)
        return row_H[:, None] * self.grid + column_W[None, :]


def list_dividing_grids(grid: int, height: int, width: int) -> list[int]:
    """List the grid sizes from 2 upwards that divide an image evenly.

    Args:
        grid: The preferred number of patches per side.
        height: The height of the image in pixels.
        width: The width of the image in pixels.

    Returns:
        The common divisors of the height and the width, sorted by their distance from `grid`. The
        list is empty if they have no common divisor above 1.
    """
    candidates = range(2, min(height, width) + 1)
    divisors = [size for size in candidates if height % size == 0 and width % size == 0]
    return sorted(divisors, key=lambda size: abs(size - grid))


def choose_patch_grid(input_hw: tuple[int, int], grid: int | None) -> PatchGrid:
    """Build the requested patch grid, or a default grid that fits the model's input.

    Args:
        input_hw: The height and width of the model's input.
        grid: The number of patches per side. None chooses the divisor of the input size that is
            nearest to 7, or 7 itself if there is no divisor.

    Returns:
        The players. A grid that the caller requested is not checked against the input size.
    """
    if grid:
        return PatchGrid(grid=grid)
    divisors = list_dividing_grids(PREFERRED_GRID, *input_hw)
    return PatchGrid(grid=divisors[0] if divisors else PREFERRED_GRID)
