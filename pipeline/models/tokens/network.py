"""The interface for running a library's Vision Transformer on tokens instead of an image.

In shape suffixes, `h` counts the attention heads and `d` is the width of a head.
"""

import copy
import threading
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import scaled_dot_product_attention

from ..gradients.function_overrides import FunctionOverrides, TensorFunction
from ..layers import enter_all, override_attribute


class AttentionHeads(NamedTuple):
    """The inputs and the output of one attention layer, each with the shape (B, h, L, d).

    Attributes:
        output: The weighted sum of the values, before the output projection.
    """

    queries: Tensor
    keys: Tensor
    values: Tensor
    output: Tensor


AttentionCallback = Callable[[Tensor], None]
HeadsCallback = Callable[[AttentionHeads], None]
ExampleGetter = Callable[[], Tensor]
"""Returns an example image (1, C, H, W) in the form in which the transformer receives it."""


class TokenNetwork(ABC):
    """An adapter for a Vision Transformer without windows and without pooling between blocks.

    Attributes:
        blocks: The blocks, each an attention and an MLP. Their first input is the tokens (B, L, D).
        n_prefix_tokens: The number of class, distillation and register tokens before the patches.
        patch_hw: The height and width of a patch, in pixels.
        entry_path: The path of the layer whose output is the result of `embed`.
        last_layer_path: The path of the layer whose output the head reads.
        pool_path: The path of an attention pool that the head may use, or an empty string.
        has_softmax_attention: Whether every block has ordinary attention that can be recorded.
        has_rotary_positions: Whether positions are applied inside attention instead of being added
            to the tokens. `run_tokens` then needs the index of each patch.
        head_token_slices: The value for `PlainTransformer.head_token_slices`. It is empty if that
            value has to be measured.
        can_shorten_last_block: Whether `run_tokens` is faster than the module's own `forward`,
            because its last block skips the tokens that the head ignores.
    """

    module: Any
    blocks: Sequence[nn.Module]
    n_prefix_tokens: int
    patch_hw: tuple[int, int]
    entry_path: str
    last_layer_path: str
    pool_path: str = ""
    has_softmax_attention = True
    has_rotary_positions = False
    can_shorten_last_block = False
    head_token_slices: Sequence[slice] = ()

    @abstractmethod
    def embed(self, x_BCHW: Tensor) -> Tensor:
        """Turn images into the tokens that the first block reads.

        Args:
            x_BCHW: Images in the form in which the transformer receives them.

        Returns:
            Tokens (B, L, D) with their position embeddings: the prefix tokens, then the patches.
        """

    @abstractmethod
    def run_tokens(self, x_BLD: Tensor, patch_BL: Tensor | None) -> Any:
        """Run the transformer on tokens.

        If there are no patch tokens, a mean over the patches is zero, and attention over the
        patches contributes nothing.

        Args:
            x_BLD: The prefix tokens, followed by any number of patch tokens.
            patch_BL: The grid index of each patch token, if the positions are rotary.

        Returns:
            The same kind of output as the module's own `forward`.
        """

    @abstractmethod
    def record_attention(self, callback: AttentionCallback) -> AbstractContextManager[None]:
        """Record the attention weights of the forward passes inside a `with` block.

        Args:
            callback: Called for each block in order, with its weights (B, h, L, L). They are part
                of the autograd graph if gradients are enabled.
        """

    @abstractmethod
    def record_heads(self, callback: HeadsCallback) -> AbstractContextManager[None]:
        """Record the queries, keys, values and outputs of the passes inside a `with` block.

        Args:
            callback: Called for each block in order.
        """

    def record_pool_attention(self, callback: AttentionCallback) -> AbstractContextManager[Any]:
        """Record the weights of the attention pool for the passes inside a `with` block.

        Args:
            callback: Called with the weight (B, L) of each final token, averaged over the heads.

        Raises:
            NotImplementedError: If this kind of network has no attention pool.
        """
        raise NotImplementedError

    def embed_in_forward(self, x_BCHW: Tensor) -> Tensor:
        """Implement `embed` by calling the module itself, so that its hooks and patches run."""

        def stop(x_BLD: Tensor) -> Tensor:
            raise _EntryReachedError(x_BLD)

        try:
            with edit_output(self.module.get_submodule(self.entry_path), stop):
                self.module(x_BCHW)
        except _EntryReachedError as reached:
            return reached.args[0]
        raise ValueError(f"The transformer does not call its layer {self.entry_path}.")

    def run_in_forward(self, x_BLD: Tensor, example_1CHW: Tensor) -> Any:
        """Implement `run_tokens` by calling the module on blank images, and swapping the tokens."""
        unused = [x_BLD]
        with edit_output(self.module.get_submodule(self.entry_path), lambda _: unused.pop()):
            output = self.module(example_1CHW.new_zeros(x_BLD.shape[0], *example_1CHW.shape[1:]))
        if unused:
            raise ValueError(f"The transformer does not call its layer {self.entry_path}.")
        return output

    def compute_grid_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the number of rows and columns of patches for an image size in pixels."""
        return height // self.patch_hw[0], width // self.patch_hw[1]


class _EntryReachedError(Exception):
    """Stops a forward pass before the first block. Its argument is the tokens."""


def edit_output(layer: nn.Module, edit: Callable[[Any], Tensor]) -> AbstractContextManager[Any]:
    """Return a context in which a function changes a layer's output, on this thread only."""
    thread = threading.get_ident()
    return layer.register_forward_hook(
        lambda _, __, output: edit(output) if threading.get_ident() == thread else None
    )


@contextmanager
def record_unfused_attention(
    layers: Sequence[Any], switch: str, callback: AttentionCallback
) -> Iterator[None]:
    """Implement `TokenNetwork.record_attention` for layers whose fused attention is optional.

    Fused attention never forms the weight matrix. The unfused code passes the matrix to its
    dropout, where a hook can read it.

    Args:
        layers: Attention layers with a submodule `attn_drop`.
        switch: The name of the layers' boolean attribute that enables fused attention.
        callback: Called with each layer's attention weights.
    """

    def report_weights(dropout: nn.Module, inputs: tuple[Tensor, ...]) -> None:
        """Pass the dropout's input to the callback."""
        callback(inputs[0])

    hooks = (layer.attn_drop.register_forward_pre_hook(report_weights) for layer in layers)
    with override_attribute(layers, switch, False), enter_all(hooks):
        yield


@contextmanager
def record_fused_heads(
    layers: Sequence[Any], switch: str, callback: HeadsCallback, value: Any = True
) -> Iterator[None]:
    """Implement `TokenNetwork.record_heads` by intercepting `scaled_dot_product_attention`.

    Args:
        layers: The objects that choose the attention implementation: layers or configurations.
        switch: The name of their attribute that chooses it.
        callback: Called with the inputs and the output of each attention call.
        value: The value of that attribute that selects PyTorch's fused attention.
    """

    def add_recording(attention: TensorFunction) -> TensorFunction:
        """Override the attention function so that it reports each call."""

        def call(query: Tensor, key: Tensor, value: Tensor, *args: Any, **kwargs: Any) -> Tensor:
            """Attend, and pass the inputs and the output to the callback."""
            output = attention(query, key, value, *args, **kwargs)
            callback(AttentionHeads(query, key, value, output))
            return output

        return call

    overrides = FunctionOverrides({scaled_dot_product_attention: add_recording})
    with override_attribute(layers, switch, value), overrides:
        yield


def replace_forward(module: nn.Module, forward: Callable) -> Any:
    """Return a shallow copy of a module with another `forward`, and without its hooks.

    The new function calls the original or returns its result, so the hooks would run twice.

    Args:
        module: The original, which is not changed.
        forward: The new function. It does not receive `self`.

    Returns:
        A copy that shares all parameters and submodules with the original.
    """
    copied: Any = copy.copy(module)
    copied.forward = forward
    for name in ("_forward_hooks", "_forward_pre_hooks", "_backward_hooks", "_backward_pre_hooks"):
        setattr(copied, name, OrderedDict())
    return copied


def append_zero_token(x_BLD: Tensor) -> Tensor:
    """Append a token of zeros, so that a mean over no patches is zero instead of NaN."""
    return torch.cat([x_BLD, x_BLD.new_zeros(len(x_BLD), 1, x_BLD.shape[2])], 1)
