"""Read the logits that enter a network's final softmax or log-softmax.

The logarithms of probabilities give the same probabilities as the logits. Their gradients differ,
however, because they also follow all other classes.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode

from .tracing import Operation, iter_last_operations

SOFTMAX_FUNCTIONS = ("softmax", "log_softmax", "special_softmax", "special_log_softmax")
LOSSLESS_OPERATIONS = {
    *("view", "_unsafe_view", "reshape", "squeeze", "unsqueeze", "slice", "cat"),
    *("alias", "clone", "detach", "_to_copy", "exp", "mul"),
}
"""These may follow the softmax. `mul` gives percentages, and `exp` undoes a logarithm."""


class SoftmaxRecorder(TorchFunctionMode):
    """Keeps the inputs of each softmax over the classes on this thread."""

    def __init__(self, n_classes: int):
        super().__init__()
        self._n_classes = n_classes
        self._pieces: list[Tensor] = []

    def collect_logits(self, n_images: int) -> Tensor:
        """Return the logits (B, K), also of a network that divides its batch."""
        if sum(map(len, self._pieces)) != n_images:
            raise RuntimeError("The network has not applied its softmax once to each image.")
        return torch.cat(self._pieces)

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: Any,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        kwargs = kwargs or {}
        # An exported graph calls overloads such as `softmax.int`.
        if getattr(func, "__name__", "").partition(".")[0] in SOFTMAX_FUNCTIONS:
            logits = args[0] if args else kwargs["input"]
            if (logits.shape[1:] or logits.shape).numel() == self._n_classes:
                self._pieces.append(logits.reshape(-1, self._n_classes))
        return func(*args, **kwargs)


def ends_in_softmax(output: Tensor) -> bool:
    """Check whether a traced output is that of one softmax, which nothing has mixed or clamped."""

    def is_softmax(operation: Operation) -> bool:
        return operation.name.lstrip("_") in SOFTMAX_FUNCTIONS

    operations = iter_last_operations(output, lambda x: x.name not in LOSSLESS_OPERATIONS)
    sources = [x for x in operations if x.name not in LOSSLESS_OPERATIONS or x.is_gate]
    return len(sources) == 1 and is_softmax(sources[0])
