"""Record the output shape of every layer, and how much of each output the logits depend on."""

from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn

from .layers import watch_outputs
from .map_layouts import Axes


@dataclass(eq=False)
class LayerOutput:
    """A description of the last tensor that a module returned during one forward pass.

    Attributes:
        name: The dotted path of the module.
        depth: The number of calls of layers with weights up to and including this call.
        used_fraction_channels_first: The fraction of positions with a non-zero gradient, if the
            second axis holds the channels.
        used_fraction_channels_last: The same fraction, if the last axis holds the channels.
    """

    name: str
    module: nn.Module
    shape: tuple[int, ...]
    depth: int
    used_fraction_channels_first: float = 0.0
    used_fraction_channels_last: float = 0.0

    @property
    def is_image(self) -> bool:
        """Whether the shape could be that of feature maps (B, D, h, w), with h or w above 1."""
        return len(self.shape) == 4 and max(self.shape[2:]) > 1

    @property
    def is_sequence(self) -> bool:
        """Whether the tensor has three axes, as a sequence of tokens has."""
        return len(self.shape) == 3

    @property
    def is_used(self) -> bool:
        """Whether a non-zero gradient was recorded at any position."""
        return self.used_fraction_channels_first > 0 or self.used_fraction_channels_last > 0

    def get_used_fraction(self, axes: Axes) -> float:
        """Return the fraction of the output's positions on which a logit depends.

        It is 0 if no gradient was recorded.
        """
        if axes in ("BDhw", "BDL"):
            return self.used_fraction_channels_first
        return self.used_fraction_channels_last

    def record_gradient(self, gradient: Tensor) -> None:
        """Store the fraction of positions with a non-zero gradient, for both channel axes.

        A gradient is ignored unless it has three or four axes.
        """
        if gradient.ndim in (3, 4):
            is_nonzero = gradient != 0
            self.used_fraction_channels_first = float(is_nonzero.any(1).float().mean())
            self.used_fraction_channels_last = float(is_nonzero.any(-1).float().mean())


def record_layer_outputs(
    module: nn.Module, x_BCHW: Tensor, *, with_gradients: bool
) -> list[LayerOutput]:
    """Run a network once and describe the output of each of its modules.

    It returns an entry for each module that returns a tensor, in the order of the modules' last
    calls.
    """
    outputs: dict[str, LayerOutput] = {}
    depth = 0
    head_input: Any = None  # The input of the latest layer with weights. The head is the last one.

    def record(name: str, layer: nn.Module, inputs: Any, output: Any) -> None:
        """Describe one call of a module, replacing the entry of any earlier call.

        An output that is not a tensor gets no entry. A layer with a weight matrix increases the
        depth.
        """
        nonlocal depth, head_input
        if name and any(weight.ndim > 1 for weight in layer.parameters(recurse=False)):
            depth += 1
            head_input = inputs[0] if inputs else None
        if isinstance(output, Tensor):
            outputs.pop(name, None)
            outputs[name] = LayerOutput(name, layer, tuple(output.shape), depth)
            if output.requires_grad:
                output.register_hook(outputs[name].record_gradient)

    with torch.inference_mode(False), torch.set_grad_enabled(with_gradients):
        with watch_outputs(dict(module.named_modules()), record):
            logits = module(x_BCHW.clone().requires_grad_(with_gradients))
        if with_gradients:
            _measure_used_fractions(list(outputs.values()), logits, head_input)
    return list(outputs.values())


def _measure_used_fractions(outputs: list[LayerOutput], logits: Tensor, head_input: Any) -> None:
    """Run the backward pass that makes the hooks of `outputs` record their gradients.

    If the logits have no gradient, every position counts as used. If the first logit's gradient
    reaches no layer, a second pass starts from the head's input.
    """
    if not logits.requires_grad:
        # The network builds no graph, so only gradient-free methods can use it. Accept any layer.
        for output in outputs:
            output.record_gradient(torch.ones(output.shape))
        return
    logits.flatten()[0].backward(retain_graph=True)
    reached_a_layer = any(output.is_used for output in outputs if output.name)
    if not reached_a_layer and isinstance(head_input, Tensor) and head_input.requires_grad:
        head_input.flatten()[0].backward()  # The weights of an untrained head may all be zero.
