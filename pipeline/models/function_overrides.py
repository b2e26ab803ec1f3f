"""Replace PyTorch functions inside a `with` block, to observe them or to change their gradients."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from torch import Tensor
from torch.overrides import TorchFunctionMode

TensorFunction = Callable[..., Tensor]
Override = Callable[[TensorFunction], TensorFunction]
"""Takes a PyTorch function and returns its replacement, which must compute the same values."""


class FunctionOverrides(TorchFunctionMode):
    """A context manager that redirects calls of PyTorch functions on the current thread.

    Args:
        overrides: The override for each function to replace. Other functions run as usual.
    """

    def __init__(self, overrides: Mapping[Any, Override]):
        super().__init__()
        self._overrides = overrides

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: Any,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        override = self._overrides.get(func)
        call = func if override is None else override(func)
        return call(*args, **(kwargs or {}))
