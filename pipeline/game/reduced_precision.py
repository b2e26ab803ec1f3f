"""Evaluate coalitions with a bf16 copy of the model.

On a CPU, bf16 is no faster than fp32, so the copy only simulates it: the weights and the output of
every layer are rounded to bf16, and sums are computed in fp32.
"""

import copy
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakKeyDictionary

import torch
from torch import Tensor, nn

from ..engine import ForwardCounter, ProgramWrapper, Request
from ..models import Model
from .program import CoalitionProgram, CoalitionRows
from .queries import Coalitions, GameContext

_REDUCED_PRECISION_MODELS: WeakKeyDictionary[nn.Module, Model] = WeakKeyDictionary()


@dataclass(frozen=True)
class ReducedPrecisionQuery:
    """A query that evaluates coalitions with the bf16 copy of the model.

    Attributes:
        coalitions: The query to answer in reduced precision.
    """

    coalitions: Coalitions

    @property
    def sets(self) -> int:
        """The number of coalitions. Each counts as a whole forward pass."""
        return self.coalitions.sets

    def at(self, context: GameContext) -> Request:
        """Return the usual request for the coalitions, with a program that runs the bf16 copy."""
        request = context.request(self.coalitions)
        program = ReducedPrecisionProgram(CoalitionProgram(request.program.masking))
        return replace(request, program=program)


@dataclass(frozen=True)
class ReducedPrecisionProgram(ProgramWrapper):
    """A wrapper that runs a coalition program on the bf16 copy of the model."""

    def launch(
        self, model: Model, pieces: list[CoalitionRows], count_forwards: ForwardCounter
    ) -> Any:
        """Cast the prepared images to the dtype of the copy, and launch the wrapped program."""
        reduced_model = get_reduced_precision_model(model)
        cast_pieces = [
            CoalitionRows(
                _cast_prepared_image(prepared, reduced_model.dtype), coalitions_CN, readout
            )
            for prepared, coalitions_CN, readout in pieces
        ]
        return self.program.launch(reduced_model, cast_pieces, count_forwards)


def get_reduced_precision_model(model: Model) -> Model:
    """Return the bf16 copy of a model, and create the copy on first use.

    Args:
        model: The model in full precision.

    Returns:
        A copy that all callers share and that lives as long as the model's module. It needs half as
        much memory as the model on a GPU, and the same amount on a CPU.
    """
    if model.module not in _REDUCED_PRECISION_MODELS:
        module = copy.deepcopy(model.module)
        if model.device.type == "cpu":
            _simulate_bf16(module)
        else:
            module = module.to(torch.bfloat16)
        _REDUCED_PRECISION_MODELS[model.module] = replace(model, module=module)
    return _REDUCED_PRECISION_MODELS[model.module]


def _simulate_bf16(module: nn.Module) -> None:
    """Round a module's weights to bf16 in place, and add hooks that round each layer's output.

    Floating-point buffers are rounded too. Only layers without submodules get a hook.
    """
    with torch.no_grad():
        for tensor in [*module.parameters(), *module.buffers()]:
            if tensor.is_floating_point():
                tensor.copy_(_round_to_bf16(tensor))
    for layer in module.modules():
        if not any(layer.children()):
            layer.register_forward_hook(lambda _layer, _inputs, output: _round_to_bf16(output))


def _round_to_bf16(value: Any) -> Any:
    """Round a float tensor to bf16 but keep its dtype. Return any other value unchanged."""
    return value.to(torch.bfloat16).to(value.dtype) if _is_float_tensor(value) else value


def _cast_prepared_image(prepared: Any, dtype: torch.dtype) -> Any:
    """Return a copy of a prepared image, which is a named tuple, with its float tensors cast."""
    return type(prepared)(
        *(item.to(dtype) if _is_float_tensor(item) else item for item in prepared)
    )


def _is_float_tensor(value: Any) -> bool:
    """Return whether a value is a tensor of floating-point numbers."""
    return isinstance(value, Tensor) and value.is_floating_point()
