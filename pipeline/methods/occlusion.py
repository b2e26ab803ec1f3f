"""Occlusion (Zeiler & Fergus, ECCV 2014): how far the target falls when a window is hidden.

heat of a pixel = mean, over the windows that cover it, of y_t(x) - y_t(x with the window hidden).
"""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import at_least, setting
from pipeline.engine import Request
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.game import Game
from pipeline.masking import PixelMasking
from pipeline.masking.zero import Zero
from pipeline.methods import (
    HeatMap,
    HeatmapCoroutine,
    MethodCoroutine,
    rank_players_by_heatmap,
    use_for_all_objectives,
)
from pipeline.methods.image_copies import (
    ROWS_PER_REQUEST,
    ImageCopies,
    TargetOutput,
    TargetOutputProgram,
)
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Occlusion(HeatMap, place="occlusion"):
    """Windows are cut off at the border. The defaults are Xplique's for SMDL's tables."""

    component_id: ClassVar[str] = "pipeline.methods.occlusion.Occlusion"

    patch: int = setting(10, at_least(1))  # pixels a side
    stride: int = setting(5, at_least(1))  # pixels between windows
    fill: PixelMasking = field(default_factory=Zero)  # a pixel masking
    read: TargetOutput = "probability"  # probability | logit
    forwards: int = setting(2048, at_least(1))  # at the most; 224 x 224 pixels take 1,937

    def __post_init__(self):
        super().__post_init__()
        if self.stride > self.patch:
            raise UsageError(
                f"occlusion.stride={self.stride}: with occlusion.patch={self.patch} it leaves "
                "pixels out"
            )
        if not isinstance(self.fill, PixelMasking):
            raise UsageError(
                f"occlusion.fill={self.fill!r}: give a masking of pixels, such as "
                "{_target_: pipeline.masking.zero.Zero}"
            )

    def most_forwards(self, n_players: int) -> int:
        """One a window, one for the whole image."""
        return self.forwards

    def explain(self, game: Game) -> MethodCoroutine:
        assert game.view is not None and game.regions_HW is not None
        image_CHW = game.view.image_CHW
        heat_HW = yield from self.heat(image_CHW, game.target)
        spent = self._taken(image_CHW)
        return use_for_all_objectives(
            rank_players_by_heatmap(heat_HW, game.regions_HW, spent), self.objectives
        )

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Windows of several images share batches. Raises UsageError for too large an input."""
        _, height, width = image_CHW.shape
        taken = self._taken(image_CHW)
        if taken > self.forwards:
            raise UsageError(
                f"occlusion.forwards={self.forwards}: {height}x{width} pixels take {taken}; give "
                "as many, or a larger occlusion.stride"
            )
        rows_SH, columns_TW = (
            self.build_window_masks(height).double(),
            self.build_window_masks(width).double(),
        )
        outputs_N = (yield from self._outputs(image_CHW, target, taken)).double()
        drop_ST = (outputs_N[0] - outputs_N[1:]).view(len(rows_SH), len(columns_TW))
        windows_HW = rows_SH.sum(0)[:, None] * columns_TW.sum(0)
        return (rows_SH.T @ drop_ST @ columns_TW / windows_HW).float()

    def build_window_masks(self, side: int) -> Tensor:
        """What windows cover along one side, bool (S, side)."""
        starts_S = torch.arange(0, max(1, side - self.patch + self.stride), self.stride)
        offset_SX = torch.arange(side) - starts_S[:, None]
        return (offset_SX >= 0) & (offset_SX < self.patch)

    def _taken(self, image_CHW: Tensor) -> int:
        """Forwards: place 0 is the whole image, window (s, t) of S x T is place 1 + s T + t."""
        _, height, width = image_CHW.shape
        return 1 + len(self.build_window_masks(height)) * len(self.build_window_masks(width))

    def _outputs(
        self, image_CHW: Tensor, target: int, count: int
    ) -> Generator[Request, Any, Tensor]:
        """The target's at every place."""
        outputs = []
        for first in range(0, count, ROWS_PER_REQUEST):
            places = np.arange(first, min(count, first + ROWS_PER_REQUEST))
            outputs.append(
                (yield Request(OcclusionProgram(self), ImageCopies(image_CHW, target, places)))
            )
        return torch.cat(outputs)


@dataclass(frozen=True)
class OcclusionProgram(TargetOutputProgram):
    """The target's output where windows are hidden."""

    method: Occlusion

    @property
    def read(self) -> TargetOutput:
        return self.method.read

    def build_images(self, model: Model, piece: ImageCopies) -> Tensor:
        _, height, width = piece.image_CHW.shape
        rows_SH, columns_TW = (
            self.method.build_window_masks(height),
            self.method.build_window_masks(width),
        )
        window_B = torch.from_numpy(piece.indices) - 1
        rows_BH = rows_SH[window_B // len(columns_TW)] & (window_B >= 0)[:, None]
        columns_BW = columns_TW[window_B % len(columns_TW)]
        rows_BH, columns_BW, fill_CHW, image_CHW = (
            to_device(tensor, model.device)
            for tensor in (
                *(rows_BH, columns_BW),
                *(self.method.fill.fill(model, piece.image_CHW), piece.image_CHW),
            )
        )
        hidden_B1HW = (rows_BH[:, :, None] & columns_BW[:, None])[:, None]
        return torch.where(hidden_B1HW, fill_CHW, image_CHW)
