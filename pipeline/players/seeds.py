"""SEEDS superpixels (Van den Bergh et al., IJCV 2015): blocks that trade pixels, by OpenCV."""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components import format_with_changed_settings, limits
from pipeline.components.limits import at_least, one_of, setting
from pipeline.errors import UsageError
from pipeline.players import View, renumber_regions
from pipeline.players.connected import import_opencv, make_regions_connected


@dataclass(frozen=True, kw_only=True)
class Seeds:
    """Of the image as the model sees it. The defaults are those of SMDL-Attribution (ICLR 2024): 49
    at 224 x 224."""

    component_id: ClassVar[str] = "pipeline.players.seeds.Seeds"

    num_superpixels: int = setting(50, at_least(1))  # about so many
    # of blocks, each of 2 x 2 of the level below, which trade them
    num_levels: int = setting(3, at_least(1))
    smoothing: int = setting(2, one_of(*range(6)))  # of shapes, 0 to 5: OpenCV's prior
    histogram_bins: int = setting(5, at_least(1))  # of colours, a channel
    iterations: int = setting(10, at_least(1))
    connected: bool = False  # true: every superpixel in one piece

    def __str__(self) -> str:
        return format_with_changed_settings(
            self, f"seeds{self.num_superpixels}", omit=("num_superpixels",)
        )

    def __post_init__(self):
        limits.check_limits(self, "players")

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Regions (H, W). Raises UsageError where superpixels would have fewer than 4 pixels."""
        height, width, channels = view.pixels_HWC.shape
        if 4 * self.num_superpixels > height * width:
            raise UsageError(
                f"players.num_superpixels={self.num_superpixels} are too many for the model's "
                f"{height}x{width} input; give at most {height * width // 4}"
            )
        found = import_opencv().ximgproc.createSuperpixelSEEDS(
            *(width, height, channels, self.num_superpixels, self.num_levels),
            prior=self.smoothing,
            histogram_bins=self.histogram_bins,
        )
        bgr_HWC = np.ascontiguousarray(view.pixels_HWC[..., ::-1])  # as OpenCV reads files
        found.iterate(bgr_HWC, self.iterations)
        regions_HW = renumber_regions(torch.from_numpy(found.getLabels()))
        return make_regions_connected(regions_HW) if self.connected else regions_HW
