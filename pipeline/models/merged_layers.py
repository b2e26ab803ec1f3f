"""Relate a user's network to its faster copy, in which norms and activations are merged.

The copy has the same logits and layer names, but a convolution there also does the work of the
layers after it. Code that looks inside a network must therefore get the original.
"""

import copy
from collections.abc import Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from .conv_fusion import ONEDNN_ACTIVATION_NAMES
from .layers import enter_all, get_module_device, get_module_dtype, make_example_image

ORIGINAL_LAYERS = {"layers": "original"}
"""A part of the fingerprint of the results for which earlier releases have misread a layer."""


class MergedNetwork(NamedTuple):
    """A network with merged layers, and its original, which need not be on the device yet."""

    merged: nn.Module
    original: nn.Module


def copy_merged_weights(merged: nn.Module, original: nn.Module) -> MergedNetwork:
    """Give a copy of the original the logits of a merged network whose weights have changed."""
    original = copy.deepcopy(original)
    merged_layers = dict(merged.named_modules(remove_duplicate=False))
    for name, layer in original.named_modules():
        counterpart = merged_layers.get(name)
        if isinstance(layer, nn.BatchNorm2d) and not isinstance(counterpart, nn.BatchNorm2d):
            layer.reset_parameters()  # The convolution before it now does its work.
            layer.get_buffer("running_var").sub_(layer.eps)
        elif counterpart is not None:
            for weight_name, weight in counterpart.named_parameters(recurse=False):
                setattr(layer, weight_name, weight)
    return MergedNetwork(merged, original)


class OutputUse(NamedTuple):
    """What the following layers do with a layer's output. It is the same on every device.

    Attributes:
        is_mergeable: Whether a norm or an activation reads it that a copy may merge with the layer.
        is_overwritten: Whether the network changes it in place.
    """

    is_mergeable: bool
    is_overwritten: bool


@torch.inference_mode(False)
@torch.no_grad()
def trace_output_use(original: nn.Module, path: str, size: Sequence[int]) -> OutputUse:
    """Run a network on an input (C, H, W), and follow the output of the layer at a path."""
    layer = original.get_submodule(path)
    x_1CHW = make_example_image(size).to(get_module_device(original), get_module_dtype(original))
    outputs: list[tuple[Tensor, int]] = []
    readers: list[nn.Module] = []

    def record_output(_: nn.Module, inputs: Any, output: Any) -> None:
        if isinstance(output, Tensor) and not output.is_inference():
            outputs.append((output, output._version))

    def record_reader(reader: nn.Module, inputs: Any) -> None:
        if any(x is output and x._version == seen for x in inputs for output, seen in outputs):
            readers.append(reader)

    hooks = (
        part.register_forward_pre_hook(record_reader)
        for part in original.modules()
        if isinstance(part, (nn.BatchNorm2d, *ONEDNN_ACTIVATION_NAMES))
    )
    with layer.register_forward_hook(record_output), enter_all(hooks):
        original(x_1CHW)
    return OutputUse(
        is_mergeable=bool(readers) and isinstance(layer, nn.Conv2d | nn.BatchNorm2d | nn.Identity),
        is_overwritten=any(output._version != seen for output, seen in outputs[-1:]),
    )
