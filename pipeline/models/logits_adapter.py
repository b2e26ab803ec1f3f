"""Adapt a network with unusual inputs or outputs, so that it maps a batch of images to logits."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves, tree_map_only

from .final_softmax import SoftmaxRecorder
from .frozen_layers import GradientStops, ignore_gradient_stops
from .layers import copy_shallowly

OutputStep = Callable[[Any], Any]
"""One step from a network's output towards logits, such as selecting a key or taking the log."""
MAX_IMAGES_WITH_GRAPH = 4
"""The engine's batches are sized for passes that keep no activations."""


class LogitsOf(nn.Module):
    """Calls a network in a way that it supports, and converts its output to logits.

    Args:
        network: The network.
        steps: The functions that are applied to the network's output, in order.
        copy_input: Whether to pass a contiguous copy of the images. A network needs a copy if it
            changes its input in place or calls `view` on it.
        one_at_a_time: Whether to call the network separately for each image.
        detach_input: Whether to detach the images, for a network that passes no gradient back.
        input_dtype: The dtype of the network's input, if it differs from that of the weights.
        needs_gradients: Whether the forward pass fails without them, as when it hooks a tensor.
        gradient_stops: The uses of `no_grad` and `detach` that a pass with gradients ignores.
        has_frozen_branch: Whether the network's own gradient passes some layers, but not others.
        has_backward_rules: Whether it misses only factors, as the rules of LRP for attention do.
            A user's function may rely on them, so its copy of the network keeps the stops.

    Attributes:
        softmax_width: The number of classes if the input of the network's final softmax replaces
            the result of `steps`, and otherwise 0. See `skip_softmax`.
        reads_range_of_batch: Whether only an image with larger values affects the others.
    """

    softmax_width = 0
    reads_range_of_batch = False
    _wraps_only_to_skip = False

    def __init__(
        self,
        network: nn.Module,
        steps: Sequence[OutputStep],
        *,
        copy_input: bool = False,
        one_at_a_time: bool = False,
        detach_input: bool = False,
        input_dtype: torch.dtype | None = None,
        needs_gradients: bool = False,
        gradient_stops: GradientStops = frozenset(),
        has_frozen_branch: bool = False,
        has_backward_rules: bool = False,
    ):
        super().__init__()
        self.network = network
        self.steps = tuple(steps)
        self.copy_input = copy_input
        self.one_at_a_time = one_at_a_time
        self.detach_input = detach_input
        self.input_dtype = input_dtype
        self.needs_gradients = needs_gradients
        self.gradient_stops = gradient_stops
        self.has_frozen_branch = has_frozen_branch
        self.has_backward_rules = has_backward_rules
        self.training = getattr(network, "training", False)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Run the network and the output steps.

        It returns the logits (B, K), or the logit maps (B, K, h, w) of a segmenter.
        """
        if self.one_at_a_time and len(x_BCHW) > 1:
            return torch.cat([self(x_1CHW) for x_1CHW in x_BCHW.split(1)])
        if self.needs_gradients and not (torch.is_grad_enabled() and x_BCHW.requires_grad):
            with torch.inference_mode(False), torch.enable_grad():
                pieces = x_BCHW.split(MAX_IMAGES_WITH_GRAPH)
                return torch.cat(
                    [
                        self.forward(x.detach().clone().requires_grad_().clone()).detach()
                        for x in pieces
                    ]
                )
        if self.detach_input and not self.needs_gradients:
            x_BCHW = x_BCHW.detach()
        thaws = bool(self.gradient_stops) and x_BCHW.requires_grad and torch.is_grad_enabled()
        if self.copy_input or thaws:
            x_BCHW = x_BCHW.to(copy=True, memory_format=torch.contiguous_format)
        if self.input_dtype is not None:
            x_BCHW = x_BCHW.to(self.input_dtype)
        recorder = SoftmaxRecorder(self.softmax_width) if self.softmax_width else None
        with (
            recorder or nullcontext(),
            ignore_gradient_stops(self.gradient_stops) if thaws else nullcontext(),
        ):
            output = self.network(x_BCHW)
        if self.needs_gradients or thaws:
            detach_stored_tensors(self.network)
        if recorder is not None:
            return recorder.collect_logits(len(x_BCHW))
        for step in self.steps:
            output = step(output)
        if output.ndim == 4 and min(output.shape[2:]) > 1:
            return output
        # Some networks return (B, K, 1, 1), or (K,) for a single image.
        return output.reshape(len(x_BCHW), -1)


def skip_softmax(module: nn.Module, select_output: OutputStep, n_classes: int) -> LogitsOf:
    """Return an adapter that gives the logits before the final softmax of an adapted network."""
    is_adapter = isinstance(module, LogitsOf)
    adapter = copy_shallowly(module) if is_adapter else LogitsOf(module, [select_output])
    adapter.softmax_width, adapter._wraps_only_to_skip = n_classes, not is_adapter
    return adapter


def restore_softmax(module: nn.Module) -> nn.Module:
    """Undo `skip_softmax`, so that the result gives log-probabilities. Other modules stay."""
    if not (isinstance(module, LogitsOf) and module.softmax_width):
        return module
    if module._wraps_only_to_skip:
        return module.network
    adapter = copy_shallowly(module)
    adapter.softmax_width = 0
    return adapter


def detach_stored_tensors(network: nn.Module) -> None:
    """Detach the activations that layers keep, which would hold the graph and prevent a copy."""
    for layer in network.modules():
        for name, value in vars(layer).items():
            is_container = isinstance(value, list | tuple | dict) and bool(value)
            if (is_container or isinstance(value, Tensor)) and any(
                isinstance(item, Tensor) and not item.is_leaf for item in tree_leaves(value)
            ):
                vars(layer)[name] = tree_map_only(Tensor, Tensor.detach, value)
