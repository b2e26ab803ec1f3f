"""Backward passes that keep the gradient flow of a transformer balanced.

Layer norms, gated activations and attention multiply their input by a factor that is computed from
the same input. The ordinary gradient flows through both sides, so it counts the product twice or
not at all, and heatmaps made from it are noisy. Two rules correct the backward pass. Neither rule
changes the forward pass.

- `libragrad` (Mehri et al., CVPR 2025) treats each such factor as a constant: 1 / std, the gate and
  the attention weights. Every layer is then linear around the image, so input x gradient of the
  image and of all biases sums to the logit.
- `attnlrp` (Achtibat et al., ICML 2024) also lets the gradient flow through the attention weights,
  and assigns half of each product to each of its two factors.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation
from torch.overrides import wrap_torch_function

from ...errors import UsageError
from ..layers import enter_all
from .function_overrides import (
    FunctionOverrides,
    Override,
    TensorFunction,
    check_functions_can_be_overridden,
)

BalanceRule = Literal["libragrad", "attnlrp"]

GATED_MLP_OUTPUT_LAYERS = {"GluMlp": "fc2", "SwiGLU": "fc2", "Dinov2SwiGLUFFN": "weights_out"}
"""For each class of MLP that multiplies two branches, the layer that reads the product."""
GATED_MLP_LAYER_NAMES = ("gate_proj", "up_proj", "down_proj")
"""The two branches and the output layer of other gated MLPs, such as those of language models."""


@contextmanager
def balance_gradients(module: nn.Module, rule: BalanceRule = "libragrad") -> Iterator[None]:
    """Give balanced gradients to the forward passes that run inside the block.

    The module docstring describes the rules for attention. Saved programs are refused.
    """
    check_functions_can_be_overridden(module)
    hooks = (
        layer.register_forward_pre_hook(_halve_input_gradient)
        for layer in _find_gated_mlp_output_layers(module)
    )
    overrides = LIBRAGRAD_OVERRIDES if rule == "libragrad" else ATTNLRP_OVERRIDES
    with enter_all(hooks), FunctionOverrides(overrides):
        yield


def _find_gated_mlp_output_layers(module: nn.Module) -> Iterator[nn.Module]:
    """Yield each layer whose input is the product of the two branches of a gated MLP.

    Only blocks with all `GATED_MLP_LAYER_NAMES`, or of a class in `GATED_MLP_OUTPUT_LAYERS`, are
    recognised.
    """
    for block in module.modules():
        if all(hasattr(block, name) for name in GATED_MLP_LAYER_NAMES):
            yield block.get_submodule(GATED_MLP_LAYER_NAMES[-1])
        elif layer_name := GATED_MLP_OUTPUT_LAYERS.get(type(block).__name__):
            yield block.get_submodule(layer_name)


def _halve_input_gradient(module: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    """Halve the gradient of a layer's first input."""
    return (split_gated_mlp_gradient(inputs[0]), *inputs[1:])


@wrap_torch_function(lambda product: (product,))
def split_gated_mlp_gradient(product: Tensor) -> Tensor:
    """Halve the gradient of the product of two branches. `FunctionOverrides` can replace this."""
    return scale_gradient(product, 0.5)


def scale_gradient(x: Tensor, fraction: float) -> Tensor:
    """Scale the gradient of a tensor without changing its values."""
    return fraction * x + (1 - fraction) * x.detach()


def detach_gate(activation: TensorFunction) -> TensorFunction:
    """Return a version of an activation whose gate, activation(x) / x, has no gradient.

    The activation must be element-wise and map 0 to 0, as GELU does.
    """

    def call(x: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        """Multiply the input by its constant gate."""
        if "inplace" in kwargs:
            kwargs["inplace"] = False
        with torch.no_grad():
            activated = activation(x.detach(), *args, **kwargs)
            gate = torch.where(x == 0, 0.5, activated / x)
        return x * gate

    return call


def detach_factor(func: TensorFunction) -> TensorFunction:
    """Return a version of a function that weights tokens or channels, without its gradient.

    An input with at most two axes keeps its gradient. A matrix (B, K) is the model's output, and
    not a factor inside the model.
    """

    def call(x: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        """Apply the function, to a detached input if the input has more than two axes."""
        return func(x.detach() if x.ndim > 2 else x, *args, **kwargs)

    return call


def _detach_attention_weights(attention: TensorFunction) -> TensorFunction:
    """Override fused attention so that the gradient flows only through the values."""

    def call(query: Tensor, key: Tensor, value: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        """Attend with detached queries and keys."""
        return attention(query.detach(), key.detach(), value, *args, **kwargs)

    return call


def _split_attention_gradient(attention: TensorFunction) -> TensorFunction:
    """Override fused attention so that each factor of its two products gets half the gradient."""

    def call(query: Tensor, key: Tensor, value: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        """Give half of the gradient to the values, and a quarter each to queries and keys."""
        query = scale_gradient(query, 0.25)
        key = scale_gradient(key, 0.25)
        value = scale_gradient(value, 0.5)
        return attention(query, key, value, *args, **kwargs)

    return call


def _reject_unfused_attention(softmax: TensorFunction) -> TensorFunction:
    """Override softmax so that it raises UsageError when it computes attention weights.

    Any input with more than two axes counts as attention. Other inputs get the normal softmax.
    """

    def call(x: Tensor, *args: Any, **kwargs: Any) -> Tensor:
        """Apply the softmax, or raise UsageError if the input has more than two axes."""
        if x.ndim > 2:
            raise UsageError(
                "attnlrp: This network computes attention step by step, so its attention products "
                "cannot be distinguished from other products. Use libragrad instead, with "
                "methods=[libragrad] (method='libragrad' in Python)."
            )
        return softmax(x, *args, **kwargs)

    return call


def _detach_vector_length(normalize: TensorFunction) -> TensorFunction:
    """Override `F.normalize` so that the length of the vector has no gradient."""

    def call(
        x: Tensor, p: float = 2.0, dim: int = 1, eps: float = 1e-12, out: None = None
    ) -> Tensor:
        """Divide the input by its constant length."""
        return x / x.detach().norm(p, dim, keepdim=True).clamp_min(eps)

    return call


def _detach_std(norm: TensorFunction) -> TensorFunction:
    """Override layer norm or RMS norm so that the standard deviation has no gradient."""

    def call(
        x: Tensor,
        shape: Sequence[int],
        weight: Tensor | None = None,
        bias: Tensor | None = None,
        eps: float | None = None,
    ) -> Tensor:
        """Normalise the input with a constant standard deviation."""
        axes = tuple(range(-len(shape), 0))
        centred = x - x.mean(axes, keepdim=True) if norm is F.layer_norm else x
        if eps is None:
            eps = torch.finfo(x.dtype).eps
        std = (centred.detach().square().mean(axes, keepdim=True) + eps).sqrt()
        output = centred / std
        if weight is not None:
            output = output * weight
        if bias is not None:
            output = output + bias
        return output.contiguous()  # Some networks rely on PyTorch's contiguous result.

    return call


GATED_ACTIVATIONS = (F.gelu, F.silu, F.hardswish, F.mish)
SOFTMAX_FUNCTIONS = (F.softmax, torch.softmax, Tensor.softmax)
FACTOR_FUNCTIONS = (
    *(torch.sigmoid, Tensor.sigmoid, F.sigmoid, F.hardsigmoid),
    *(torch.tanh, Tensor.tanh, torch.erf, Tensor.erf),
    *(torch.rsqrt, Tensor.rsqrt),
)
"""The functions with which networks compute gates, and (with rsqrt) norms, step by step."""
FUSED_ATTENTION_FUNCTIONS = (F.scaled_dot_product_attention, F.multi_head_attention_forward)

LIBRAGRAD_OVERRIDES: dict[Any, Override] = {
    **dict.fromkeys(GATED_ACTIVATIONS, detach_gate),
    **dict.fromkeys((*SOFTMAX_FUNCTIONS, *FACTOR_FUNCTIONS), detach_factor),
    **dict.fromkeys(FUSED_ATTENTION_FUNCTIONS, _detach_attention_weights),
    F.layer_norm: _detach_std,
    F.rms_norm: _detach_std,
    F.normalize: _detach_vector_length,
}
ATTNLRP_OVERRIDES: dict[Any, Override] = {
    **LIBRAGRAD_OVERRIDES,
    **dict.fromkeys(FUSED_ATTENTION_FUNCTIONS, _split_attention_gradient),
    **dict.fromkeys(SOFTMAX_FUNCTIONS, _reject_unfused_attention),
}
