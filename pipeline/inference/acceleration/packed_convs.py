"""Run a CNN's forward passes on the CPU with weights that are stored in oneDNN's own layout.

PyTorch converts the weights of every convolution to that layout in every call, which takes a third
of the time of a single image. The traced graph also lets a convolution add a residual connection
and apply the ReLU after it while its output is still in the CPU's cache.
The arithmetic is fp32, or that of an enclosing autocast.
"""

import copy
import logging
import operator
from typing import Any

import torch
from torch import Tensor, fx, nn
from torch.nn.functional import relu

from ...models.conv_fusion import (
    HAS_FUSED_CONV,
    NO_ACTIVATION,
    FusedConv,
    get_cpu_dtype,
    reproduces_logits,
)
from ...models.customisation import has_customised_layers
from .shared_maps import Window

logger = logging.getLogger(__name__)

MIN_CONV_WEIGHTS = 1_000_000
"""With fewer weights, converting them in each call costs next to nothing."""


def can_run_packed() -> bool:
    """Return False under autocast on a CPU for which oneDNN has no convolutions in bfloat16."""
    return not torch.is_autocast_enabled("cpu") or torch.ops.mkldnn._is_mkldnn_bf16_supported()


class PackedConv(nn.Module):
    """A convolution for inference only, which holds its own copy of the weights.

    It needs explicit zero padding. `window` is None for a grouped or dilated convolution.
    """

    def __init__(self, conv: nn.Conv2d):
        super().__init__()
        self.activation_args = conv.activation_args if type(conv) is FusedConv else NO_ACTIVATION
        self._geometry = (conv.padding, conv.stride, conv.dilation, conv.groups)
        self._weight: Tensor = conv.weight.data
        self._weight_by_call: dict[tuple, Tensor] = {}
        self._weight_by_layout: dict[bytes, Tensor] = {}
        self._bias = conv.bias
        is_plain = conv.groups == 1 and conv.dilation == (1, 1)
        self.window = Window(conv.kernel_size, conv.stride, conv.padding) if is_plain else None  # type: ignore[arg-type]

    def forward(self, x_BCHW: Tensor, residual_BCHW: Tensor | None = None) -> Tensor:
        """Convolve the input.

        A residual is added to the output, and a ReLU then follows.
        """
        return self._convolve(x_BCHW, residual_BCHW, are_windows=False)

    def convolve_windows(self, x_BCHW: Tensor, residual_BCHW: Tensor | None = None) -> Tensor:
        """Convolve windows that lie side by side, without overlap or padding.

        The input comes from `SharedMaps.gather_windows`. A residual is followed by a ReLU.
        """
        return self._convolve(x_BCHW, residual_BCHW, are_windows=True)

    def _convolve(
        self, x_BCHW: Tensor, residual_BCHW: Tensor | None, *, are_windows: bool
    ) -> Tensor:
        """Call oneDNN with the packed weights."""
        geometry = self._geometry
        if are_windows:
            geometry = ((0, 0), self._weight.shape[2:], (1, 1), 1)
        dtype = get_cpu_dtype()
        convolve = torch.ops.mkldnn._convolution_pointwise
        bias = None if self._bias is None else self._bias.to(dtype)
        operands = (self._pack_weight(x_BCHW.shape, geometry, dtype), bias, *geometry)
        x_BCHW = x_BCHW.to(dtype)
        if residual_BCHW is None:
            return convolve(x_BCHW, *operands, *self.activation_args)
        residual_BCHW = residual_BCHW.to(dtype)
        return convolve.binary(x_BCHW, residual_BCHW, *operands, "add", None, "relu", [], None)

    def _pack_weight(self, shape: torch.Size, geometry: tuple, dtype: torch.dtype) -> Tensor:
        """Return the weights in the layout that oneDNN chooses for a call.

        The choice depends even on the batch size. oneDNN would convert any other layout in every
        call, which can take longer than the convolution. Calls with one layout share one copy.
        """
        call = (shape, geometry, dtype, torch.get_num_threads())
        if call not in self._weight_by_call:
            weight = self._weight.to(dtype)
            packed = torch.ops.mkldnn._reorder_convolution_weight(weight, *geometry, list(shape))
            layout = torch.ops.mkldnn._get_mkldnn_serialized_md(packed).numpy().tobytes()
            self._weight_by_call[call] = self._weight_by_layout.setdefault(layout, packed)
        return self._weight_by_call[call]


class _ConvTracer(fx.Tracer):
    """A tracer that keeps convolutions whole and leaves no trace of identities."""

    def is_leaf_module(self, m: nn.Module, module_qualified_name: str) -> bool:
        """Return whether a layer becomes one node of the graph."""
        if type(m) is nn.Identity:
            return False
        return isinstance(m, nn.Conv2d) or super().is_leaf_module(m, module_qualified_name)


@torch.no_grad()
def pack_convolutions(body: nn.Module, x_BCHW: Tensor) -> nn.Module | None:
    """Build a faster equivalent of a CNN for forward passes without gradients.

    The result does not follow later changes of the weights, or later hooks on `body`.

    `body` must be in eval mode and in fp32 on the CPU. The result is None if it has few
    convolutions, hooks or patched layers, or if the outputs change for `x_BCHW`, which needs at
    least two images.
    """
    convs: list[Any] = [layer for layer in body.modules() if _can_be_packed(layer)]
    n_weights = sum(conv.weight.numel() for conv in convs)
    if not HAS_FUSED_CONV or n_weights < MIN_CONV_WEIGHTS or has_customised_layers(body):
        return None
    for pack in (_pack_graph, _pack_layers):
        try:
            # Tracing runs the network's code, which may change its modules. The weights are shared.
            packed = pack(copy.deepcopy(body, {id(weight): weight for weight in body.parameters()}))
            if all(reproduces_logits(packed, x, body(x)) for x in (x_BCHW, x_BCHW[:1])):
                return packed
        except Exception as error:
            logger.debug("The convolutions are not packed: %s", error)
    return None


def _can_be_packed(layer: Any) -> bool:
    """Return whether a layer is a convolution that `PackedConv` reproduces."""
    if type(layer) not in (nn.Conv2d, FusedConv) or getattr(layer, "has_same_padding", False):
        return False
    return layer.padding_mode == "zeros" and not isinstance(layer.padding, str)


def _pack_layers(network: nn.Module) -> nn.Module:
    """Replace the convolutions of a network in place, and return the network."""
    for parent in list(network.modules()):
        for name, layer in parent.named_children():
            if _can_be_packed(layer):
                setattr(parent, name, PackedConv(layer))  # type: ignore[arg-type]
    return network


def _pack_graph(network: nn.Module) -> fx.GraphModule:
    """Trace a network, replace its convolutions, and merge residual connections into them."""
    traced = fx.GraphModule(network, _ConvTracer().trace(network))
    _pack_layers(traced)
    for node in list(traced.graph.nodes):
        if node.target in (operator.add, torch.add) and len(node.all_input_nodes) == 2:
            _merge_residual(traced, node)
    traced.recompile()
    return traced


def _merge_residual(network: fx.GraphModule, addition: fx.Node) -> None:
    """Replace relu(conv(x) + residual) with one call, if nothing else reads the steps between."""

    def get_layer(node: fx.Node) -> nn.Module | None:
        """Return the layer that a node calls."""
        return network.get_submodule(str(node.target)) if node.op == "call_module" else None

    if len(addition.users) != 1 or addition.kwargs:
        return
    (activation,) = addition.users
    if type(get_layer(activation)) is not nn.ReLU and activation.target not in (relu, torch.relu):
        return
    first, second = addition.all_input_nodes
    for conv, residual in ((first, second), (second, first)):
        layer = get_layer(conv)
        is_plain = isinstance(layer, PackedConv) and layer.activation_args is NO_ACTIVATION
        if is_plain and len(conv.users) == 1 and len(conv.args) == 1:
            with network.graph.inserting_before(activation):
                merged = network.graph.call_module(str(conv.target), (conv.args[0], residual))
            activation.replace_all_uses_with(merged)
            for node in (activation, addition, conv):
                network.graph.erase_node(node)
            return
