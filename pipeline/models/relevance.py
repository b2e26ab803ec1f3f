"""Layer-wise relevance propagation (Bach et al., PLOS ONE 2015) as a changed backward pass.

What comes back to an activation x is not its gradient but c = R / x, R its relevance. Whatever is
added then gets relevance in proportion to itself, so residual connections need no rule, and x c of
the image is its relevance. Of the layers with weights, z_j = sum_i x_i w_ij + b_j:

- convolutions have the gamma rule (Montavon et al., 2019; for inputs of both signs Andeol et al.,
  2021): contributions of z's own sign count 1 + gamma times;
- linear layers have the epsilon rule: R_i = sum_j x_i w_ij R_j / (z_j + epsilon sign z_j).

Activations pass relevance on. Gates, attention and the std of a norm are factors, held fixed as in
`pipeline.models.balanced_gradients`; of another product each side gets half.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor
from torch.nn import functional as F  # noqa: N812 - as everybody does

from pipeline.models.balanced_gradients import (
    LIBRAGRAD_OVERRIDES,
    FunctionOverrides,
    detach_factor,
    detach_gate,
    scale_gradient,
)


@contextmanager
def propagate_relevance(gamma: float, epsilon: float) -> Iterator[None]:
    """In the block, gradients of a network are relevance by activation."""

    def convolved(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
        return _gamma(func, gamma, epsilon)

    def weighted(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
        return _epsilon(func, epsilon)

    with FunctionOverrides(LINEAR | {F.conv2d: convolved, F.linear: weighted}):
        yield


def _gamma(func: Callable[..., Tensor], gamma: float, epsilon: float) -> Callable[..., Tensor]:
    def call(
        x: Tensor, weight: Tensor, bias: Tensor | None = None, *more: Any, **named: Any
    ) -> Tensor:
        def convolved(x: Tensor, weight: Tensor) -> Tensor:
            return func(x, weight, None, *more, **named)

        z = func(x.detach(), weight, bias, *more, **named)
        all_z, above = convolved(x, weight), z > 0
        up = convolved(x.relu(), weight.relu()) - convolved((-x).relu(), -(-weight).relu())
        parts = all_z + gamma * torch.where(above, up, all_z - up)
        whole = parts.detach()
        if bias is not None:
            bias = bias[:, None, None]
            whole = whole + bias + gamma * torch.where(above, bias.relu(), -(-bias).relu())
        return _as(z, parts * (z / _stable(whole, epsilon)))

    return call


def _epsilon(func: Callable[..., Tensor], epsilon: float) -> Callable[..., Tensor]:
    def call(*given: Any, **named: Any) -> Tensor:
        z = func(*given, **named)
        fixed_z = z.detach()
        return _as(fixed_z, z * (fixed_z / _stable(fixed_z, epsilon)))

    return call


def _as(z: Tensor, other: Tensor) -> Tensor:
    """The numbers of `z` with the gradient of `other`."""
    return z + (other - other.detach())


def _stable(z: Tensor, epsilon: float) -> Tensor:
    return z + torch.where(z < 0, -epsilon, epsilon).to(z.dtype)


def _halved(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """A product, half of whose gradient goes to each side where both have one."""

    def call(x: Any, y: Any, *more: Any, **named: Any) -> Tensor:
        product = func(x, y, *more, **named)
        both = all(isinstance(one, Tensor) and one.requires_grad for one in (x, y))
        return scale_gradient(product, 0.5) if both else product

    return call


def _grouped(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """A group norm, the std fixed."""

    def call(
        x: Tensor,
        groups: int,
        weight: Tensor | None = None,
        bias: Tensor | None = None,
        eps: float = 1e-5,
    ) -> Tensor:
        x_BGK = x.reshape(len(x), groups, -1)
        centred_BGK = x_BGK - x_BGK.mean(2, keepdim=True)
        std_BG1 = (centred_BGK.detach().square().mean(2, keepdim=True) + eps).sqrt()
        normed = (centred_BGK / std_BG1).view(x.shape)
        along = (-1, *[1] * (x.ndim - 2))
        normed = normed if weight is None else normed * weight.view(along)
        return normed if bias is None else normed + bias.view(along)

    return call


ACTIVATIONS = (F.hardtanh, F.relu6, F.leaky_relu, F.elu, F.celu, F.selu, F.prelu)
"""Functions with f(0) = 0, besides those of transformers."""
ROOTS = (torch.sqrt, Tensor.sqrt, torch.rsqrt, Tensor.rsqrt)
LENGTHS = (torch.norm, Tensor.norm, torch.linalg.norm, torch.linalg.vector_norm)
"""Of norms that networks compute step by step."""
PRODUCTS = (torch.mul, Tensor.mul, Tensor.mul_, Tensor.__mul__, Tensor.__rmul__, Tensor.__imul__)
LINEAR: dict[Any, Callable[[Any], Callable[..., Tensor]]] = {
    **LIBRAGRAD_OVERRIDES,
    **dict.fromkeys(ACTIVATIONS, detach_gate),
    **dict.fromkeys((Tensor.sigmoid_, *ROOTS, *LENGTHS), detach_factor),
    **dict.fromkeys(PRODUCTS, _halved),
    F.group_norm: _grouped,
}
"""With these a convolutional network is linear around an image, but for its biases."""


Told = Callable[[Tensor], None]


@contextmanager
def record_bias_contributions(told: Told) -> Iterator[None]:
    """Of a network that is run in the block, `told` is given the shares of each layer's biases in
    what is differentiated, during the backward pass: (B, C, h, w) of maps, else as the layer
    gives them."""

    def telling(added: Callable[..., Tensor | None]) -> Callable[[Any], Callable[..., Tensor]]:
        return lambda func: _telling(func, added, told)

    with FunctionOverrides(LINEAR | {func: telling(added) for func, added in ADDED.items()}):
        yield


def _telling(
    func: Callable[..., Tensor], added: Callable[..., Tensor | None], told: Told
) -> Callable[..., Tensor]:
    linear = LINEAR[func](func) if func in LINEAR else func

    def call(*given: Any, **named: Any) -> Tensor:
        output, bias = linear(*given, **named), added(*given, **named)
        if bias is not None and output.requires_grad:
            channels_last = output.ndim == 4 and 1 < bias.numel() == bias.shape[-1]

            def tell(gradient: Tensor) -> None:
                share = gradient * bias
                told(share.movedim(-1, 1) if channels_last else share)

            output.register_hook(tell)
        return output

    return call


def _bias(place: int, *, of_maps: bool = False) -> Callable[..., Tensor | None]:
    """That of a function that takes it at this place; `of_maps`: one a channel of (B, C, ...)."""

    def added(*given: Any, bias: Tensor | None = None, **_: Any) -> Tensor | None:
        bias = given[place] if len(given) > place else bias
        return _along(bias, given[0]) if of_maps and bias is not None else bias

    return added


def _along(bias: Tensor, x: Tensor) -> Tensor:
    return bias.view(-1, *[1] * (x.ndim - 2))


def _of_batch_norm(
    x: Tensor,
    mean: Tensor | None,
    variance: Tensor | None,
    weight: Tensor | None = None,
    bias: Tensor | None = None,
    training: bool = False,
    momentum: float = 0,
    eps: float = 1e-5,
) -> Tensor | None:
    if mean is None or variance is None:  # it standardises weights
        return None
    scale = torch.rsqrt(variance + eps) * (1 if weight is None else weight)
    shift = (0 if bias is None else bias) - mean * scale
    return _along(shift, x)


def _of_sum(x: Any, y: Any, *, alpha: float = 1, **_: Any) -> Tensor | None:
    """Whichever side is a constant."""
    parts = (x, y if alpha == 1 else alpha * y)
    return next((one for one in parts if isinstance(one, Tensor) and not one.requires_grad), None)


def _of_product(x: Tensor, *_: Any, **__: Any) -> Tensor | None:
    """Of x + y z."""
    return None if x.requires_grad else x


SUMS = (torch.add, Tensor.add, Tensor.add_, Tensor.__add__, Tensor.__radd__, Tensor.__iadd__)
ADDED: dict[Any, Callable[..., Tensor | None]] = {
    F.conv2d: _bias(2, of_maps=True),
    F.linear: _bias(2),
    F.layer_norm: _bias(3),
    F.group_norm: _bias(3, of_maps=True),
    F.batch_norm: _of_batch_norm,
    **dict.fromkeys(SUMS, _of_sum),
    torch.addcmul: _of_product,
}
"""What each function adds, in a shape that broadcasts to its output."""
