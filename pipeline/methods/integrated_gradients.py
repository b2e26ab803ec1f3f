"""Integrated gradients (Sundararajan et al., ICML 2017): gradients on the way from a baseline.

(x - x0) * mean over a of d y_t / d x at x0 + a (x - x0), a at the midpoints of `forwards` steps.
Pixels add their channels up, so that all of them together are y_t(x) - y_t(x0), but for the steps.
"""

from dataclasses import dataclass, field
from typing import ClassVar

import torch
from torch import Tensor

from pipeline.components.limits import at_least, setting
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.masking import PixelMasking
from pipeline.masking.zero import Zero
from pipeline.methods import HeatmapCoroutine, MultiPointGradientMethod, move_image_to_device
from pipeline.methods.image_copies import ImageCopies, TargetOutput
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class IntegratedGradients(MultiPointGradientMethod, place="integrated_gradients"):
    component_id: ClassVar[str] = "pipeline.methods.integrated_gradients.IntegratedGradients"

    forwards: int = setting(80, at_least(1))  # steps from the baseline, each with a backward
    # a pixel masking, which hides the whole image
    baseline: PixelMasking = field(default_factory=Zero)
    read: TargetOutput = "logit"  # logit | probability

    def __post_init__(self):
        super().__post_init__()
        if not isinstance(self.baseline, PixelMasking):
            raise UsageError(
                f"integrated_gradients.baseline={self.baseline!r}: give a masking of pixels, such "
                "as {_target_: pipeline.masking.black.Black}"
            )

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        return (yield from self.mean(image_CHW, target))

    def points(self, model: Model, rows: ImageCopies) -> Tensor:
        """Midpoints of steps (B, C, H, W)."""
        share_B = (torch.from_numpy(rows.indices).float() + 0.5) / self.forwards
        difference_CHW = self._difference(model, rows)
        share_B111 = to_device(share_B, model.device).view(-1, 1, 1, 1)
        return move_image_to_device(model, rows) - (1 - share_B111) * difference_CHW

    def summed(self, model: Model, rows: ImageCopies, gradients_BCHW: Tensor) -> Tensor:
        return (self._difference(model, rows) * gradients_BCHW.sum(0)).sum(0)

    def _difference(self, model: Model, rows: ImageCopies) -> Tensor:
        """Image less baseline (C, H, W)."""
        fill_CHW = self.baseline.fill(model, rows.image_CHW)
        return move_image_to_device(model, rows) - to_device(fill_CHW, model.device)
