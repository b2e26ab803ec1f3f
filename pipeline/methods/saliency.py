"""Saliency (Simonyan et al., 2014): the gradient of the target's output at each pixel.

max over channels of |d y_t / d x|, y the logit or the probability.
"""

from dataclasses import dataclass
from typing import ClassVar

from torch import Tensor

from pipeline.methods import HeatMap, compute_input_gradients
from pipeline.methods.image_copies import TargetOutput
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Saliency(HeatMap, place="saliency"):
    """`read`: `logit` or `probability`."""

    component_id: ClassVar[str] = "pipeline.methods.saliency.Saliency"

    read: TargetOutput = "logit"  # logit | probability

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        return compute_input_gradients(model, images_BCHW, targets, self.read).abs().amax(1)
