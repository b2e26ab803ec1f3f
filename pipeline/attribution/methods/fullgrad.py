"""FullGrad (Srinivas & Fleuret, NeurIPS 2019)."""

from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor

from ...errors import UsageError
from ...models import Model
from ...models.gradients.bias_contributions import record_bias_contributions
from ...models.gradients.function_overrides import check_functions_can_be_overridden
from .feature_layer import require_unmoved_image, upsample_maps
from .gradients import require_gradient
from .heatmaps import HeatMap
from .image_copies import select_target_outputs
from .rule_identity import describe_rules


@dataclass(frozen=True, kw_only=True)
class FullGrad(HeatMap):
    """Adds up the contributions of the image and of all biases to the target's logit.

    FullGrad (Srinivas & Fleuret, NeurIPS 2019) computes

        s(|x * d z_t / d x|) + sum over layers of s(|b * d z_t / d b|),

    where b is a layer's bias. As in the authors' code, s scales each term of an image to the range
    0 to 1. Each term is then summed over its channels and upsampled to the input's resolution.

    The method has no settings. It needs a network whose layers output feature maps (B, D, h, w).
    """

    component_id: ClassVar[str] = "pipeline.methods.fullgrad.FullGrad"
    explains = "logit"

    def of_model(self, /, model: Model) -> dict[str, Any]:
        """Describe the rules that this model needs, for the fingerprint."""
        return {**super().of_model(model), **describe_rules(model, "lrp")}

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Accumulate the contributions of all layers during one backward pass."""
        check_functions_can_be_overridden(model.module)
        require_unmoved_image(model)
        heat_BHW = torch.zeros(len(targets), *model.input_hw, device=images_BCHW.device)

        def add_contribution(contribution_BDhw: Tensor) -> None:
            """Add the contribution of one layer, or of the image, to the heatmaps.

            A contribution without spatial positions, such as the classifier's (B, K), is skipped.
            """
            nonlocal heat_BHW
            if contribution_BDhw.ndim == 3:
                raise UsageError(
                    "fullgrad: The method reads the feature maps of a convolutional network, but "
                    f"{model.name} computes tokens. Choose libra_fullgrad_plus or chefer."
                )
            if contribution_BDhw.ndim == 4:
                map_Bhw = normalise_magnitudes(contribution_BDhw).sum(1)
                heat_BHW = heat_BHW + upsample_maps(model, map_Bhw)

        with record_bias_contributions(add_contribution):
            x_BCHW = images_BCHW.detach().requires_grad_(True)
            logits_BK = require_gradient(model.module(x_BCHW))
        select_target_outputs(model, logits_BK, targets, "logit").sum().backward()
        assert x_BCHW.grad is not None
        add_contribution(x_BCHW.detach() * x_BCHW.grad)
        return heat_BHW


def normalise_magnitudes(contribution_BDhw: Tensor) -> Tensor:
    """Return the detached absolute values, scaled to the range 0 to 1 within each image."""
    magnitude_BDhw = contribution_BDhw.detach().abs().float()
    magnitude_BDhw = magnitude_BDhw - magnitude_BDhw.amin((1, 2, 3), keepdim=True)
    return magnitude_BDhw / magnitude_BDhw.amax((1, 2, 3), keepdim=True).clamp_min(1e-30)
