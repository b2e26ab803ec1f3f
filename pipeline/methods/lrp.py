"""Layer-wise relevance propagation (Bach et al., PLOS ONE 2015) with the composite of rules that
suits convolutional networks: gamma for convolutions, epsilon for linear layers.

The logit is handed back layer by layer; see `pipeline.models.relevance`.
"""

from dataclasses import dataclass
from typing import ClassVar

from torch import Tensor

from pipeline.components.limits import above, at_least, setting
from pipeline.methods import HeatMap, compute_input_gradients
from pipeline.models import Model
from pipeline.models.relevance import propagate_relevance


@dataclass(frozen=True, kw_only=True)
class Lrp(HeatMap, place="lrp"):
    component_id: ClassVar[str] = "pipeline.methods.lrp.Lrp"

    # how much more contributions count that have the sign of their sum
    gamma: float = setting(0.25, at_least(0))
    epsilon: float = setting(1e-6, above(0))  # keeps sums away from 0

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W); without biases a map's sum is the logit."""
        with propagate_relevance(self.gamma, self.epsilon):
            by_activation_BCHW = compute_input_gradients(model, images_BCHW, targets, "logit")
        return (images_BCHW * by_activation_BCHW).sum(1)
