"""TokenTM (Wu et al., CVPR 2024, arXiv:2403.14552): attention followed through all layers, with how
each layer changes the tokens' lengths and directions.

C = diag |e| of the embedded tokens; in each layer C <- (I + W') (I + (A W) * G) C, where A is mean
attention, G the mean of relu(d z_t / d A), W = diag(|e'| / |e| * softmax over tokens of cos(e, e'))
from the tokens e before attention to e' behind it, and W' the same of the perceptron. The heat of a
patch is its share in the class token's row. As LibraGrad's authors read the paper, which has no
code.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, ClassVar

import torch
from torch import Tensor, nn
from torch.nn.functional import cosine_similarity

from pipeline.errors import UsageError
from pipeline.methods import HeatMap, require_gradient
from pipeline.methods.attention_relevance import build_attention_collector
from pipeline.methods.image_copies import select_target_outputs
from pipeline.methods.rollout import relevance_to_heatmaps, require_plain_vit, run_with_attention
from pipeline.models import Model

AFTER = {"ResPostBlock": ("mlp",), "EvaBlockPostNorm": ("mlp",)}
BEFORE = ("norm2", "ln_2", "layernorm_after", "layer_norm2")
"""What reads the tokens between attention and perceptron: of blocks with norms after both, and of
all others."""


@dataclass(frozen=True, kw_only=True)
class TokenTM(HeatMap):
    """No settings. Needs a plain Vision Transformer and reads rows of the matrix, as rollout."""

    component_id: ClassVar[str] = "pipeline.methods.tokentm.TokenTM"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), constant on each patch, maximum 1. Raises UsageError for other models."""
        require_plain_vit(model, "tokentm")
        assert model.transformer is not None
        layers_BhLL: list[Tensor] = []
        with torch.enable_grad():
            x_BCHW = images_BCHW.detach().requires_grad_(True)
            with record_tokens(model.transformer.network.blocks) as tokens_BLD:
                logits_BK, pool_BL = run_with_attention(
                    model, x_BCHW, build_attention_collector(layers_BhLL)
                )
            select_target_outputs(
                model, require_gradient(logits_BK), targets, "logit"
            ).sum().backward()
        return relevance_to_heatmaps(model, compute_contributions(layers_BhLL, tokens_BLD), pool_BL)


@contextmanager
def record_tokens(blocks: Any) -> Iterator[list[Tensor]]:
    """The tokens (B, L, D) before each block's attention and before its perceptron, then those
    behind the last block."""
    tokens_BLD: list[Tensor] = []

    def keep(_: nn.Module, given: tuple[Tensor, ...]) -> None:
        tokens_BLD.append(given[0].detach().float())

    with ExitStack() as stack:
        for block in blocks:
            names = AFTER.get(type(block).__name__, BEFORE)
            second = next((getattr(block, name) for name in names if hasattr(block, name)), None)
            if second is None:
                raise UsageError(
                    f"tokentm: {type(block).__name__} is no block of attention and then a "
                    "perceptron that is known; use methods=[chefer]"
                )
            for part in (block, second):
                stack.enter_context(part.register_forward_pre_hook(keep))
        last = blocks[-1].register_forward_hook(lambda part, _, x_BLD: keep(part, (x_BLD,)))
        stack.enter_context(last)
        yield tokens_BLD


def compute_contributions(layers_BhLL: Sequence[Tensor], tokens_BLD: Sequence[Tensor]) -> Tensor:
    """C (B, L, L) of each layer's attention, which has its gradient, and the tokens between halves
    of layers, first layer first."""
    found_BLL = tokens_BLD[0].norm(dim=2).diag_embed()
    changes_BL = [compute_transformation_weights(*pair) for pair in pairwise(tokens_BLD)]
    for attention_BhLL, mixed_BL, alone_BL in zip(
        layers_BhLL, changes_BL[::2], changes_BL[1::2], strict=True
    ):
        assert attention_BhLL.grad is not None
        weight_BLL = attention_BhLL.detach().float().mean(1) * mixed_BL[:, None]
        favoured_BLL = weight_BLL * attention_BhLL.grad.float().relu().mean(1)
        found_BLL = (1 + alone_BL[:, :, None]) * (found_BLL + favoured_BLL @ found_BLL)
    return found_BLL


def compute_transformation_weights(before_BLD: Tensor, after_BLD: Tensor) -> Tensor:
    """W (B, L): by how much tokens grew, times how well they kept their direction among all."""
    grown_BL = after_BLD.norm(dim=2) / before_BLD.norm(dim=2).clamp_min(1e-8)
    return grown_BL * cosine_similarity(before_BLD, after_BLD, dim=2).softmax(1)
