"""Input x gradient (Shrikumar et al., 2016, arXiv:1605.01713): a first-order share of the output.

Sum over channels of x d y_t / d x, y the logit or the probability, x after normalisation.
"""

from dataclasses import dataclass
from typing import ClassVar

from torch import Tensor

from pipeline.methods import HeatMap, compute_input_gradients
from pipeline.methods.image_copies import TargetOutput
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class InputXGradient(HeatMap, place="input_x_gradient"):
    """`read`: `logit` or `probability`."""

    component_id: ClassVar[str] = "pipeline.methods.input_x_gradient.InputXGradient"

    read: TargetOutput = "logit"  # logit | probability

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        gradients_BCHW = compute_input_gradients(model, images_BCHW, targets, self.read)
        return (images_BCHW * gradients_BCHW).sum(1)
