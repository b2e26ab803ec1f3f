"""timm's `VisionTransformer` and `Eva` (EVA-02, DINOv3, Perception Encoder) as tokens."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

import torch
from timm.layers import AttentionPoolLatent, AttentionRope, apply_keep_indices_nlc
from timm.layers.attention import Attention
from timm.models.eva import Eva, EvaAttention
from timm.models.vision_transformer import Block, VisionTransformer
from torch import Tensor, nn
from torch.nn.functional import linear, scaled_dot_product_attention

from pipeline.models.tokens.network import (
    AttentionHeads,
    Example,
    Keep,
    TokenNetwork,
    append_zero_token,
    record_fused_heads,
    record_unfused_attention,
)


class TimmNetwork(TokenNetwork):
    """What both share."""

    last = "norm"

    def __init__(self, vit: Any):
        self.module, self.blocks, self.prefix = vit, vit.blocks, vit.num_prefix_tokens
        self.patch_hw = vit.patch_embed.patch_size
        if isinstance(vit.attn_pool, AttentionPoolLatent):
            self.pool = "attn_pool"
        kinds = (Attention, AttentionRope, EvaAttention)
        self.has_softmax_attention = all(
            isinstance(getattr(one, "attn", None), kinds) for one in vit.blocks
        )

    def record_attention(self, keep: Keep) -> AbstractContextManager[None]:
        return record_block_attention(self.module, keep)

    def record_heads(self, keep: Callable[[AttentionHeads], None]) -> AbstractContextManager[None]:
        return record_fused_heads([block.attn for block in self.blocks], "fused_attn", keep)

    def record_pool_attention(self, keep: Keep) -> AbstractContextManager[Any]:
        return self.module.attn_pool.register_forward_pre_hook(
            lambda pool, inputs: keep(compute_pool_attention(pool, inputs[0]))
        )

    def grid(self, height: int, width: int) -> tuple[int, int]:
        return tuple(self.module.patch_embed.dynamic_feat_size((height, width)))


class TimmVit(TimmNetwork):
    """ViT, DeiT, AugReg, DINO, CLIP, SigLIP: positions are added to tokens."""

    def __init__(self, vit: Any):
        super().__init__(vit)
        self._reads_prefix = vit.global_pool == "token" and vit.attn_pool is None
        self._plain_end = self._reads_prefix and is_plain_block(vit.blocks[-1])
        self.can_freeze_tokens = self._reads_prefix and all(
            is_plain_block(block) for block in vit.blocks
        )
        if vit.global_pool and vit.attn_pool is None:
            first = 0 if self._reads_prefix or vit.pool_include_prefix else self.prefix
            self.reads = [slice(first, 1 if self._reads_prefix else None)]

    def embed(self, x_BCHW: Tensor) -> Tensor:
        vit = self.module
        return vit.norm_pre(vit._pos_embed(vit.patch_embed(x_BCHW)))

    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        """A classifier that reads prefix tokens only needs no others from its last block."""
        vit: Any = self.module
        if x_BLD.shape[1] == self.prefix and vit.global_pool != "token":
            if vit.attn_pool is None:
                # an average over no patches: nothing is seen, so the pooled feature is zero
                return vit.head(vit.fc_norm(x_BLD.new_zeros(len(x_BLD), x_BLD.shape[2])))
            if not isinstance(vit.attn_pool, AttentionPoolLatent):
                raise ValueError("the model has nothing to pool where every patch is dropped")
        x_BLD = vit.blocks[:-1](x_BLD)
        last = vit.blocks[-1]
        x_BLD = (
            run_block_on_first_tokens(last, x_BLD, self.prefix) if self._plain_end else last(x_BLD)
        )
        return vit.forward_head(vit.norm(x_BLD))


class TimmEva(TimmNetwork):
    """Positions are turned into patches' queries and keys in every block, added to tokens, or both;
    the turns of mixed ones (`rope_mixed`) differ by block and head."""

    def __init__(self, vit: Any, x_1CHW: Tensor):
        super().__init__(vit)
        with torch.no_grad():
            _, self._turns = vit._pos_embed(vit.patch_embed(x_1CHW))
        self.has_rotary_positions = self._turns is not None

    def embed(self, x_BCHW: Tensor) -> Tensor:
        vit = self.module
        return vit.norm_pre(vit._pos_embed(vit.patch_embed(x_BCHW))[0])

    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        vit, turns = self.module, None
        if self.has_rotary_positions:
            assert patch_BL is not None
            turns = apply_keep_indices_nlc(x_BLD, self._turns, patch_BL)
            turns = turns.transpose(0, 1) if vit.rope_mixed else turns[:, None]
        if x_BLD.shape[1]:
            for i, block in enumerate(vit.blocks):
                x_BLD = block(
                    x_BLD, rope=turns[i] if turns is not None and vit.rope_mixed else turns
                )
        x_BLD = vit.norm(x_BLD)
        if x_BLD.shape[1] == self.prefix and not self.pool:
            x_BLD = append_zero_token(x_BLD)
        return vit.forward_head(x_BLD)


def adapt_network(module: nn.Module, example: Example) -> TimmNetwork | None:
    """The network, if it is one of these with a forward of its class."""
    own: Any = getattr(type(module), "forward_features", None)
    if isinstance(module, VisionTransformer) and own is VisionTransformer.forward_features:
        return TimmVit(module)
    return TimmEva(module, example()) if own is Eva.forward_features else None


def is_plain_block(block: Any) -> bool:
    """Whether a block is timm's own, with its own attention and no gate."""
    plain = type(block) is Block and type(block.attn) is Attention
    return plain and getattr(block.attn, "gate", None) is None


def run_block_on_first_tokens(block: Any, x_BLD: Tensor, count: int) -> Tensor:
    """What a block in eval mode makes of its first `count` tokens, which attend to all of them."""
    attn = block.attn
    D = attn.qkv.weight.shape[0] // 3
    bias_Q, bias_KV = (None, None) if attn.qkv.bias is None else attn.qkv.bias.split([D, 2 * D])

    def heads(y_BLD: Tensor) -> Tensor:
        return y_BLD.unflatten(2, (attn.num_heads, -1)).transpose(1, 2)

    y_BLD, x_BLD = block.norm1(x_BLD), x_BLD[:, :count]
    q_BLD = linear(y_BLD[:, :count], attn.qkv.weight[:D], bias_Q)
    k_BLD, v_BLD = linear(y_BLD, attn.qkv.weight[D:], bias_KV).chunk(2, 2)
    seen_BHLd = scaled_dot_product_attention(
        attn.q_norm(heads(q_BLD)), attn.k_norm(heads(k_BLD)), heads(v_BLD)
    )
    seen_BLD = seen_BHLd.transpose(1, 2).flatten(2)
    x_BLD = x_BLD + block.ls1(attn.proj(attn.norm(seen_BLD)))
    return x_BLD + block.ls2(block.mlp(block.norm2(x_BLD)))


def record_block_attention(vit: Any, keep: Keep) -> AbstractContextManager[None]:
    """While the model runs, `keep` is given each layer's attention (B, heads, L, L), in order."""
    return record_unfused_attention([block.attn for block in vit.blocks], "fused_attn", keep)


def compute_pool_attention(pool: Any, x_BLD: Tensor) -> Tensor:
    """How a pool weighs its tokens (B, L), averaged over heads, and over queries where it averages
    their answers."""
    x_BLD = x_BLD if pool.pos_embed is None else x_BLD + pool.pos_embed
    q_1hQd = pool.q(pool.latent).unflatten(2, (pool.num_heads, -1)).transpose(1, 2)
    k_BLD, _ = pool.kv(x_BLD).chunk(2, 2)
    k_BhLd = k_BLD.unflatten(2, (pool.num_heads, -1)).transpose(1, 2)
    weight_BhQL = (pool.q_norm(q_1hQd) * pool.scale @ pool.k_norm(k_BhLd).mT).softmax(-1)
    weight_BQL = weight_BhQL.float().mean(1)
    return weight_BQL.mean(1) if pool.pool == "avg" else weight_BQL[:, 0]
