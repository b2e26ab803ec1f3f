"""Make a function's copy of the network return the logits that the built-in methods explain.

The copy keeps its own layers, and any container in which it returns its output.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import reduce
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves, tree_map_only
from torch.utils.hooks import RemovableHandle

from ...models import Model
from ...models.final_softmax import SoftmaxRecorder
from ...models.layers import make_example_image, replace_submodule, watch_outputs
from ...models.logits_adapter import LogitsOf, OutputStep
from ...models.outputs import expand_binary_logit, invert_sigmoid, invert_softmax

ACTIVATIONS = (nn.Softmax, nn.LogSoftmax, nn.Sigmoid)


def ends_in_activation(model: Model) -> bool:
    """Check whether the built-in methods undo or skip a final softmax, log-softmax or sigmoid."""
    return model.skips_softmax or bool({invert_softmax, invert_sigmoid} & {*get_steps(model)})


def get_steps(model: Model) -> Sequence[OutputStep]:
    """Return the steps from the network's output to the logits. The first one selects a tensor."""
    return model.unmerged_module.steps if isinstance(model.unmerged_module, LogitsOf) else ()


@torch.no_grad()
def remove_activation_layer(model: Model, network: nn.Module) -> nn.Module | None:
    """Return the model's network without the layer of its final activation, if it has one.

    A function that runs only a part, such as `model.classifier(features)`, then gets logits too.
    """
    calls: list[tuple[str, Any]] = []
    layers = {name: x for name, x in network.named_modules() if isinstance(x, ACTIVATIONS)}
    if not layers:
        return None
    image_1CHW = make_example_image(model.preprocessing["input_size"])
    with watch_outputs(layers | {"": network}, lambda name, *call: calls.append((name, call[2]))):
        model.unmerged.module(image_1CHW.to(model.device, model.dtype))
    selected, names = get_steps(model)[0](calls.pop()[1]), [name for name, _ in calls]
    for name, output in calls:
        if output is selected and names.count(name) == 1:
            return replace_submodule(network, name, nn.Identity())
    return None


@contextmanager
def return_logits(model: Model, network: nn.Module) -> Iterator[None]:
    """Let a copy of the model's network return logits in place of its activated output."""
    select, *steps = (step for step in get_steps(model) if step is not expand_binary_logit)
    width = getattr(model.unmerged_module, "softmax_width", 0)
    recorders: list[SoftmaxRecorder] = []

    def begin(*_: Any) -> None:
        if width:
            recorders.append(SoftmaxRecorder(width).__enter__())

    def convert(_: nn.Module, inputs: Any, output: Any) -> Any:
        recorder = recorders.pop() if recorders else None
        if recorder:
            recorder.__exit__(None, None, None)
        if output is None:  # The network has raised an error.
            return None
        activated = select(output)
        if recorder:
            logits = recorder.collect_logits(activated.numel() // width)
        else:
            logits = reduce(lambda value, step: step(value), steps, activated)
        return _replace_tensor(output, activated, logits.reshape(activated.shape))

    with (
        network.register_forward_pre_hook(begin),
        network.register_forward_hook(convert, always_call=True),
    ):
        yield


def convert_logits(model: Model, step: OutputStep, network: nn.Module) -> RemovableHandle:
    """Apply a step to the logits of a copy of the network, within a `with` block."""

    def convert(_: nn.Module, inputs: Any, output: Any) -> Any:
        given = output if isinstance(output, Tensor) else get_steps(model)[0](output)
        return _replace_tensor(output, given, step(given))

    return network.register_forward_hook(convert)


def _replace_tensor(output: Any, old: Tensor, new: Tensor) -> Any:
    """Put `new` in the place of `old` in a network's output, or return it if `old` is not there."""
    if not any(leaf is old for leaf in tree_leaves(output)):
        return new
    return tree_map_only(Tensor, lambda leaf: new if leaf is old else leaf, output)
