"""Overrides under which a convolutional network is linear around an image, apart from its biases.

They extend the LibraGrad overrides to the activations, norms and products of CNNs. Relevance
propagation and FullGrad both build on them.
"""

from typing import Any

import torch
from torch import Tensor
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation

from .balanced_gradients import (
    LIBRAGRAD_OVERRIDES,
    detach_factor,
    detach_gate,
    scale_gradient,
    split_gated_mlp_gradient,
)
from .function_overrides import Override, TensorFunction


def _split_product_gradient(multiply: TensorFunction) -> TensorFunction:
    """Override a product so that each factor gets half of the gradient, if both have a gradient."""

    def call(x: Any, y: Any, *args: Any, **kwargs: Any) -> Tensor:
        """Multiply, and halve the gradient unless a factor is constant."""
        product = multiply(x, y, *args, **kwargs)
        both_vary = all(isinstance(factor, Tensor) and factor.requires_grad for factor in (x, y))
        return scale_gradient(product, 0.5) if both_vary else product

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


CNN_ACTIVATIONS = (F.hardtanh, F.relu6, F.leaky_relu, F.elu, F.celu, F.selu, F.prelu)
"""The activations with f(0) = 0 that the LibraGrad overrides do not cover."""
NORM_FACTOR_FUNCTIONS = (
    *(torch.sqrt, Tensor.sqrt, torch.rsqrt, Tensor.rsqrt),
    *(torch.norm, Tensor.norm, torch.linalg.norm, torch.linalg.vector_norm),
)
"""The roots and vector lengths with which networks compute a norm step by step."""
PRODUCT_FUNCTIONS = (
    *(torch.mul, Tensor.mul, Tensor.mul_),
    *(Tensor.__mul__, Tensor.__rmul__, Tensor.__imul__),
)

LINEARISING_OVERRIDES: dict[Any, Override] = {
    **LIBRAGRAD_OVERRIDES,
    **dict.fromkeys(CNN_ACTIVATIONS, detach_gate),
    **dict.fromkeys((Tensor.sigmoid_, *NORM_FACTOR_FUNCTIONS), detach_factor),
    **dict.fromkeys(PRODUCT_FUNCTIONS, _split_product_gradient),
    # Inside `balance_gradients`, the product of a gated MLP would otherwise be split twice.
    split_gated_mlp_gradient: lambda split: torch.clone,
    F.group_norm: _detach_group_std,
}
