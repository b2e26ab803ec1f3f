"""Read the autograd graph behind a tensor, and leave notes in it."""

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Any

from torch import Tensor, nn

MAX_WEIGHT_STEPS = 32
"""A tensor with a larger graph is not merely a transformed weight."""
GATE_STEPS = ("Sigmoid", "Hardsigmoid", "Softmax", "Rsqrt", "Reciprocal")
PASSIVE_STEPS = (
    *("View", "UnsafeView", "ReshapeAlias", "Unsqueeze", "Squeeze", "Expand", "Repeat", "Slice"),
    *("Select", "Permute", "Transpose", "Alias", "ToCopy", "Clone", "Add", "Rsub", "Mul"),
)
"""With one input that varies, these steps only reshape, scale or shift it."""


def varies_with_input(x: Any) -> bool:
    """Return whether a gradient flows from a value to anything but the network's parameters."""
    if not isinstance(x, Tensor) or not x.requires_grad:
        return False
    return _reaches_input(x.grad_fn) if x.grad_fn else not isinstance(x, nn.Parameter)


def is_gate(x: Tensor) -> bool:
    """Return whether a tensor is a sigmoid, a softmax or a reciprocal, in any shape."""
    nodes: list[Any] = [x.grad_fn] if x.grad_fn else []
    while len(nodes) == 1:
        step = nodes[0].name().partition("Backward")[0]
        if step not in PASSIVE_STEPS:
            return step in GATE_STEPS
        nodes = [node for node, _ in nodes[0].next_functions if node and _reaches_input(node)]
    return False


def add_note(x: Tensor, topic: str, note: str) -> Tensor:
    """Attach a note to the step that has computed a tensor, and return the tensor."""
    node: Any = x.grad_fn
    if node is not None:
        node.metadata[topic] = note
    return x


def count_notes(output: Tensor, topic: str) -> Counter[str]:
    """Count the notes of the steps through which the gradient of an output flows."""
    return Counter(filter(None, (node.metadata.get(topic) for node in _walk(output.grad_fn))))


def _reaches_input(node: Any) -> bool:
    nodes = list(islice(_walk(node), MAX_WEIGHT_STEPS))
    leaves = (node.variable for node in nodes if hasattr(node, "variable"))
    return len(nodes) == MAX_WEIGHT_STEPS or not all(isinstance(x, nn.Parameter) for x in leaves)


def _walk(last: Any) -> Iterator[Any]:
    pending, seen = [last], {None}
    while pending:
        if (node := pending.pop()) not in seen:
            seen.add(node)
            yield node
            pending += [earlier for earlier, _ in node.next_functions]
