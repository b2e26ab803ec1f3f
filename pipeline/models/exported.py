"""Make the graph that `torch.export` has recorded behave like an ordinary network."""

import copy
from typing import Any

import torch
from torch import Tensor, fx, nn

from ..errors import UsageError
from .batch_limits import BatchLimits, map_within_limits

MAP_LAYER = "last_feature_map"
"""The name of the layer that is inserted into a graph for CAM methods."""
TOKEN_OPERATIONS = ("linear", "matmul", "bmm", "attention")


class ExportedNetwork(nn.Module):
    """Runs an exported graph on batches of any size, and exposes its last feature map.

    The weights are shared with the graph. Batches outside `batch_limits` are split and padded.
    `map_hw` is the size of the output of `MAP_LAYER`, or None if the graph is not a CNN.
    """

    def __init__(self, graph_module: Any):
        super().__init__()
        graph = copy.deepcopy(graph_module.graph)
        batch_size, *input_size = _read_input_shape(graph)
        _check_eval_mode(graph)
        self.input_size = tuple(map(_get_example_size, input_size))
        self.batch_limits = _read_batch_limits(batch_size, graph_module.range_constraints)
        self.network = fx.GraphModule(graph_module, graph)
        self.map_hw = None
        if map_node := _find_last_feature_map(graph):
            self.map_hw = _get_shape(map_node)[2:]
            self._expose_output(map_node)

    def forward(self, x_BCHW: Tensor) -> Any:
        """Run the graph."""
        # The graph may view tensors in ways that are valid only for the layout of its example.
        return map_within_limits(self.network, self.batch_limits, x_BCHW.contiguous())

    def _expose_output(self, node: fx.Node) -> None:
        """Pass the output of a node through the new layer `MAP_LAYER`, which hooks can watch."""
        self.network.add_submodule(MAP_LAYER, nn.Identity())
        with node.graph.inserting_after(node):
            layer_node = node.graph.call_module(MAP_LAYER, (node,))
        node.replace_all_uses_with(layer_node, lambda user: user is not layer_node)
        self.network.recompile()


def is_exported_graph(module: Any) -> bool:
    """Check whether an object is the result of `ExportedProgram.module()`."""
    return isinstance(module, fx.GraphModule) and hasattr(module, "range_constraints")


def _read_input_shape(graph: fx.Graph) -> tuple[Any, ...]:
    """Return the sizes (B, C, H, W) of the graph's only input, which may be symbolic."""
    inputs = [node.meta.get("val") for node in graph.find_nodes(op="placeholder")]
    if len(inputs) != 1 or not isinstance(inputs[0], Tensor) or inputs[0].ndim != 4:
        shapes = [tuple(value.shape) if isinstance(value, Tensor) else value for value in inputs]
        raise UsageError(
            f"model: The exported program has the inputs {shapes}, not one batch of images "
            "(B, C, H, W). Export a module whose only argument is such a batch."
        )
    return tuple(inputs[0].shape)


def _check_eval_mode(graph: fx.Graph) -> None:
    """Raise UsageError if a batch norm ignores its running statistics, as it does in training."""
    for node in graph.nodes:
        schema = getattr(node.target, "_schema", None)
        if schema is None or "batch_norm" not in schema.name:
            continue
        arguments = dict(zip((item.name for item in schema.arguments), node.args, strict=False))
        if arguments.get("training") and arguments.get("running_mean") is not None:
            raise UsageError(
                "model: The program was exported in training mode, so its batch norms use the "
                "statistics of each batch. Call eval() on the module, and export it again."
            )


def _read_batch_limits(batch_size: Any, range_by_symbol: Any) -> BatchLimits:
    """Return the allowed batch sizes. A derived size, such as `2 * n`, counts as fixed."""
    allowed = None if isinstance(batch_size, int) else range_by_symbol.get(batch_size.node.expr)
    if allowed is None or not batch_size.node.expr.is_Symbol:  # pyright: ignore[reportAttributeAccessIssue]
        fixed_size = _get_example_size(batch_size)
        return fixed_size, fixed_size
    is_bounded = allowed.upper < torch.iinfo(torch.int32).max
    return max(1, int(allowed.lower)), int(allowed.upper) if is_bounded else None


def _get_example_size(size: Any) -> int:
    """Return a fixed size, or the value that a symbolic size had during the export."""
    return size if isinstance(size, int) else int(size.node.hint)


def _get_shape(node: Any) -> tuple[int, ...]:
    """Return the shape of a node's output during the export. It is empty for a non-tensor."""
    value = getattr(node, "meta", {}).get("val")
    return tuple(map(_get_example_size, value.shape)) if isinstance(value, Tensor) else ()


def _find_last_feature_map(graph: fx.Graph) -> fx.Node | None:
    """Return the last node with the channels-first output of the last spatial convolution.

    Later nodes count if they keep its grid, or its channels on a smaller grid. The result is None
    if the network goes on to process tokens, as a transformer does after its patch embedding.
    """
    last_map = None
    conv_shape: tuple[int, ...] = ()
    follows_tokens = False
    for node in graph.nodes:
        if node.op != "call_function" or not node.users:
            continue
        name, shape = str(node.target), _get_shape(node)
        if any(part in name for part in TOKEN_OPERATIONS) and len(shape) > 2:
            follows_tokens = True
        elif len(shape) == 4 and max(shape[2:]) > 1:
            if "conv" in name:
                conv_shape = shape
            elif not conv_shape or not _continues_map(name, shape, conv_shape):
                continue
            last_map, follows_tokens = node, False
    return None if follows_tokens else last_map


def _continues_map(operation: str, shape: tuple[int, ...], conv_shape: tuple[int, ...]) -> bool:
    """Return whether an output (B, D, h, w) has a convolution's grid, or is pooled from it."""
    if shape[2:] == conv_shape[2:]:
        return shape[1] == conv_shape[1] or shape[1] != shape[2]  # Not (B, h, w, D) with D = w.
    return "pool" in operation and shape[1] == conv_shape[1]
