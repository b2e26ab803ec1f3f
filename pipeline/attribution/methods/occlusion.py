"""Occlusion (Zeiler & Fergus, ECCV 2014).

In tensor names, S counts the vertical and T the horizontal positions of the window.
"""

from dataclasses import dataclass, field
from typing import ClassVar

import torch
from torch import Tensor

from ...core.components.limits import at_least, setting
from ...errors import UsageError
from ...inference.engine import Request
from ...inference.engine.device import to_device
from ...inference.game import Game
from ...inference.masking import Masking, PixelMasking
from ...inference.masking.zero import Zero
from ...models import Model
from .heatmaps import (
    CostedHeatmap,
    CostedHeatmapCoroutine,
    HeatMap,
    HeatmapCoroutine,
)
from .image_copies import (
    ImageCopies,
    TargetOutput,
    TargetOutputProgram,
    split_into_requests,
)


@dataclass(frozen=True, kw_only=True)
class Occlusion(HeatMap, place="occlusion"):
    """Slides a window over the image and measures how far hiding the window lowers the target.

    The importance of a pixel is the mean of y_t(x) - y_t(x with the window hidden) over the windows
    that cover the pixel (Zeiler & Fergus, ECCV 2014). Windows are cut off at the border. The
    defaults are the Xplique settings that were used for SMDL's tables.
    """

    component_id: ClassVar[str] = "pipeline.methods.occlusion.Occlusion"

    patch: int = setting(10, at_least(1))  # The side of the window, in pixels.
    stride: int = setting(5, at_least(1))  # The distance between windows, in pixels.
    fill: PixelMasking = field(default_factory=Zero)  # The pixel masking that fills the window.
    read: TargetOutput = "probability"  # The explained output: probability | logit
    # The largest allowed number of forward passes. An image of 224 x 224 pixels needs 1,937.
    forwards: int = setting(2048, at_least(1))

    def __post_init__(self):
        """Raise UsageError if `stride` exceeds `patch`, or if `fill` is not a pixel masking."""
        super().__post_init__()
        if self.stride > self.patch:
            raise UsageError(
                f"occlusion.stride={self.stride}: The windows would skip pixels. The stride must "
                f"be at most the method's setting `patch`, which is {self.patch}. Lower `stride` "
                "or raise `patch`."
            )
        if not isinstance(self.fill, PixelMasking):
            raise UsageError(
                f"occlusion.fill={self.fill!r}: The fill must be a pixel masking, such as "
                "{_target_: pixel_quorum.inference.masking.zero.Zero}."
            )

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the heatmap, and report the real number of forward passes."""
        assert game.view is not None
        heat_HW = yield from self.heat(game.view.image_CHW, game.target)
        return [CostedHeatmap(heat_HW, self._count_forwards(game.view.image_CHW))]

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The fill of the window."""
        return (self.fill,)

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return a heatmap (H, W) of the target's mean drop when a window hides the pixel."""
        _, height, width = image_CHW.shape
        n_forwards = self._count_forwards(image_CHW)
        if n_forwards > self.forwards:
            raise UsageError(
                f"methods.occlusion.forwards={self.forwards}: An image of {height}x{width} pixels "
                f"needs {n_forwards} forward passes. Raise this limit to {n_forwards}, or raise "
                f"the method's setting `stride`, which is {self.stride} and may be at most `patch` "
                f"({self.patch})."
            )
        rows_SH = self.build_window_masks(height).double()
        columns_TW = self.build_window_masks(width).double()
        parts = []
        for copies in split_into_requests(image_CHW, target, n_forwards):
            parts.append((yield Request(OcclusionProgram(self), copies)))
        outputs = torch.cat(parts).double()  # The whole image comes first, and then each window.
        drop_ST = (outputs[0] - outputs[1:]).view(len(rows_SH), len(columns_TW))
        n_windows_HW = rows_SH.sum(0)[:, None] * columns_TW.sum(0)
        return (rows_SH.T @ drop_ST @ columns_TW / n_windows_HW).float()

    def build_window_masks(self, side: int) -> Tensor:
        """Mark the pixels that each window position covers along one axis, as (positions, side)."""
        starts_S = torch.arange(0, max(1, side - self.patch + self.stride), self.stride)
        offsets = torch.arange(side) - starts_S[:, None]
        return (offsets >= 0) & (offsets < self.patch)

    def _count_forwards(self, image_CHW: Tensor) -> int:
        """Count one forward pass for the whole image and one for each window."""
        _, height, width = image_CHW.shape
        return 1 + len(self.build_window_masks(height)) * len(self.build_window_masks(width))


@dataclass(frozen=True)
class OcclusionProgram(TargetOutputProgram):
    """An engine program that returns the target's output for images with a hidden window.

    Copy 0 is the whole image. Copy 1 + s * T + t hides the window at position (s, t).
    """

    method: Occlusion

    @property
    def read(self) -> TargetOutput:
        """The output that the method explains."""
        return self.method.read

    def build_images(self, model: Model, piece: ImageCopies) -> Tensor:
        """Return copies (B, C, H, W) of the image with one window hidden, on the model's device.

        Copy 0 hides nothing.
        """
        _, height, width = piece.image_CHW.shape
        rows_SH = self.method.build_window_masks(height)
        columns_TW = self.method.build_window_masks(width)
        window_B = torch.from_numpy(piece.indices) - 1
        rows_BH = rows_SH[window_B // len(columns_TW)] & (window_B >= 0)[:, None]
        columns_BW = columns_TW[window_B % len(columns_TW)]
        fill_CHW = self.method.fill.fill(model, piece.image_CHW)
        rows_BH, columns_BW, fill_CHW, image_CHW = (
            to_device(tensor, model.device)
            for tensor in (rows_BH, columns_BW, fill_CHW, piece.image_CHW)
        )
        hidden_B1HW = (rows_BH[:, :, None] & columns_BW[:, None])[:, None]
        return torch.where(hidden_B1HW, fill_CHW, image_CHW)
