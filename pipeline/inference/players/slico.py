"""SLICO superpixels: SLIC (Achanta et al., TPAMI 2012) with adaptive compactness, by OpenCV."""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components import format_with_changed_settings
from ...core.components.limits import Component, above, at_least, setting
from ...errors import UsageError
from .connected import import_opencv, make_regions_connected
from .regions import check_player_count, renumber_regions
from .view import View


@dataclass(frozen=True, kw_only=True)
class Slico(Component, place="players"):
    """Players that are the SLICO superpixels of the model's input.

    The defaults are those of SMDL-Attribution (ICLR 2024). They give 49 players at 224 x 224, and
    half of these consist of several disconnected areas.
    """

    component_id: ClassVar[str] = "pipeline.players.slico.Slico"

    region_size: int = setting(30, at_least(1))  # The approximate width of a superpixel in pixels.
    ruler: float = setting(20.0, above(0))  # The initial compactness of the superpixels.
    iterations: int = setting(20, at_least(1))  # The number of refinement steps.
    connected: bool = False  # If true, every superpixel is made one connected piece.

    def __str__(self) -> str:
        return format_with_changed_settings(self, f"slico{self.region_size}", omit=("region_size",))

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the superpixel of each pixel, (H, W), on the CPU.

        Raises:
            UsageError: If a superpixel would be larger than the image, or OpenCV is missing.
        """
        height, width = view.image_CHW.shape[-2:]
        if self.region_size > min(height, width):
            raise UsageError(
                f"players.region_size={self.region_size}: A superpixel would be larger than the "
                f"model's {height}x{width} input. Use at most {min(height, width)}. If a method "
                "has its own players, the setting is methods.<name>.players.region_size."
            )
        n_players = height * width // self.region_size**2
        check_player_count(n_players, f"players.region_size={self.region_size}")
        ximgproc = import_opencv().ximgproc
        bgr_HWC = np.ascontiguousarray(view.pixels_HWC[..., ::-1])  # OpenCV's channel order.
        segmenter = ximgproc.createSuperpixelSLIC(
            bgr_HWC, ximgproc.SLICO, self.region_size, float(self.ruler)
        )
        segmenter.iterate(self.iterations)
        regions_HW = renumber_regions(torch.from_numpy(segmenter.getLabels()))
        return make_regions_connected(regions_HW) if self.connected else regions_HW
