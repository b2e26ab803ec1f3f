"""Cut an image of any size into a square grid of patches."""

from dataclasses import dataclass
from typing import ClassVar

from torch import Tensor

from ...core.components.limits import Component, at_least, setting
from ...errors import UsageError
from .regions import build_grid_regions, check_player_count
from .view import View

PREFERRED_GRID = 7
DEFAULT_GRID_RANGE = range(4, 15)
"""The grids that may replace `PREFERRED_GRID` because they give patches of equal size."""


@dataclass(frozen=True, kw_only=True)
class PatchGrid(Component, place="players"):
    """Players that are `grid` x `grid` patches, numbered as row * grid + column."""

    component_id: ClassVar[str] = "pipeline.players.patch_grid.PatchGrid"

    alike: ClassVar[bool] = True
    # The number of patches per side. Where it does not divide the model's input, the heights or
    # widths of the patches differ by one pixel.
    grid: int = setting(14, at_least(1))

    def __str__(self) -> str:
        return f"grid{self.grid}"

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the patch of each pixel, (H, W). See `cut`."""
        return self.cut(*view.image_CHW.shape[-2:])

    def cut(self, height: int, width: int) -> Tensor:
        """Return the patch of each pixel (H, W), or raise UsageError if the image is too small."""
        if self.grid > min(height, width):
            raise UsageError(
                f"players.grid={self.grid}: The model's {height}x{width} input is too small for so "
                f"many patches. Use a grid of at most {min(height, width)}. If a method has its "
                "own players, the setting is `grid` under methods.<name>.players."
            )
        check_player_count(self.grid**2, f"players.grid={self.grid}")
        return build_grid_regions(self.grid, height, width)


def choose_patch_grid(input_hw: tuple[int, int], grid: int | None) -> PatchGrid:
    """Build the requested patch grid, or a default grid that fits the model's input.

    The default is the divisor of the input size from 4 to 14 that is nearest to 7. Without such a
    divisor it is 7, or the shorter side if that is less. A requested grid is not checked.
    """
    if grid:
        return PatchGrid(grid=grid)
    divisors = [size for size in DEFAULT_GRID_RANGE if all(side % size == 0 for side in input_hw)]
    fallback = min(PREFERRED_GRID, *input_hw)
    return PatchGrid(grid=min(divisors, key=lambda x: abs(x - PREFERRED_GRID), default=fallback))
