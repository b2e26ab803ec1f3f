"""FullGrad (Srinivas & Fleuret, NeurIPS 2019): all that adds up to the logit, the image's part and
those of all biases.

heat = s(|x d z_t / d x|) + sum over layers of s(|b d z_t / d b|), channels added up, each part
enlarged; s scales a part of an image to 0..1, as the authors do.
"""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from pipeline.errors import UsageError
from pipeline.methods import HeatMap, require_gradient
from pipeline.methods.gradcam import upsample_maps
from pipeline.methods.image_copies import select_target_outputs
from pipeline.models import Model
from pipeline.models.relevance import record_bias_contributions


@dataclass(frozen=True, kw_only=True)
class FullGrad(HeatMap):
    """No settings. Needs a network whose layers give maps (B, D, h, w)."""

    component_id: ClassVar[str] = "pipeline.methods.fullgrad.FullGrad"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W). Raises UsageError for a network of tokens."""
        heat_BHW = torch.zeros(len(targets), *model.input_hw, device=images_BCHW.device)

        def add(part_BDhw: Tensor) -> None:
            nonlocal heat_BHW
            if part_BDhw.ndim == 3:
                raise UsageError(
                    f"fullgrad reads maps of convolutional networks, and {model.name} computes "
                    "tokens; choose libragrad or chefer"
                )
            if part_BDhw.ndim == 4:  # the classifier's say nothing of places
                heat_BHW = heat_BHW + upsample_maps(model, normalise_magnitudes(part_BDhw).sum(1))

        with record_bias_contributions(add):
            x_BCHW = images_BCHW.detach().requires_grad_(True)
            logits_BK = require_gradient(model.module(x_BCHW))
        select_target_outputs(model, logits_BK, targets, "logit").sum().backward()
        assert x_BCHW.grad is not None
        add(x_BCHW.detach() * x_BCHW.grad)
        return heat_BHW


def normalise_magnitudes(part_BDhw: Tensor) -> Tensor:
    """Magnitudes, those of each image from 0 to 1."""
    part_BDhw = part_BDhw.detach().abs().float()
    part_BDhw = part_BDhw - part_BDhw.amin((1, 2, 3), keepdim=True)
    return part_BDhw / part_BDhw.amax((1, 2, 3), keepdim=True).clamp_min(1e-30)
