"""SEEDS superpixels (Van den Bergh et al., IJCV 2015), computed by OpenCV.

SEEDS starts from a grid and moves blocks of pixels between neighbouring superpixels.
"""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components import format_with_changed_settings
from ...core.components.limits import Component, at_least, between, one_of, setting
from ...errors import UsageError
from .connected import import_opencv, make_regions_connected
from .regions import check_player_count, renumber_regions
from .view import View

MIN_PIXELS_PER_SUPERPIXEL = 4


@dataclass(frozen=True, kw_only=True)
class Seeds(Component, place="players"):
    """Players that are the SEEDS superpixels of the model's input.

    The defaults are those of SMDL-Attribution (ICLR 2024). They give 49 players at 224 x 224.
    """

    component_id: ClassVar[str] = "pipeline.players.seeds.Seeds"

    num_superpixels: int = setting(50, at_least(1))  # The approximate number of superpixels.
    # The number of block sizes. A block consists of 2 x 2 blocks of the level below.
    num_levels: int = setting(3, at_least(1))
    # How smooth the shapes are, from 0 to 5. OpenCV calls this the prior.
    smoothing: int = setting(2, one_of(*range(6)))
    histogram_bins: int = setting(5, between(1, 32))  # The number of bins per colour channel.
    iterations: int = setting(10, at_least(1))  # The number of refinement steps.
    connected: bool = False  # If true, every superpixel is made one connected piece.

    def __str__(self) -> str:
        name = f"seeds{self.num_superpixels}"
        return format_with_changed_settings(self, name, omit=("num_superpixels",))

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the superpixel of each pixel, (H, W), on the CPU.

        Raises:
            UsageError: If a superpixel would have fewer than 4 pixels, or OpenCV is missing.
        """
        height, width, n_channels = view.pixels_HWC.shape
        max_superpixels = height * width // MIN_PIXELS_PER_SUPERPIXEL
        if self.num_superpixels > max_superpixels:
            raise UsageError(
                f"players.num_superpixels={self.num_superpixels}: These are too many for the "
                f"model's {height}x{width} input. Use at most {max_superpixels}. If a method has "
                "its own players, the setting is methods.<name>.players.num_superpixels."
            )
        check_player_count(self.num_superpixels, f"players.num_superpixels={self.num_superpixels}")
        segmenter = import_opencv().ximgproc.createSuperpixelSEEDS(
            width,
            height,
            n_channels,
            self.num_superpixels,
            self.num_levels,
            prior=self.smoothing,
            histogram_bins=self.histogram_bins,
        )
        bgr_HWC = np.ascontiguousarray(view.pixels_HWC[..., ::-1])  # OpenCV's channel order.
        segmenter.iterate(bgr_HWC, self.iterations)
        regions_HW = renumber_regions(torch.from_numpy(segmenter.getLabels()))
        return make_regions_connected(regions_HW) if self.connected else regions_HW
