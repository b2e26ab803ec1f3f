"""Replace PyTorch functions inside a `with` block, to observe them or to change their gradients."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from ...errors import UsageError
from ..exported import ExportedNetwork, is_exported_graph

TensorFunction = Callable[..., Tensor]
Override = Callable[[TensorFunction], TensorFunction]
"""Takes a PyTorch function and returns its replacement, which must compute the same values."""


class FunctionOverrides(TorchFunctionMode):
    """A context manager that redirects calls of PyTorch functions on the current thread."""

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


def is_in_place(func: Callable[..., Any]) -> bool:
    """Return whether a function of PyTorch always writes into its first argument."""
    name = getattr(func, "__name__", "")
    is_operator = name in ("__iadd__", "__isub__", "__imul__", "__idiv__", "__setitem__")
    return is_operator or (name.endswith("_") and not name.endswith("__"))


def check_functions_can_be_overridden(module: nn.Module) -> None:
    """Refuse a network whose layers do not call PyTorch's Python functions.

    Overrides would have no effect there, so a method would silently use plain gradients.
    """
    if any(
        isinstance(part, ExportedNetwork) or is_exported_graph(part) for part in module.modules()
    ):
        raise UsageError(
            "This method changes the backward pass of each layer, which torch.export does not "
            "allow. Pass the original PyTorch module, or use a method with plain gradients, such "
            "as integrated_gradients."
        )
