"""SLICO superpixels: SLIC (Achanta et al., TPAMI 2012) with an adaptive compactness, by OpenCV."""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components import format_with_changed_settings, limits
from pipeline.components.limits import above, at_least, setting
from pipeline.errors import UsageError
from pipeline.players import View, renumber_regions
from pipeline.players.connected import import_opencv, make_regions_connected


@dataclass(frozen=True, kw_only=True)
class Slico:
    """Of the image as the model sees it. The defaults are those of SMDL-Attribution (ICLR 2024): 49
    at 224 x 224, half of them in pieces."""

    component_id: ClassVar[str] = "pipeline.players.slico.Slico"

    region_size: int = setting(30, at_least(1))  # their width in pixels, about
    ruler: float = setting(20.0, above(0))  # their first compactness
    iterations: int = setting(20, at_least(1))
    connected: bool = False  # true: every superpixel in one piece

    def __str__(self) -> str:
        return format_with_changed_settings(self, f"slico{self.region_size}", omit=("region_size",))

    def __post_init__(self):
        limits.check_limits(self, "players")

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Regions (H, W). Raises UsageError where a superpixel would be larger than the input."""
        height, width = view.image_CHW.shape[-2:]
        if self.region_size > min(height, width):
            raise UsageError(
                f"players.region_size={self.region_size} is more than the model's {height}x{width} "
                "input; give less"
            )
        processing = import_opencv().ximgproc
        bgr_HWC = np.ascontiguousarray(view.pixels_HWC[..., ::-1])  # as OpenCV reads files
        found = processing.createSuperpixelSLIC(
            bgr_HWC, processing.SLICO, self.region_size, float(self.ruler)
        )
        found.iterate(self.iterations)
        regions_HW = renumber_regions(torch.from_numpy(found.getLabels()))
        return make_regions_connected(regions_HW) if self.connected else regions_HW
