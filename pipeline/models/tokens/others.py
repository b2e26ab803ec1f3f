"""Vision Transformers of torchvision, Hugging Face's transformers and open_clip as tokens.

The last two are known by name: no import of them. Such a network runs its own forward, and its
embedding gives the tokens.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from copy import copy
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import linear, scaled_dot_product_attention
from torchvision.models import VisionTransformer

from pipeline.models.layers import enter_all, override_attribute, replace_submodule
from pipeline.models.tokens.network import (
    AttentionHeads,
    Example,
    Keep,
    TokenNetwork,
    append_zero_token,
    record_fused_heads,
    record_unfused_attention,
    replace_forward,
)

IMPLEMENTATION = "_attn_implementation"
"""Of attention, in a configuration of transformers."""
LAST = {
    "ViTModel": "layernorm",
    "ViTMSNModel": "layernorm",
    "DeiTModel": "layernorm",
    "IJepaModel": "layernorm",
    "Dinov2Model": "layernorm",
    "Dinov2WithRegistersModel": "layernorm",
    "DINOv3ViTModel": "norm",
    "SiglipVisionModel": "post_layernorm",
    "CLIPVisionModel": "encoder.layers.{}",
}
"""Classes, and the layer whose output the head reads: the last norm, or the last block."""


class TorchvisionVit(TokenNetwork):
    """One class token, absolute positions."""

    prefix = 1
    last = "encoder.ln"

    def __init__(self, vit: Any):
        self.module, self.patch_hw = vit, (vit.patch_size, vit.patch_size)
        self.blocks = vit.encoder.layers

    def embed(self, x_BCHW: Tensor) -> Tensor:
        vit = self.module
        class_BLD = vit.class_token.expand(len(x_BCHW), -1, -1)
        return vit.encoder.pos_embedding + torch.cat([class_BLD, vit._process_input(x_BCHW)], 1)

    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        """The class token's output through the heads."""
        encoder = self.module.encoder
        return self.module.heads(encoder.ln(encoder.layers(x_BLD))[:, 0])

    def record_attention(self, keep: Keep) -> AbstractContextManager[None]:
        def mixed(q_BhLd: Tensor, k_BhLd: Tensor, v_BhLd: Tensor) -> Tensor:
            weight_BhLL = (q_BhLd @ k_BhLd.mT * q_BhLd.shape[-1] ** -0.5).softmax(-1)
            keep(weight_BhLL)
            return weight_BhLL @ v_BhLd

        return self._attending(mixed)

    def record_heads(self, keep: Callable[[AttentionHeads], None]) -> AbstractContextManager[None]:
        def mixed(q_BhLd: Tensor, k_BhLd: Tensor, v_BhLd: Tensor) -> Tensor:
            found_BhLd = scaled_dot_product_attention(q_BhLd, k_BhLd, v_BhLd)
            keep(AttentionHeads(q_BhLd, k_BhLd, v_BhLd, found_BhLd))
            return found_BhLd

        return self._attending(mixed)

    @contextmanager
    def _attending(self, mixed: Callable[..., Tensor]) -> Iterator[None]:
        """PyTorch's module shows nothing that has a gradient, so attention is computed anew."""

        def attend(module: Any, inputs: tuple[Tensor, ...], _: Any) -> tuple[Tensor, None]:
            qkv_BLD = linear(inputs[0], module.in_proj_weight, module.in_proj_bias)
            qkv = qkv_BLD.unflatten(2, (3, module.num_heads, -1)).permute(2, 0, 3, 1, 4)
            return module.out_proj(mixed(*qkv).transpose(1, 2).flatten(2)), None

        with enter_all(layer.self_attention.register_forward_hook(attend) for layer in self.blocks):
            yield


class HuggingFaceVit(TokenNetwork):
    """Positions are added to tokens, but for DINOv3's, which are turned into queries and keys."""

    def __init__(self, vit: Any, last: str, x_1CHW: Tensor):
        self.module, self.last = vit, last.format(vit.config.num_hidden_layers - 1)
        self.pool = "head" if hasattr(vit, "head") else ""  # SigLIP's, which its classifier ignores
        patch = vit.config.patch_size
        self.patch_hw = (patch, patch) if isinstance(patch, int) else tuple(patch)
        self._blank_1CHW = torch.zeros_like(x_1CHW)
        self.has_rotary_positions = hasattr(vit, "rotary_emb")
        rows, columns = self.grid(x_1CHW.shape[2], x_1CHW.shape[3])
        with torch.no_grad():
            self.prefix = self.embed(x_1CHW).shape[1] - rows * columns
            self._turns = vit.rotary_emb(x_1CHW) if self.has_rotary_positions else ()

    @property
    def blocks(self) -> Sequence[nn.Module]:
        return self._parts("hidden_states")

    def embed(self, x_BCHW: Tensor) -> Tensor:
        return self.module.embeddings(x_BCHW)

    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Any:
        """An object that holds the last tokens, as classifiers read it."""
        none = x_BLD.shape[1] == self.prefix
        # attention cannot be asked of no tokens at all: a zero stands for them, and nobody reads it
        x_BLD = x_BLD if x_BLD.shape[1] else append_zero_token(x_BLD)
        embeddings = replace_forward(self.module.embeddings, lambda *_, **__: x_BLD)
        vit = replace_submodule(self.module, "embeddings", embeddings)
        if self.has_rotary_positions:
            turns = tuple(turn_Ld[patch_BL][:, None] for turn_Ld in self._turns)
            vit.rotary_emb = replace_forward(vit.rotary_emb, lambda *_: turns)
        if none:
            last: Any = vit.get_submodule(self.last)

            def ended(x_BLD: Tensor, *given: Any, **named: Any) -> Tensor:
                return append_zero_token(last(x_BLD, *given, **named)[:, : self.prefix])

            vit = replace_submodule(vit, self.last, replace_forward(last, ended))
            if self.pool:
                pool: Any = self.module.head
                vit.head = replace_forward(pool, lambda x_BLD: pool(x_BLD[:, : self.prefix]))
        return vit(self._blank_1CHW.expand(len(x_BLD), -1, -1, -1))

    @contextmanager
    def record_attention(self, keep: Keep) -> Iterator[None]:
        layers = self._parts("attentions")
        hooks = (
            layer.register_forward_hook(lambda _, __, found: keep(found[1])) for layer in layers
        )
        # only this implementation forms the matrix
        with override_attribute(_configs(layers), IMPLEMENTATION, "eager"), enter_all(hooks):
            yield

    def record_heads(self, keep: Callable[[AttentionHeads], None]) -> AbstractContextManager[None]:
        return record_fused_heads(_configs(self._parts("attentions")), IMPLEMENTATION, keep, "sdpa")

    def _parts(self, kind: str) -> list[Any]:
        """Those whose outputs the library can record under this name."""
        wanted = self.module._can_record_outputs[kind]
        return [part for part in self.module.modules() if isinstance(part, wanted)]

    def record_pool_attention(self, keep: Keep) -> AbstractContextManager[Any]:
        attention: Any = self.module.head.attention
        return attention.register_forward_hook(lambda _, __, found: keep(found[1][:, 0].float()))


def _configs(layers: list[Any]) -> list[Any]:
    return [layer.config for layer in layers]


class OpenClipVit(TokenNetwork):
    """One class token, absolute positions; it runs its own forward."""

    prefix = 1
    last = "transformer"

    def __init__(self, vit: Any):
        self.module, self.patch_hw = vit, tuple(vit.patch_size)
        self.blocks = vit.transformer.resblocks
        self._layers = [getattr(block, "attn", None) for block in self.blocks]
        self.has_softmax_attention = all(
            getattr(layer, "logit_scale", 0) is None for layer in self._layers
        )

    def embed(self, x_BCHW: Tensor) -> Tensor:
        return self.module._embeds(x_BCHW)

    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Any:
        vit: Any = copy(self.module)
        vit._embeds = lambda _: x_BLD
        return vit(x_BLD)

    def record_attention(self, keep: Keep) -> AbstractContextManager[None]:
        return record_unfused_attention(self._layers, "use_sdpa", keep)

    def record_heads(self, keep: Callable[[AttentionHeads], None]) -> AbstractContextManager[None]:
        return record_fused_heads(self._layers, "use_sdpa", keep)


def adapt_network(module: nn.Module, example: Example) -> TokenNetwork | None:
    """The network, if it is one of these."""
    if isinstance(module, VisionTransformer):
        return TorchvisionVit(module)
    for kind in type(module).__mro__:
        if kind.__module__.startswith("transformers.models.") and kind.__name__ in LAST:
            return HuggingFaceVit(module, LAST[kind.__name__], example())
    kind = type(module)
    own = (kind.__module__, kind.__name__) == ("open_clip.transformer", "VisionTransformer")
    return OpenClipVit(module) if own and module.pool_type == "tok" else None
