"""Attention relevance (Chefer et al., ICCV 2021), for self-attention: attention that its gradient
favours, followed through all layers.

R = I; layer by layer R <- R + A' R, A' = mean over heads of relu(A * d z_t / d A) (equations 5, 6).
The heat of a patch is its share in the class token's row.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from pipeline.errors import UsageError
from pipeline.methods import HeatMap
from pipeline.methods.image_copies import select_target_outputs
from pipeline.methods.rollout import relevance_to_heatmaps, require_plain_vit, run_with_attention
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class AttentionRelevance(HeatMap):
    """No settings. Needs a plain Vision Transformer and reads rows of the matrix, as rollout."""

    component_id: ClassVar[str] = "pipeline.methods.attention_relevance.AttentionRelevance"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), constant on each patch, maximum 1. Raises UsageError for other models."""
        require_plain_vit(model, "chefer")
        layers: list[Tensor] = []
        with torch.enable_grad():
            # weights are frozen, so the graph starts at the input
            logits_BK, pool_BL = run_with_attention(
                model, images_BCHW.detach().requires_grad_(True), build_attention_collector(layers)
            )
            select_target_outputs(model, logits_BK, targets, "logit").sum().backward()
        return relevance_to_heatmaps(model, propagate_relevance(layers), pool_BL)


def build_attention_collector(layers_BhLL: list[Tensor]) -> Callable[[Tensor], None]:
    """What appends each layer's attention, which will have its gradient."""

    def keep(attention_BhLL: Tensor) -> None:
        if not attention_BhLL.requires_grad:
            raise UsageError(
                "this method reads the gradients of attention, which libragrad holds fixed: use it "
                "by itself, or libragrad with a method of the image's gradients"
            )
        attention_BhLL.retain_grad()
        layers_BhLL.append(attention_BhLL)

    return keep


def propagate_relevance(layers_BhLL: list[Tensor]) -> Tensor:
    """R (B, L, L) of each layer's attention, which has its gradient, first layer first."""
    size = layers_BhLL[0].shape[-1]
    relevance_BLL = torch.eye(size, device=layers_BhLL[0].device)
    for attention_BhLL in layers_BhLL:
        assert attention_BhLL.grad is not None
        favoured_BhLL = attention_BhLL.detach().float() * attention_BhLL.grad.float()
        relevance_BLL = relevance_BLL + favoured_BhLL.relu().mean(1) @ relevance_BLL
    return relevance_BLL
