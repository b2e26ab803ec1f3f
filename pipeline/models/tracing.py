"""Trace which operations compute a network's output from its input image.

Operations are observed where PyTorch dispatches them to the device. Tracing therefore also works
for networks without gradients, and for compiled, exported and quantised networks.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

LAYER_NAME_PATTERN = re.compile("conv|mm|^linear|_linear(_|$)|mv|dot|attention")
"""Matches the names of operations that compute a weighted sum over channels or positions."""
PROBABILITY_OPERATIONS = {"sigmoid", "hardsigmoid", "_softmax", "softmax"}


class Operation(NamedTuple):
    """A node in the graph of the operations that depend on the image.

    `name` is empty for the image itself. `inputs` produced the arguments that depend on the image.
    `passes_gradient` says whether a gradient flows through this operation and on to the image.
    """

    name: str = ""
    inputs: tuple[Operation, ...] = ()
    passes_gradient: bool = True

    @property
    def is_gate(self) -> bool:
        """Whether the operation multiplies or divides two tensors that both depend on the image."""
        return self.name in ("mul", "div") and len(self.inputs) > 1

    @property
    def is_layer(self) -> bool:
        """Whether the operation weights channels or positions, as a convolution or a gate does."""
        return self.is_gate or LAYER_NAME_PATTERN.search(self.name) is not None


class OperationTracer(TorchDispatchMode):
    """A context manager that tags each tensor computed from an image with its `Operation`.

    With `forced_probability`, every sigmoid and softmax returns that value everywhere. The tracer
    also notes whether random numbers were drawn.
    """

    def __init__(self, image: Tensor, forced_probability: float | None = None):
        super().__init__()
        self.forced_probability = forced_probability
        self.is_random = False
        image._producer = Operation()  # type: ignore[attr-defined]

    def __torch_dispatch__(
        self, func: Any, types: Any, args: tuple[Any, ...] = (), kwargs: Any = None
    ) -> Any:
        """Run one operation, and tag its results if any of its arguments is tagged.

        It also records whether an operation is random. If
        `forced_probability` is set, that value replaces the result of a traced operation in
        `PROBABILITY_OPERATIONS`.
        """
        kwargs = kwargs or {}
        traced_inputs = [arg for arg in tree_leaves((args, kwargs)) if hasattr(arg, "_producer")]
        name = func._schema.name.partition("::")[2].rstrip("_")
        producers = tuple(tensor._producer for tensor in traced_inputs)
        reaches_image = any(producer.passes_gradient for producer in producers)
        operation = Operation(name, producers, reaches_image and _passes_gradient(func))
        result = func(*args, **kwargs)
        # Fused attention has the tag because it supports dropout, even if its dropout is off.
        if torch.Tag.nondeterministic_seeded in func.tags and "attention" not in name:
            self.is_random = True
        if not traced_inputs:
            return result
        if self.forced_probability is not None and name in PROBABILITY_OPERATIONS:
            result = torch.full_like(result, self.forced_probability)
        for leaf in tree_leaves(result):
            if isinstance(leaf, Tensor):
                leaf._producer = operation  # type: ignore[attr-defined]
        return result


def _passes_gradient(func: Any) -> bool:
    """Return whether a gradient flows through a dispatched operator in the current grad mode."""
    has_kernel = torch._C._dispatch_has_kernel_for_dispatch_key
    is_differentiable = func.namespace == "aten" or has_kernel(func.name(), "Autograd")
    # An `autograd.Function`, such as a checkpoint, turns both modes off, but passes a gradient.
    is_in_function = not (torch._C._is_fwd_grad_enabled() or torch.is_inference_mode_enabled())
    is_recorded = torch.is_grad_enabled() or is_in_function
    return is_recorded and is_differentiable and "detach" not in func.name()


def iter_last_operations(
    tensor: Tensor, is_boundary: Callable[[Operation], bool] = lambda operation: operation.is_layer
) -> Iterator[Operation]:
    """Walk backwards through the operations that produced a tensor.

    Each is yielded once. The inputs of a boundary, by default a layer, are not followed. A tensor
    that was computed outside PyTorch has no operations.
    """
    pending = [tensor._producer] if hasattr(tensor, "_producer") else []  # pyright: ignore[reportAttributeAccessIssue]
    seen_ids: set[int] = set()
    while pending:
        operation = pending.pop()
        if id(operation) in seen_ids:
            continue
        seen_ids.add(id(operation))
        yield operation
        if not is_boundary(operation):
            pending += operation.inputs


def iter_all_operations(tensor: Tensor) -> Iterator[Operation]:
    """Walk backwards through all operations between a tensor and the image."""
    return iter_last_operations(tensor, lambda _: False)


def has_gradient(tensor: Tensor) -> bool:
    """Check whether a gradient can flow from a tensor back to the image.

    The tensor must have been computed under an `OperationTracer`.
    """
    return hasattr(tensor, "_producer") and tensor._producer.passes_gradient  # pyright: ignore[reportAttributeAccessIssue]


def has_frozen_layer(tensor: Tensor) -> bool:
    """Check whether a traced tensor depends on a layer that its gradient does not pass.

    A straight-through estimator also stops a gradient, but leads it through all layers.
    """
    passed = set(map(id, _iter_passed_operations(tensor)))
    operations = iter_all_operations(tensor)
    return any(LAYER_NAME_PATTERN.search(x.name) and id(x) not in passed for x in operations)


def stops_only_factors(tensor: Tensor) -> bool:
    """Check whether a traced tensor's gradient misses only factors, such as attention weights."""
    return has_gradient(tensor) and all(
        operation.is_layer or all(x.passes_gradient for x in operation.inputs)
        for operation in _iter_passed_operations(tensor)
    )


def _iter_passed_operations(tensor: Tensor) -> Iterator[Operation]:
    reached = iter_last_operations(tensor, lambda operation: not operation.passes_gradient)
    return (operation for operation in reached if operation.passes_gradient)
