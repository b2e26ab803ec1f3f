"""Token adapters for timm's `VisionTransformer` and `Eva` (EVA-02, DINOv3, Perception Encoder)."""

import threading
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from typing import Any

import torch
from timm.layers import AttentionPoolLatent, AttentionRope, DropPath, apply_keep_indices_nlc
from timm.layers.attention import Attention
from timm.models.eva import Eva, EvaAttention
from timm.models.vision_transformer import Block, VisionTransformer
from torch import Tensor, nn
from torch.nn.functional import linear, scaled_dot_product_attention

from ..customisation import is_customised, is_stock_layer
from .network import (
    AttentionCallback,
    ExampleGetter,
    HeadsCallback,
    TokenNetwork,
    append_zero_token,
    edit_output,
    record_fused_heads,
    record_unfused_attention,
)
from .packing import finish_block

SOFTMAX_ATTENTION_CLASSES = (Attention, AttentionRope, EvaAttention)


class TimmNetwork(TokenNetwork):
    """The parts that the adapters for `VisionTransformer` and `Eva` share."""

    entry_path = "norm_pre"
    last_layer_path = "norm"

    def __init__(self, vit: Any, x_1CHW: Tensor):
        self._example_1CHW = x_1CHW
        # The direct path calls the layers between these modules, but not these modules.
        skipped = [vit, vit.blocks, *([] if vit.patch_drop is None else [vit.patch_drop])]
        self._needs_own_forward = not all(map(is_stock_layer, skipped))
        self.module = vit
        self.blocks = vit.blocks
        self.n_prefix_tokens = vit.num_prefix_tokens
        self.patch_hw = vit.patch_embed.patch_size
        if isinstance(vit.attn_pool, AttentionPoolLatent):
            self.pool_path = "attn_pool"
        self.has_softmax_attention = all(
            isinstance(getattr(block, "attn", None), SOFTMAX_ATTENTION_CLASSES)
            for block in vit.blocks
        )

    def record_attention(self, callback: AttentionCallback) -> AbstractContextManager[None]:
        """Return a context in which `callback` receives each block's attention weights."""
        layers = [block.attn for block in self.blocks]
        return record_unfused_attention(layers, "fused_attn", callback)

    def record_heads(self, callback: HeadsCallback) -> AbstractContextManager[None]:
        """Return a context in which `callback` receives each block's `AttentionHeads`."""
        return record_fused_heads([block.attn for block in self.blocks], "fused_attn", callback)

    def record_pool_attention(self, callback: AttentionCallback) -> AbstractContextManager[Any]:
        """Pass the attention pool's weights (B, L) to `callback`, until the context exits."""
        return self.module.attn_pool.register_forward_pre_hook(
            lambda pool, inputs: callback(compute_pool_attention(pool, inputs[0]))
        )

    def compute_grid_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the number of rows and columns of patches, including any padding of the image."""
        return tuple(self.module.patch_embed.dynamic_feat_size((height, width)))


class TimmVit(TimmNetwork):
    """Adapts ViT, DeiT, AugReg, DINO, CLIP and SigLIP, which add positions to their tokens.

    Attributes:
        can_freeze_tokens: Whether the head reads only prefix tokens and all blocks are plain, as
            `pixel_quorum.attribution.searches.probes.frozen_tokens` requires.
        can_pack_rows: Whether, in addition, all layers but attention are known to treat each token
            alone, so that they can be given any tokens in any shape.
    """

    def __init__(self, vit: Any, x_1CHW: Tensor):
        super().__init__(vit, x_1CHW)
        reads_prefix_only = vit.global_pool == "token" and vit.attn_pool is None
        can_skip = reads_prefix_only and not self._needs_own_forward and is_stock_layer(vit.norm)
        are_stock = [all(map(is_stock_layer, block.modules())) for block in vit.blocks]
        self.can_shorten_last_block = can_skip and is_plain_block(vit.blocks[-1]) and are_stock[-1]
        self.can_freeze_tokens = can_skip and all(map(is_plain_block, vit.blocks))
        self.can_pack_rows = self.can_freeze_tokens and all(are_stock)
        if reads_prefix_only:
            self.head_token_slices = [slice(0, 1)]
        elif vit.global_pool and vit.attn_pool is None:
            first_pooled = 0 if vit.pool_include_prefix else self.n_prefix_tokens
            self.head_token_slices = [slice(first_pooled, None)]

    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Return the tokens (B, L, D) that the first block reads, with their positions added."""
        if self._needs_own_forward:
            return self.embed_in_forward(x_BCHW)
        vit = self.module
        return vit.norm_pre(vit._pos_embed(vit.patch_embed(x_BCHW)))

    def run_tokens(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        """Return the network's output for these tokens.

        To save time, the last block skips the tokens that the head ignores.

        Raises:
            ValueError: If there are no patches, and the network has a pool that needs some.
        """
        vit: Any = self.module
        if x_BLD.shape[1] == self.n_prefix_tokens and vit.global_pool != "token":
            if vit.attn_pool is None:
                # Nothing is visible, so the average over the patches is defined as zero.
                if self._needs_own_forward:
                    with edit_output(vit.norm, torch.zeros_like):
                        return self.run_in_forward(append_zero_token(x_BLD), self._example_1CHW)
                return vit.head(vit.fc_norm(x_BLD.new_zeros(len(x_BLD), x_BLD.shape[2])))
            if not isinstance(vit.attn_pool, AttentionPoolLatent):
                raise ValueError(
                    "The model's pooling layer has nothing to pool when every patch is dropped. "
                    "Use a masking that replaces pixels, such as masking=zero."
                )
        if self._needs_own_forward:
            return self.run_in_forward(x_BLD, self._example_1CHW)
        x_BLD = vit.blocks[:-1](x_BLD)
        last_block = vit.blocks[-1]
        if self.can_shorten_last_block:
            x_BLD = run_block_on_first_tokens(last_block, x_BLD, self.n_prefix_tokens)
        else:
            x_BLD = last_block(x_BLD)
        return vit.forward_head(vit.norm(x_BLD))


class TimmEva(TimmNetwork):
    """Adapts `Eva`, whose positions are rotary, added to the tokens, or both.

    Rotary positions rotate the queries and keys of the patches in every block. With `rope_mixed`,
    each block and head has its own rotations.
    """

    def __init__(self, vit: Any, x_1CHW: Tensor):
        super().__init__(vit, x_1CHW)
        with torch.no_grad():
            _, self._rotary_table = vit._pos_embed(vit.patch_embed(x_1CHW))
        self.has_rotary_positions = self._rotary_table is not None

    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Return the tokens (B, L, D) that the first block reads, with any absolute positions."""
        if self._needs_own_forward:
            return self.embed_in_forward(x_BCHW)
        vit = self.module
        return vit.norm_pre(vit._pos_embed(vit.patch_embed(x_BCHW))[0])

    def run_tokens(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        """Return the network's output for these tokens, whose grid indices are `patch_BL`.

        If no patch is left and the network has no pooling layer, a zero token stands in for the
        patches.
        """
        vit = self.module
        if self._needs_own_forward:
            return self._run_with_rotations(x_BLD, patch_BL)
        rotations_by_block = self._select_rotations(x_BLD, patch_BL)
        if x_BLD.shape[1]:
            for index, block in enumerate(vit.blocks):
                x_BLD = block(x_BLD, rope=rotations_by_block[index])
        return vit.forward_head(self._fill_empty_mean(vit.norm(x_BLD)))

    def _fill_empty_mean(self, x_BLD: Tensor) -> Tensor:
        is_empty = x_BLD.shape[1] == self.n_prefix_tokens and not self.pool_path
        return append_zero_token(x_BLD) if is_empty else x_BLD

    def _run_with_rotations(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Tensor:
        """Run the module's own `forward`, with the rotations of the remaining patches."""
        n_tokens, thread = x_BLD.shape[1], threading.get_ident()
        if not n_tokens:  # The blocks cannot run on zero tokens. This filler is discarded.
            x_BLD = append_zero_token(x_BLD)
            patch_BL = x_BLD.new_zeros(len(x_BLD), 1, dtype=torch.long)

        def pass_rope(rope: Any, _: nn.Module, args: Any, kwargs: Any) -> Any:
            return (args, kwargs | {"rope": rope}) if threading.get_ident() == thread else None

        with ExitStack() as stack:
            for block, rope in zip(
                self.blocks, self._select_rotations(x_BLD, patch_BL), strict=True
            ):
                hook = partial(pass_rope, rope)
                stack.enter_context(
                    block.register_forward_pre_hook(hook, prepend=True, with_kwargs=True)
                )
            with edit_output(self.module.norm, lambda x: self._fill_empty_mean(x[:, :n_tokens])):
                return self.run_in_forward(x_BLD, self._example_1CHW)

    def _select_rotations(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Any:
        """Return the `rope` argument of each block for the patches with the indices `patch_BL`.

        Each argument is None if the network has no rotary positions. Otherwise `patch_BL` is
        required.
        """
        if not self.has_rotary_positions:
            return [None] * len(self.blocks)
        assert patch_BL is not None
        rotations = apply_keep_indices_nlc(x_BLD, self._rotary_table, patch_BL)
        if self.module.rope_mixed:
            return rotations.transpose(0, 1)
        return [rotations[:, None]] * len(self.blocks)


def adapt_network(module: nn.Module, get_example: ExampleGetter) -> TimmNetwork | None:
    """Build the adapter for a module, if it is a supported Vision Transformer of timm."""
    # A subclass with its own forward_features may compute anything, so it is not supported.
    forward: Any = getattr(type(module), "forward_features", None)
    if isinstance(module, VisionTransformer) and forward is VisionTransformer.forward_features:
        return TimmVit(module, get_example())
    if forward is Eva.forward_features:
        return TimmEva(module, get_example())
    return None


def is_plain_block(block: Any) -> bool:
    """Check whether a block can be recomputed from its layers by `run_block_on_first_tokens`.

    Returns:
        True for timm's standard block with its standard attention and no gate, if nothing
        has changed the modules that are then not called.
    """
    if type(block) is not Block or type(block.attn) is not Attention:
        return False
    attn = block.attn
    inactive = (block.drop_path1, block.drop_path2, attn.attn_drop, attn.proj_drop)
    return (
        getattr(attn, "gate", None) is None
        and (attn.fused_attn or attn.scale == attn.head_dim**-0.5)
        and all(type(layer) in (nn.Identity, nn.Dropout, DropPath) for layer in inactive)
        and not any(map(is_customised, (block, attn, *inactive)))
    )


def run_block_on_first_tokens(block: Any, x_BLD: Tensor, count: int) -> Tensor:
    """Compute a block's output for only the first tokens, which still attend to all tokens.

    Args:
        block: A plain block in eval mode; see `is_plain_block`.
        x_BLD: The block's input.
        count: The number of tokens to compute.

    Returns:
        The output (B, count, D), which equals `block(x_BLD)[:, :count]`.
    """
    attn = block.attn
    q_BLD, k_BLD, v_BLD = _project_tokens(attn.qkv, block.norm1(x_BLD), count)
    attended_BhLd = scaled_dot_product_attention(
        attn.q_norm(_split_heads(q_BLD, attn.num_heads)),
        attn.k_norm(_split_heads(k_BLD, attn.num_heads)),
        _split_heads(v_BLD, attn.num_heads),
    )
    attended_BLD = attended_BhLd.transpose(1, 2).flatten(2)
    return finish_block(block, x_BLD[:, :count], attended_BLD)


def _project_tokens(qkv: Any, x_BLD: Tensor, n_queries: int) -> tuple[Tensor, ...]:
    """Return the queries of the first tokens, and the keys and values of all tokens."""
    if type(qkv) is not nn.Linear or is_customised(qkv):  # LoRA, for example, is not in `weight`.
        q_BLD, k_BLD, v_BLD = qkv(x_BLD).chunk(3, 2)
        return q_BLD[:, :n_queries], k_BLD, v_BLD
    width = qkv.weight.shape[0] // 3
    query_bias = key_value_bias = None
    if qkv.bias is not None:
        query_bias, key_value_bias = qkv.bias.split([width, 2 * width])
    q_BLD = linear(x_BLD[:, :n_queries], qkv.weight[:width], query_bias)
    return q_BLD, *linear(x_BLD, qkv.weight[width:], key_value_bias).chunk(2, 2)


def compute_pool_attention(pool: Any, x_BLD: Tensor) -> Tensor:
    """Compute the weights that an attention pool gives to its input tokens.

    Args:
        pool: timm's `AttentionPoolLatent`, which has Q learned queries.
        x_BLD: The pool's input.

    Returns:
        Weights (B, L), averaged over the heads. They are those of the first query, or the average
        over all queries if the pool averages their outputs.
    """
    if pool.pos_embed is not None:
        x_BLD = x_BLD + pool.pos_embed
    q_1hQd = _split_heads(pool.q(pool.latent), pool.num_heads)
    k_BLD, _ = pool.kv(x_BLD).chunk(2, 2)
    k_BhLd = _split_heads(k_BLD, pool.num_heads)
    weight_BhQL = (pool.q_norm(q_1hQd) * pool.scale @ pool.k_norm(k_BhLd).mT).softmax(-1)
    weight_BQL = weight_BhQL.float().mean(1)
    return weight_BQL.mean(1) if pool.pool == "avg" else weight_BQL[:, 0]


def _split_heads(x_BLD: Tensor, n_heads: int) -> Tensor:
    """Reshape tokens to (B, h, L, d), with a separate axis for the attention heads."""
    return x_BLD.unflatten(2, (n_heads, -1)).transpose(1, 2)
