"""LeGrad (Bousselham et al., ICCV 2025, arXiv:2404.03214): the patches of which more attention, in
any layer, would speak for the class.

heat = sum over layers l of the mean over heads and queries of relu(d s_l / d A_l), where s_l is the
logit that the head gives the mean of all tokens behind layer l.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from pipeline.methods import HeatMap, require_gradient
from pipeline.methods.attention_relevance import build_attention_collector
from pipeline.methods.image_copies import select_target_outputs
from pipeline.methods.rollout import require_plain_vit, tokens_to_heatmaps
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class LeGrad(HeatMap):
    """No settings. Needs a plain Vision Transformer, as rollout."""

    component_id: ClassVar[str] = "pipeline.methods.legrad.LeGrad"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), constant on each patch, maximum 1. Raises UsageError for other models."""
        require_plain_vit(model, "legrad")
        assert model.transformer is not None
        network, layers_BhLL = model.transformer.network, []
        blocks = network.blocks
        with torch.enable_grad():
            with (
                network.record_attention(build_attention_collector(layers_BhLL)),
                classify_after_each_block(blocks, len(targets)),
            ):
                # as many rows go in as come out, which wrappers of networks rely on
                logits_NK = require_gradient(model.module(images_BCHW.repeat(len(blocks), 1, 1, 1)))
            select_target_outputs(model, logits_NK, targets * len(blocks), "logit").sum().backward()
        slopes_BhLL = [layer.grad.float() for layer in layers_BhLL if layer.grad is not None]
        heat_BL = torch.stack([slope.relu().mean((1, 2)) for slope in slopes_BhLL]).sum(0)
        return tokens_to_heatmaps(model, heat_BL)


@contextmanager
def classify_after_each_block(blocks: Sequence[nn.Module], images: int) -> Iterator[None]:
    """Blocks see the first rows only, one for each of the images, and gradients end where a block
    begins. What comes after them reads tokens (blocks * images, L, D): each is the mean of those
    behind a block."""
    means_B1D: list[Tensor] = []

    def begin(_: nn.Module, given: tuple[Any, ...]) -> tuple[Any, ...]:
        return (restart_graph(given[0][:images]), *given[1:])

    def end(_: nn.Module, __: Any, x_BLD: Tensor) -> Tensor | None:
        means_B1D.append(x_BLD.mean(1, keepdim=True))
        if len(means_B1D) < len(blocks):
            return None
        return torch.cat(means_B1D).expand(-1, x_BLD.shape[1], -1)

    with ExitStack() as stack:
        for block in blocks:
            stack.enter_context(block.register_forward_pre_hook(begin))
            stack.enter_context(block.register_forward_hook(end))
        yield


def restart_graph(x_BLD: Tensor) -> Tensor:
    """The same tokens, where a graph begins."""
    return x_BLD.detach().requires_grad_(True)
