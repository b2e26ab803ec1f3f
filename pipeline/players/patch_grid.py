"""A square grid of equal patches, numbered row by row: p = row * grid + column."""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from pipeline.components import limits
from pipeline.components.limits import at_least, setting
from pipeline.errors import UsageError
from pipeline.players import View


@dataclass(frozen=True, kw_only=True)
class PatchGrid:
    """`grid` x `grid` patches; both sides of the input must be multiples of `grid`."""

    component_id: ClassVar[str] = "pipeline.players.patch_grid.PatchGrid"

    alike: ClassVar[bool] = True
    grid: int = setting(14, at_least(1))

    def __str__(self) -> str:
        return f"grid{self.grid}"

    def __post_init__(self):
        limits.check_limits(self, "players")

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Regions (H, W); raises UsageError where the grid does not divide the input."""
        return self.cut(*view.image_CHW.shape[-2:])

    def cut(self, height: int, width: int) -> Tensor:
        """Regions (H, W) of any image of that size."""
        if height % self.grid or width % self.grid:
            near = sorted(list_dividing_grids(self.grid, height, width)[:4])
            raise UsageError(
                f"players.grid={self.grid} does not divide the model's {height}x{width} input; "
                f"use one of {near}"
            )
        row = torch.arange(height) // (height // self.grid)
        column = torch.arange(width) // (width // self.grid)
        return row[:, None] * self.grid + column[None, :]


def list_dividing_grids(grid: int, height: int, width: int) -> list[int]:
    """The grids that divide an image, those of nearly as many patches first."""
    fits = [g for g in range(2, min(height, width) + 1) if not (height % g or width % g)]
    return sorted(fits, key=lambda g: abs(g - grid))


def choose_patch_grid(input_hw: tuple[int, int], grid: int | None) -> PatchGrid:
    """Patches of `grid`; None for 7, or what is nearest to it and divides the input."""
    return PatchGrid(grid=grid or next(iter(list_dividing_grids(7, *input_hw)), 7))
