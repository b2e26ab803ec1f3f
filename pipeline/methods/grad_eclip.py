"""Grad-ECLIP (Zhao et al., ICML 2024, arXiv:2502.18816): what the class token takes from each patch
in the last layer, as far as it speaks for the class.

heat_j = relu(w_j * sum over channels of v_j * d z_t / d o), where o is what attention gives the
class token, v_j the value of a patch, and w_j the cosine of the token's query and the patch's key,
brought to 0 to 1 over the patches of an image. So the paper; its authors' code takes queries and
keys behind the output projection, and computes the last layer with one head.
"""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor
from torch.nn.functional import normalize

from pipeline.errors import UsageError
from pipeline.methods import HeatMap, require_gradient
from pipeline.methods.image_copies import select_target_outputs
from pipeline.methods.legrad import restart_graph
from pipeline.methods.rollout import require_plain_vit, tokens_to_heatmaps
from pipeline.models import Model
from pipeline.models.questions import get_network_class_name
from pipeline.models.tokens.network import AttentionHeads


@dataclass(frozen=True, kw_only=True)
class GradEclip(HeatMap):
    """No settings. Needs a plain Vision Transformer whose head reads class tokens alone."""

    component_id: ClassVar[str] = "pipeline.methods.grad_eclip.GradEclip"

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), constant on each patch, maximum 1. Raises UsageError for other models."""
        require_plain_vit(model, "grad_eclip")
        transformer = model.transformer
        assert transformer is not None
        prefix, network, layers = transformer.n_prefix_tokens, transformer.network, []
        ends = [one.stop for one in transformer.head_token_slices]
        if not ends or any(end is None or end > prefix for end in ends):
            raise UsageError(
                f"grad_eclip: the head of this {get_network_class_name(model.module)} reads patches and not the "
                "class token alone; use methods=[legrad]"
            )

        def keep(heads: AttentionHeads) -> None:
            if heads.output.requires_grad:  # the last layer's
                heads.output.retain_grad()
                layers.append(heads)

        with torch.enable_grad(), network.record_heads(keep):
            hook = network.blocks[-1].register_forward_pre_hook(
                lambda _, given: (restart_graph(given[0]), *given[1:])
            )
            with hook:
                logits_BK = require_gradient(model.module(images_BCHW))
            select_target_outputs(model, logits_BK, targets, "logit").sum().backward()
        return tokens_to_heatmaps(model, compute_token_importance(layers[-1], prefix))


def compute_token_importance(heads: AttentionHeads, prefix: int) -> Tensor:
    """Heat (B, L) of all tokens for the first ones, of which the head reads some."""
    assert heads.output.grad is not None
    query_BLD, key_BLD, value_BLD, slope_BLD = (
        one.detach().float().transpose(1, 2).flatten(2)
        for one in (heads.queries, heads.keys, heads.values, heads.output.grad)
    )
    near_BPL = normalize(query_BLD[:, :prefix], dim=2) @ normalize(key_BLD, dim=2).mT
    least_BP1, most_BP1 = near_BPL[:, :, prefix:].aminmax(dim=2, keepdim=True)
    weight_BPL = (near_BPL - least_BP1) / (most_BP1 - least_BP1).clamp_min(1e-30)
    return (weight_BPL * (slope_BLD[:, :prefix] @ value_BLD.mT)).sum(1).relu()
