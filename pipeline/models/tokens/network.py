"""What is to be known of a library's Vision Transformer to give it tokens instead of an image."""

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import scaled_dot_product_attention

from pipeline.models.balanced_gradients import FunctionOverrides
from pipeline.models.layers import enter_all, override_attribute

Keep = Callable[[Tensor], None]
Example = Callable[[], Tensor]
"""Gives an image (1, C, H, W) as the network gets it."""


class AttentionHeads(NamedTuple):
    """What attention reads and gives, before its projection, each (B, heads, L, d)."""

    queries: Tensor
    keys: Tensor
    values: Tensor
    output: Tensor


class TokenNetwork(ABC):
    """A network without windows, or pooling between its blocks.

    `blocks`: attention and then a perceptron each, of tokens (B, L, D), their first input;
    `prefix`: tokens before those of patches (class, distillation, registers); `patch_hw`: a patch
    in pixels; `last`: path of the layer whose output the head reads; `pool`: that of an attention
    that may pool them; `attends`: whether its blocks are softmax attention that can be followed;
    `rotary`: whether positions belong to patches and not to their tokens; `reads`: as
    `PlainTransformer.reads`, empty where it is to be measured.
    """

    module: Any
    blocks: Sequence[nn.Module]
    prefix: int
    patch_hw: tuple[int, int]
    last: str
    pool: str = ""
    has_softmax_attention = True
    has_rotary_positions = False
    reads: Sequence[slice] = ()

    @abstractmethod
    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Tokens with positions (B, prefix + L, D), as the first block reads them."""

    @abstractmethod
    def run(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Any:
        """What the network gives where these tokens are its image. Without any patches, a mean over
        patches is zero, and attention over them mixes nothing."""

    @abstractmethod
    def record_attention(self, keep: Keep) -> AbstractContextManager[None]:
        """While the network runs, `keep` is given each block's attention (B, heads, L, L), in order
        and with a graph where gradients are on."""

    @abstractmethod
    def record_heads(self, keep: Callable[[AttentionHeads], None]) -> AbstractContextManager[None]:
        """The same with each block's `Heads`."""

    def record_pool_attention(self, keep: Keep) -> AbstractContextManager[Any]:
        """The same for the attention of `pool`, averaged over heads: (B, L) of the last tokens."""
        raise NotImplementedError

    def grid(self, height: int, width: int) -> tuple[int, int]:
        """Patches in a column and in a row of an image."""
        return height // self.patch_hw[0], width // self.patch_hw[1]


@contextmanager
def record_unfused_attention(layers: Sequence[Any], switch: str, keep: Keep) -> Iterator[None]:
    """`TokenNetwork.attention` of layers that have a `switch` for fused attention."""

    def hand_over(module: nn.Module, inputs: tuple[Tensor, ...]) -> None:
        keep(inputs[0])

    # fused attention never forms the matrix; the plain path hands it to its dropout
    hooks = (layer.attn_drop.register_forward_pre_hook(hand_over) for layer in layers)
    with override_attribute(layers, switch, False), enter_all(hooks):
        yield


@contextmanager
def record_fused_heads(
    layers: Sequence[Any], switch: str, keep: Callable[[AttentionHeads], None], value: Any = True
) -> Iterator[None]:
    """`TokenNetwork.heads` of layers that have a `switch` for PyTorch's attention."""

    def watched(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
        def call(query: Tensor, key: Tensor, value: Tensor, *more: Any, **named: Any) -> Tensor:
            found = func(query, key, value, *more, **named)
            keep(AttentionHeads(query, key, value, found))
            return found

        return call

    with (
        override_attribute(layers, switch, value),
        FunctionOverrides({scaled_dot_product_attention: watched}),
    ):
        yield


def replace_forward(module: nn.Module, forward: Callable) -> Any:
    """A copy of a module, which shares all of its parts, with another forward."""
    copied: Any = copy.copy(module)
    copied.forward = forward
    return copied


def append_zero_token(x_BLD: Tensor) -> Tensor:
    """Tokens and a zero behind them, which is the mean over no patches."""
    return torch.cat([x_BLD, x_BLD.new_zeros(len(x_BLD), 1, x_BLD.shape[2])], 1)
