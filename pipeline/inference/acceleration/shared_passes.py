"""Run a CNN so that whatever the rows of a batch have in common is computed once.

If masked images differ in one of 49 patches, three fifths of ResNet-50's arithmetic is the same for
them. The layers are applied to `SharedMaps` until the receptive fields are so large that little is
shared, or until a layer is not known to be local. The rest of the network runs as usual.
"""

import logging
import operator
from dataclasses import replace
from typing import Any

import numpy as np
import torch
from torch import Tensor, fx, nn
from torch.nn.functional import max_pool2d, relu
from torch.nn.modules.utils import _pair
from torch.utils.flop_counter import FlopCounterMode

from ...models.conv_fusion import FUSED_FLOP_FORMULAS, ONEDNN_ACTIVATION_NAMES, reproduces_logits
from .packed_convs import PackedConv
from .shared_maps import MAX_ROWS, SharedMaps, Window, find_shared_pixels

logger = logging.getLogger(__name__)

MAX_STORED_PIXELS = 0.4
"""A batch with a larger fraction of distinct pixels, such as one or two images, is not shared."""
MAX_CHANGED_PIXELS = 0.12
"""Rows that typically differ in more pixels, such as a few points of a curve, are faster alone."""
MAX_STORED_FRACTION = 0.75
"""With more distinct vectors, gathering their windows costs more than sharing saves."""
MAX_TRIAL_COST = 0.8
"""A network shares its passes only if the trial then takes at most this fraction of the FLOPs."""
TRIAL_ROWS = 3
TRIAL_GRID = 7
POINTWISE_LAYERS = (*ONEDNN_ACTIVATION_NAMES, nn.LeakyReLU, nn.GELU)
POINTWISE_FUNCTIONS = (relu, torch.relu, operator.add, torch.add)


class SharingNetwork(nn.Module):
    """A network for inference only, which computes each distinct part of a batch once.

    It wraps a result of `pack_convolutions`.
    """

    def __init__(self, packed: fx.GraphModule):
        super().__init__()
        self.packed = packed

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Compute the outputs of the packed network.

        Similar images should be next to each other.
        """
        if len(x_BCHW) > MAX_ROWS:
            return torch.cat([self(part_BCHW) for part_BCHW in x_BCHW.split(MAX_ROWS)])
        pixels = find_shared_pixels(x_BCHW.detach())
        stored_B = pixels.sharing.stored_fraction_B
        if stored_B.mean() > MAX_STORED_PIXELS or np.median(stored_B) > MAX_CHANGED_PIXELS:
            return self.packed(x_BCHW)
        interpreter = _SharingInterpreter(self.packed)
        interpreter.extra_traceback = False  # The engine recognises errors by their messages.
        return interpreter.run(pixels)


@torch.no_grad()
def share_passes(packed: fx.GraphModule, x_1CHW: Tensor) -> SharingNetwork | None:
    """Let a CNN share work between the rows of a batch, if a trial shows that this saves enough.

    The decision rests on counted operations, so it is the same on every machine.

    The result is None if the outputs change, or if too few of the first layers are local, as with
    attention, squeeze-and-excitation or depthwise convolutions.
    """
    x_BCHW = x_1CHW.repeat(TRIAL_ROWS, 1, 1, 1).contiguous(memory_format=torch.channels_last)
    height, width = (size // TRIAL_GRID for size in x_BCHW.shape[2:])
    for row in range(1, TRIAL_ROWS):
        x_BCHW[row, :, (row - 1) * height : row * height, :width] = 0
    network = SharingNetwork(packed)
    with FlopCounterMode(display=False, custom_mapping=FUSED_FLOP_FORMULAS) as plain:
        expected_BD = packed(x_BCHW)
    try:
        with FlopCounterMode(display=False, custom_mapping=FUSED_FLOP_FORMULAS) as shared:
            is_equal = reproduces_logits(network, x_BCHW, expected_BD)
    except Exception as error:
        logger.debug("The passes are not shared: %s", error)
        return None
    is_cheaper = shared.get_total_flops() <= MAX_TRIAL_COST * plain.get_total_flops()
    return network if is_equal and is_cheaper else None


class _SharingInterpreter(fx.Interpreter):
    """Runs a graph on `SharedMaps`, and expands them for each node that needs ordinary maps."""

    def run_node(self, n: fx.Node) -> Any:
        """Return the value of a node, as `SharedMaps` where that is possible and worthwhile."""
        shared_inputs = [node for node in n.all_input_nodes if type(self.env[node]) is SharedMaps]
        if not shared_inputs:
            return super().run_node(n)
        if (result := self._run_shared(n)) is not None:
            return result
        for node in shared_inputs:
            self.env[node] = self.env[node].expand()
        return super().run_node(n)

    def _run_shared(self, node: fx.Node) -> SharedMaps | None:
        """Apply a local layer to the stored vectors, or return None if the node needs all rows."""
        inputs, options = self.fetch_args_kwargs_from_env(node)
        if any(type(maps) is not SharedMaps for maps in inputs) or not inputs:
            return None
        if node.op == "call_function" and node.target in POINTWISE_FUNCTIONS:
            return _apply_pointwise(node.target, *inputs, **options)
        if node.op != "call_module" or options:
            return None
        layer = self.fetch_attr(str(node.target))
        if isinstance(layer, PackedConv):
            return _convolve(layer, *inputs)
        if type(layer) is nn.MaxPool2d:
            return _pool(layer, *inputs)
        is_fixed_norm = type(layer) is nn.BatchNorm2d and layer.running_mean is not None
        if is_fixed_norm or type(layer) in POINTWISE_LAYERS:
            return _apply_pointwise(layer, *inputs)
        return None


def _convolve(
    conv: PackedConv, x: SharedMaps, residual: SharedMaps | None = None
) -> SharedMaps | None:
    """Compute the distinct outputs of a convolution, or return None if that saves nothing."""
    if conv.window is None:
        return None
    sharing = x.sharing.follow(conv.window)
    if residual is not None:
        if residual.sharing.twins_BHW.shape != sharing.twins_BHW.shape:
            return None
        sharing = sharing.intersect(residual.sharing)
    if sharing.stored_fraction > MAX_STORED_FRACTION:
        return None
    residual_lines = None if residual is None else residual.gather_windows(sharing, Window())
    windows = x.gather_windows(sharing, conv.window)
    return SharedMaps(conv.convolve_windows(windows, residual_lines), sharing)


def _pool(pool: nn.MaxPool2d, x: SharedMaps) -> SharedMaps | None:
    """Compute the distinct outputs of a max pooling, or return None for unusual settings."""
    if pool.ceil_mode or pool.return_indices or _pair(pool.dilation) != (1, 1):
        return None
    window = Window(_pair(pool.kernel_size), _pair(pool.stride), _pair(pool.padding))
    sharing = x.sharing.follow(window)
    return SharedMaps(
        max_pool2d(x.gather_windows(sharing, window, -torch.inf), window.size), sharing
    )


def _apply_pointwise(
    function: Any, x: SharedMaps, *others: SharedMaps, **options: Any
) -> SharedMaps | None:
    """Apply a function that reads each position on its own, or return None if it broadcasts."""
    if not others:
        return replace(x, lines=function(x.lines, **options))
    sharing = x.sharing
    for other in others:
        if other.sharing.twins_BHW.shape != sharing.twins_BHW.shape:
            return None
        sharing = sharing.intersect(other.sharing)
    lines = (maps.gather_windows(sharing, Window()) for maps in (x, *others))
    return SharedMaps(function(*lines, **options), sharing)
