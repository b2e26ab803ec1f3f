"""Find the linear layers before and after attention by following the data, not by their names."""

from collections.abc import Callable
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves
from torch.utils.weak import WeakIdKeyDictionary

from .balanced_gradients import SOFTMAX_FUNCTIONS

MATRIX_PRODUCTS = (
    torch.matmul,
    Tensor.matmul,
    Tensor.__matmul__,
    torch.bmm,
    Tensor.bmm,
    torch.einsum,
)


class _Origin(NamedTuple):
    """The weights of the last linear layers before a tensor, and its part in attention."""

    weights: frozenset[Tensor] = frozenset()
    is_linear_output: bool = False
    is_softmax: bool = False
    is_attended: bool = False


class AttentionProjections(TorchFunctionMode):
    """A context that records the weights of `F.linear` in its forward passes.

    Attributes:
        inside: The weights that compute queries, keys and values, or read the attention's output.
        used: All weights.
    """

    def __init__(self) -> None:
        super().__init__()
        self.inside: set[Tensor] = set()
        self.used: set[Tensor] = set()
        self._origins: Any = WeakIdKeyDictionary()

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        result = func(*args, **(kwargs or {}))
        inputs = [x for x in tree_leaves((args, kwargs)) if isinstance(x, Tensor)]
        for output in tree_leaves(result):
            if isinstance(output, Tensor) and inputs and output is not inputs[0]:
                self._origins[output] = self._follow(func, inputs)
        return result

    def _follow(self, func: Callable[..., Any], inputs: list[Tensor]) -> _Origin:
        origins = [self._origins.get(x, _Origin()) for x in inputs]
        if func is F.linear:
            # Two layers with nothing between them, as in LoRA, are one projection.
            chained = origins[0].weights if origins[0].is_linear_output else frozenset()
            self.used.add(weight := inputs[1])
            if origins[0].is_attended or chained & self.inside:
                self.inside.add(weight)
            return _Origin(chained | {weight}, is_linear_output=True)
        if func in (F.conv2d, F.multi_head_attention_forward):  # These project by themselves.
            return _Origin()
        weights = frozenset().union(*(origin.weights for origin in origins))
        is_softmax = any(origin.is_softmax for origin in origins)
        if func is F.scaled_dot_product_attention or (is_softmax and func in MATRIX_PRODUCTS):
            self.inside |= weights
            return _Origin(is_attended=True)
        return _Origin(
            weights,
            is_softmax=is_softmax or func in SOFTMAX_FUNCTIONS,
            # Attention without an output projection ends at the residual connection.
            is_attended=not weights and any(origin.is_attended for origin in origins),
        )
