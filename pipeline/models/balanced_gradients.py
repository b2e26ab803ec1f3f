"""Backward passes in which a transformer's layers keep balance.

Layer norms, gated activations and attention multiply what they pass on by a factor that they make
of the same input. Gradients through both count the product twice or not at all, and maps made of
them are noise. The forward pass stays the same; of the backward pass there are two kinds:

- `libragrad` (Mehri et al., CVPR 2025) holds each such factor fixed: 1 / std, the gate, attention.
  Every layer is then linear around the image: input x gradient, and the same of everything that is
  added on the way, sum up to the logit.
- `attnlrp` (Achtibat et al., ICML 2024) lets gradients through attention as well, and gives half of
  each product to either side.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.nn import functional as F  # noqa: N812 - as everybody does
from torch.overrides import TorchFunctionMode

from pipeline.errors import UsageError
from pipeline.models.layers import enter_all

GATED = {"GluMlp": "fc2", "SwiGLU": "fc2", "Dinov2SwiGLUFFN": "weights_out"}
"""Blocks that multiply two branches, and the layer that reads the product."""
NAMED = ("gate_proj", "up_proj", "down_proj")
"""The two branches and that layer in other blocks of transformers, as in all of language models."""


BalanceRule = Literal["libragrad", "attnlrp"]


@contextmanager
def balance_gradients(module: nn.Module, rule: BalanceRule = "libragrad") -> Iterator[None]:
    """In the block, gradients through the network keep balance."""

    def halving() -> Iterator[Any]:
        for part in module.modules():
            is_named = all(hasattr(part, name) for name in NAMED)
            if reader := NAMED[-1] if is_named else GATED.get(type(part).__name__):
                yield part.get_submodule(reader).register_forward_pre_hook(_half)

    with (
        enter_all(halving()),
        FunctionOverrides(
            LIBRAGRAD_OVERRIDES if rule == "libragrad" else LIBRAGRAD_OVERRIDES | HALVED
        ),
    ):
        yield


class FunctionOverrides(TorchFunctionMode):
    """Calls `instead` of PyTorch's functions others with the same result."""

    def __init__(self, instead: Mapping[Any, Callable[[Any], Callable[..., Tensor]]]):
        super().__init__()
        self._instead = instead

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: Any,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        instead = self._instead.get(func)
        call = func if instead is None else instead(func)
        return call(*args, **(kwargs or {}))


def _half(module: nn.Module, given: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    """The same product, half of whose gradient goes to each branch."""
    return (scale_gradient(given[0], 0.5), *given[1:])


def scale_gradient(x: Tensor, share: float) -> Tensor:
    """The same numbers, with a share of their gradient."""
    return share * x + (1 - share) * x.detach()


def detach_gate(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """x * gate(x), the gate fixed."""

    def call(x: Tensor, *more: Any, **named: Any) -> Tensor:
        with torch.no_grad():
            apart = {"inplace": False} if "inplace" in named else {}
            given = func(x.detach(), *more, **named | apart)
            gate = torch.where(x == 0, 0.5, given / x)
        return x * gate

    return call


def detach_factor(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """What weighs tokens or channels. A table (B, K) is what the model says, not a factor."""

    def call(x: Tensor, *more: Any, **named: Any) -> Tensor:
        return func(x.detach() if x.ndim > 2 else x, *more, **named)

    return call


def _attention(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    def call(query: Tensor, key: Tensor, value: Tensor, *more: Any, **named: Any) -> Tensor:
        return func(query.detach(), key.detach(), value, *more, **named)

    return call


def _halved(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """Attention is one product, query and key in it another."""

    def call(query: Tensor, key: Tensor, value: Tensor, *more: Any, **named: Any) -> Tensor:
        return func(
            scale_gradient(query, 0.25),
            scale_gradient(key, 0.25),
            scale_gradient(value, 0.5),
            *more,
            **named,
        )

    return call


def _apart_only(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    def call(x: Tensor, *more: Any, **named: Any) -> Tensor:
        if x.ndim > 2:
            raise UsageError(
                "attnlrp: this network computes attention step by step, where its products cannot "
                "be told from others; use libragrad"
            )
        return func(x, *more, **named)

    return call


def _unit(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """x / |x|, the length fixed."""

    def call(
        x: Tensor, p: float = 2.0, dim: int = 1, eps: float = 1e-12, out: None = None
    ) -> Tensor:
        return x / x.detach().norm(p, dim, keepdim=True).clamp_min(eps)

    return call


def _normed(func: Callable[..., Tensor]) -> Callable[..., Tensor]:
    """(x - mean) / std, the std fixed."""

    def call(
        x: Tensor,
        shape: Sequence[int],
        weight: Tensor | None = None,
        bias: Tensor | None = None,
        eps: float | None = None,
    ) -> Tensor:
        axes = tuple(range(-len(shape), 0))
        centred = x - x.mean(axes, keepdim=True) if func is F.layer_norm else x
        eps = torch.finfo(x.dtype).eps if eps is None else eps
        std = (centred.detach().square().mean(axes, keepdim=True) + eps).sqrt()
        normed = centred / std
        normed = normed if weight is None else normed * weight
        normed = normed if bias is None else normed + bias
        return normed.contiguous()  # as it is without us, and some networks need

    return call


SOFTMAX = (F.softmax, torch.softmax, Tensor.softmax)
FACTORS = (torch.sigmoid, Tensor.sigmoid, F.sigmoid, F.hardsigmoid, torch.tanh, Tensor.tanh)
"""Of gates that networks compute step by step, with `torch.erf`; and of norms, with `rsqrt`."""
ATTENTION = (F.scaled_dot_product_attention, F.multi_head_attention_forward)
LIBRAGRAD_OVERRIDES: dict[Any, Callable[[Any], Callable[..., Tensor]]] = {
    **dict.fromkeys((F.gelu, F.silu, F.hardswish, F.mish), detach_gate),
    **dict.fromkeys(
        (*SOFTMAX, *FACTORS, torch.erf, Tensor.erf, torch.rsqrt, Tensor.rsqrt), detach_factor
    ),
    **dict.fromkeys(ATTENTION, _attention),
    F.layer_norm: _normed,
    F.rms_norm: _normed,
    F.normalize: _unit,
}
HALVED = dict.fromkeys(ATTENTION, _halved) | dict.fromkeys(SOFTMAX, _apart_only)
