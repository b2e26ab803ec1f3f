"""Attention rollout (Abnar & Zuidema, ACL 2020): attention followed through all layers.

R = A~_L ... A~_1, where A~_l is A_l, averaged over heads, plus I, rows divided by their sums; the
heat of a patch is its share in the class token's row. Every target class gets the same map.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pipeline.errors import UsageError
from pipeline.methods import HeatMap
from pipeline.models import Model
from pipeline.models.questions import get_network_class_name


@dataclass(frozen=True, kw_only=True)
class Rollout(HeatMap):
    """No settings. Needs a plain Vision Transformer, as masking=token_drop does.

    Where the head does not read the class token, the mean row of the tokens that it pools counts,
    or the rows as they are weighed by an attention pool.
    """

    component_id: ClassVar[str] = "pipeline.methods.rollout.Rollout"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), constant on each patch, maximum 1. Raises UsageError for other models."""
        require_plain_vit(model, "rollout")
        layers_BLL: list[Tensor] = []

        def keep(attention_BhLL: Tensor) -> None:
            layers_BLL.append(attention_BhLL.float().mean(1))

        with torch.inference_mode():
            _, pool_BL = run_with_attention(model, images_BCHW, keep)
            return relevance_to_heatmaps(model, compute_rollout(layers_BLL), pool_BL)


def compute_rollout(layers_BLL: Sequence[Tensor]) -> Tensor:
    """Rollout matrix (B, L, L) of head-averaged attention by layer, first layer first.

    Row i holds how much of each input token reaches token i; rows sum to one.
    """
    identity_LL = torch.eye(layers_BLL[0].shape[-1], device=layers_BLL[0].device)
    rollout_BLL = identity_LL
    for attention_BLL in layers_BLL:
        mixed_BLL = attention_BLL + identity_LL
        rollout_BLL = mixed_BLL / mixed_BLL.sum(-1, keepdim=True) @ rollout_BLL
    return rollout_BLL


def relevance_to_heatmaps(
    model: Model, relevance_BLL: Tensor, pool_BL: Tensor | None = None
) -> Tensor:
    """Maps (B, H, W), constant on each patch, maximum 1, of how much each patch counts for what the
    head reads: a row of the matrix, the mean row of the tokens that are pooled, or the sum of rows
    as `pool_BL` weighs the last tokens."""
    transformer = model.transformer
    assert transformer is not None
    if pool_BL is None:
        read = [relevance_BLL[:, rows].mean(1) for rows in transformer.head_token_slices]
        row_BL = torch.stack(read).mean(0)
    else:
        row_BL = (pool_BL[:, None] @ relevance_BLL[:, -pool_BL.shape[1] :])[:, 0]
    return tokens_to_heatmaps(model, row_BL)


def tokens_to_heatmaps(model: Model, heat_BL: Tensor) -> Tensor:
    """Maps (B, H, W) of the heat of all tokens, which is not negative: constant on each patch,
    maximum 1."""
    transformer = model.transformer
    assert transformer is not None
    heat_BL = heat_BL[:, transformer.n_prefix_tokens :]
    heat_BL = heat_BL / heat_BL.amax(1, keepdim=True).clamp_min(1e-30)
    # nearest: a bilinear map would blend neighbours into a patch's mean
    maps_B1hw = heat_BL.unflatten(1, transformer.grid_hw)[:, None]
    return interpolate(maps_B1hw, model.input_hw)[:, 0]


def run_with_attention(
    model: Model, images_BCHW: Tensor, keep: Callable[[Tensor], None]
) -> tuple[Tensor, Tensor | None]:
    """Logits (B, K), and how an attention pool weighs the last tokens (B, L), if there is one;
    `keep` is given each layer's attention (B, heads, L, L), in order."""
    assert model.transformer is not None
    network, pools_BL = model.transformer.network, []
    with ExitStack() as stack:
        stack.enter_context(network.record_attention(keep))
        if model.transformer.uses_attention_pool:
            stack.enter_context(network.record_pool_attention(pools_BL.append))
        logits_BK = model.module(images_BCHW)
    return logits_BK, pools_BL[0].detach() if pools_BL else None


def require_plain_vit(model: Model, method: str) -> Any:
    """The network. Raises UsageError, which names the method, for what is no plain ViT."""
    transformer = model.transformer
    attends = transformer is not None and transformer.network.has_softmax_attention
    # a wrapper may do more than run the network, which is then not all that there is to follow
    if not (transformer and attends and (transformer.is_whole_body or transformer.can_drop_tokens)):
        raise UsageError(
            f"{method}: {get_network_class_name(model.module)} is no plain Vision Transformer that is known, with "
            "attention over all tokens, so there is none to follow; use methods=[gradcam]"
        )
    if not (transformer.head_token_slices or transformer.uses_attention_pool):
        raise UsageError(
            f"{method}: the head of this {get_network_class_name(model.module)} weighs tokens otherwise than by a "
            "mean or an attention pool that is known, which is not followed; use methods=[gradcam]"
        )
    return transformer.network.module
