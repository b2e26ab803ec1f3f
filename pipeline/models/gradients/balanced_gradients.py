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

In both, each factor of any other element-wise product gets half of the gradient, as in a gated MLP.
The rules act on PyTorch's functions, whatever the layers are called. `conservation` checks that
they cover a network.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation

from ...errors import UsageError
from .function_overrides import (
    FunctionOverrides,
    Override,
    TensorFunction,
    check_functions_can_be_overridden,
    is_in_place,
)
from .graphs import add_note, is_gate, varies_with_input

BalanceRule = Literal["libragrad", "attnlrp"]

RULE_TOPIC = "rule"
"""The topic of the notes that name the rule which a step of the forward pass has followed."""


@contextmanager
def balance_gradients(module: nn.Module, rule: BalanceRule = "libragrad") -> Iterator[None]:
    """Give balanced gradients to the forward passes that run inside the block.

    The module docstring describes the rules for attention. Saved programs are refused.
    """
    check_functions_can_be_overridden(module)
    overrides = LIBRAGRAD_OVERRIDES if rule == "libragrad" else ATTNLRP_OVERRIDES
    with FunctionOverrides(overrides):
        yield


def _balance_product(multiply: TensorFunction) -> TensorFunction:
    """Override a product of two activations. A gate is constant, and other factors get half."""

    def call(input: Any, other: Any, **kwargs: Any) -> Tensor:
        if not (varies_with_input(input) and varies_with_input(other)):
            return multiply(input, other, **kwargs)
        x, y = (input.clone(), other.clone()) if is_in_place(multiply) else (input, other)
        if is_gate(x) or is_gate(y):
            product, rule = x * y.detach() if is_gate(y) else x.detach() * y, "gate"
        else:  # Each term has a constant factor, so an enclosing override does not halve it again.
            product, rule = x * y.detach() / 2 + x.detach() * y / 2, "product"
        if is_in_place(multiply):
            return input.copy_(add_note(product, RULE_TOPIC, "in place"))
        return add_note(product, RULE_TOPIC, rule)

    return call


def _detach_denominator(divide: TensorFunction) -> TensorFunction:
    """Override a quotient of two activations, as in a norm that is computed step by step."""

    def call(input: Any, other: Any, **kwargs: Any) -> Tensor:
        if not (varies_with_input(input) and varies_with_input(other)):
            return divide(input, other, **kwargs)
        return add_note(divide(input, other.detach(), **kwargs), RULE_TOPIC, "quotient")

    return call


def _detach_glu_gate(glu: TensorFunction) -> TensorFunction:
    def call(x: Tensor, dim: int = -1) -> Tensor:
        values, gate = x.chunk(2, dim)
        return add_note(values * gate.detach().sigmoid(), RULE_TOPIC, "gate")

    return call


def _linearise_tanh(tanh: TensorFunction) -> TensorFunction:
    """Override tanh, which is a gate of tokens and maps, and an activation of pooled features."""
    activate = _note_rule(detach_gate, "tanh")(tanh)
    return lambda x: tanh(x.detach()) if x.ndim > 2 else activate(x)


def _copy_single_gradient(batch_norm: TensorFunction) -> TensorFunction:
    """Override batch norm, whose CPU kernel misreads a transposed gradient of a single image."""

    def call(*args: Any, **kwargs: Any) -> Tensor:
        output = batch_norm(*args, **kwargs)
        if output.requires_grad and len(output) == 1:
            output.register_hook(lambda grad: grad.clone(memory_format=torch.contiguous_format))
        return output

    return call


def _note_rule(override: Override, rule: str) -> Override:
    def build(func: TensorFunction) -> TensorFunction:
        return lambda *args, **kwargs: add_note(override(func)(*args, **kwargs), RULE_TOPIC, rule)

    return build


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


def _detach_group_std(group_norm: TensorFunction) -> TensorFunction:
    """Override group norm so that the standard deviation has no gradient."""

    def call(
        x: Tensor,
        groups: int,
        weight: Tensor | None = None,
        bias: Tensor | None = None,
        eps: float = 1e-5,
    ) -> Tensor:
        """Normalise each of the G groups of K values with a constant standard deviation."""
        x_BGK = x.reshape(len(x), groups, -1)
        centred_BGK = x_BGK - x_BGK.mean(2, keepdim=True)
        std_BG1 = (centred_BGK.detach().square().mean(2, keepdim=True) + eps).sqrt()
        output = (centred_BGK / std_BG1).view(x.shape)
        per_channel_shape = (-1, *[1] * (x.ndim - 2))
        if weight is not None:
            output = output * weight.view(per_channel_shape)
        if bias is not None:
            output = output + bias.view(per_channel_shape)
        return output

    return call


GATED_ACTIVATIONS = (F.gelu, F.silu, F.hardswish, F.mish)
SOFTMAX_FUNCTIONS = (F.softmax, torch.softmax, Tensor.softmax)
FACTOR_FUNCTIONS = (
    *(torch.sigmoid, Tensor.sigmoid, F.sigmoid, F.hardsigmoid),
    *(torch.erf, Tensor.erf),
    *(torch.rsqrt, Tensor.rsqrt),
)
"""The functions with which networks compute gates, and (with rsqrt) norms, step by step."""
FUSED_ATTENTION_FUNCTIONS = (F.scaled_dot_product_attention, F.multi_head_attention_forward)
PRODUCT_FUNCTIONS = (
    *(torch.mul, Tensor.mul, Tensor.mul_, torch.multiply, Tensor.multiply),
    *(Tensor.__mul__, Tensor.__rmul__, Tensor.__imul__),
)
QUOTIENT_FUNCTIONS = (torch.div, Tensor.div, Tensor.div_, Tensor.__truediv__, Tensor.__itruediv__)

LIBRAGRAD_OVERRIDES: dict[Any, Override] = {
    **dict.fromkeys(GATED_ACTIVATIONS, detach_gate),
    **dict.fromkeys((*SOFTMAX_FUNCTIONS, *FACTOR_FUNCTIONS), detach_factor),
    **dict.fromkeys(FUSED_ATTENTION_FUNCTIONS, _detach_attention_weights),
    **dict.fromkeys(PRODUCT_FUNCTIONS, _balance_product),
    **dict.fromkeys(QUOTIENT_FUNCTIONS, _detach_denominator),
    **dict.fromkeys((torch.tanh, Tensor.tanh), _linearise_tanh),
    **dict.fromkeys((F.elu, F.celu, F.selu), _note_rule(detach_gate, "cnn")),
    F.group_norm: _note_rule(_detach_group_std, "cnn"),
    F.batch_norm: _copy_single_gradient,
    F.glu: _detach_glu_gate,
    F.layer_norm: _detach_std,
    F.rms_norm: _detach_std,
    F.normalize: _detach_vector_length,
}
ATTNLRP_OVERRIDES: dict[Any, Override] = {
    **LIBRAGRAD_OVERRIDES,
    **dict.fromkeys(FUSED_ATTENTION_FUNCTIONS, _split_attention_gradient),
    **dict.fromkeys(SOFTMAX_FUNCTIONS, _reject_unfused_attention),
}
