"""Answer coalitions with a bf16 copy of the model.

On a CPU, where bf16 is no faster, the copy simulates it: weights and what every layer returns are
rounded to bf16, sums are fp32's.
"""

import copy
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakKeyDictionary

import torch
from torch import Tensor, nn

from pipeline.engine import ForwardCounter, ProgramWrapper, Request
from pipeline.game import Coalitions, GameContext
from pipeline.game.session import CoalitionProgram, CoalitionRows
from pipeline.models import Model


@dataclass(frozen=True)
class ReducedPrecisionQuery:
    """A question: coalitions, in reduced precision."""

    coalitions: Coalitions

    @property
    def sets(self) -> int:
        """Each takes a forward."""
        return self.coalitions.sets

    def at(self, context: GameContext) -> Request:
        """The same rows of another program."""
        request = context.request(self.coalitions)
        return replace(
            request, program=ReducedPrecisionProgram(CoalitionProgram(request.program.masking))
        )


@dataclass(frozen=True)
class ReducedPrecisionProgram(ProgramWrapper):
    """A program over prepared images that runs the copy."""

    def launch(self, model: Model, pieces: list[CoalitionRows], spent: ForwardCounter) -> Any:
        """On the other model, with images in its dtype."""
        other = get_reduced_precision_model(model)
        cast = [CoalitionRows(_cast(p.prepared, other.dtype), *p[1:]) for p in pieces]
        return self.program.launch(other, cast, spent)


_REDUCED: WeakKeyDictionary[nn.Module, Model] = WeakKeyDictionary()


def get_reduced_precision_model(model: Model) -> Model:
    """The copy; kept as long as the model itself, beside which it takes half of its memory again,
    on a CPU the same."""
    if model.module not in _REDUCED:
        module = copy.deepcopy(model.module)
        module = _rounding(module) if model.device.type == "cpu" else module.to(torch.bfloat16)
        _REDUCED[model.module] = replace(model, module=module)
    return _REDUCED[model.module]


def _rounding(module: nn.Module) -> nn.Module:
    with torch.no_grad():
        for tensor in [*module.parameters(), *module.buffers()]:
            if tensor.is_floating_point():
                tensor.copy_(_rounded(tensor))
    for layer in module.modules():
        if not any(layer.children()):
            layer.register_forward_hook(lambda _layer, _given, found: _rounded(found))
    return module


def _rounded(found: Any) -> Any:
    floats = isinstance(found, Tensor) and found.is_floating_point()
    return found.to(torch.bfloat16).to(found.dtype) if floats else found


def _cast(prepared: Any, dtype: torch.dtype) -> Any:
    """A prepared image, a named tuple, whose tensors of numbers are of this dtype."""
    return type(prepared)(
        *(
            part.to(dtype) if isinstance(part, Tensor) and part.is_floating_point() else part
            for part in prepared
        )
    )
