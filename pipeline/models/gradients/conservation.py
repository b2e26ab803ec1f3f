"""Measure whether a backward pass conserves a network's output, as LRP and LibraGrad promise.

Their rules make each step f linear around the image, apart from its bias f(0). The output is then

    image x gradient + the sum over all steps of f(0) x gradient.

A step without a rule, a branch without a gradient and a backward pass of the user's own all break
this equation.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves, tree_map
from torch.utils.weak import WeakIdKeyDictionary

from .function_overrides import FunctionOverrides, Override, is_in_place
from .graphs import add_note, count_notes, varies_with_input

N_DIRECTIONS = 2
"""The equation is tested for this many random combinations of the outputs."""
MAX_STEP_ERROR = 0.02
LEAK_TOPIC = "leak"
LAYERS = ("linear", "conv2d", "matmul", "einsum", "mm", "bmm")
OUTPUT_ACTIVATIONS = ("softmax", "log_softmax", "sigmoid", "log_sigmoid", "softplus", "exp")
"""After the last layer, these functions turn the logits into the network's output."""
CLAMPS = ("hardtanh", "relu6", "clamp", "clip", "clamp_min", "clamp_max")
"""Without a rule, the bias of these functions is their limit, wherever it is reached."""


class Imbalance(NamedTuple):
    """The error of the equation relative to its terms, and the functions that are not linear."""

    error: float
    functions: list[str]


def measure_imbalance(
    module: nn.Module, x_1CHW: Tensor, rules: Mapping[Any, Override], *, names_steps: bool = False
) -> Imbalance:
    """Test the equation on one image. `names_steps` also tests each step, which is slower."""
    x_1CHW = x_1CHW.clone().requires_grad_(True)
    recorder = _BiasRecorder(rules, names_steps=names_steps)
    with FunctionOverrides(rules), recorder:
        output = module(x_1CHW.clone())
    logits = output if recorder.logits is None else recorder.logits
    if not varies_with_input(logits):  # The method itself reports that there is no gradient.
        return Imbalance(0.0, [])
    generator, errors = torch.Generator().manual_seed(0), []
    for _ in range(N_DIRECTIONS):
        parts = logits.float() * torch.randn(logits.shape, generator=generator).to(logits.device)
        gradient_1CHW, *biases = torch.autograd.grad(
            parts.sum(), [x_1CHW, *recorder.probes], retain_graph=True, materialize_grads=True
        )
        terms = [x_1CHW.float() * gradient_1CHW, *biases, -parts]
        terms_N = torch.cat([term.detach().float().flatten() for term in terms])
        errors.append(float((terms_N.sum().abs() / terms_N.norm()).nan_to_num()))
    return Imbalance(max(errors), sorted(count_notes(logits, LEAK_TOPIC)))


class _BiasRecorder(TorchFunctionMode):
    """Adds `probe` x f(0) to each step's output, where the probe is a parameter of value 0.

    Attributes:
        probes: Their gradients are the contributions of the biases.
        logits: The input of the activation after the last layer, if there is one.
    """

    def __init__(self, rules: Mapping[Any, Override], *, names_steps: bool):
        super().__init__()
        self.probes: list[Tensor] = []
        self.logits: Tensor | None = None
        self._rules = rules
        self._names_steps = names_steps
        self._activations: Any = WeakIdKeyDictionary()

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        kwargs = kwargs or {}
        inputs = list(filter(self._is_activation, tree_leaves((args, kwargs))))
        if not inputs:
            return func(*args, **kwargs)
        name = getattr(func, "__name__", "").strip("_")
        # A gate is followed by a product with the values that it weights.
        if name in LAYERS or (name == "mul" and len(inputs) > 1):
            self.logits = None
        elif name in OUTPUT_ACTIVATIONS and self.logits is None:
            self.logits = inputs[0].clone()
        if name in CLAMPS and func not in self._rules:
            before = inputs[0].detach().clone()
            output = func(*args, **kwargs)
            self._activations[output] = True
            return self._add_probe(output, output.detach() * (output != before), in_place=False)

        in_place = is_in_place(func)
        blank_args, blank_kwargs = tree_map(self._blank, (args, kwargs))
        if in_place:
            blank_args = (blank_args[0].detach().clone(), *blank_args[1:])
        result = func(*args, **kwargs)
        outputs = args[0] if in_place else result
        if not any(map(_is_float, tree_leaves(outputs))):
            return result
        with torch.no_grad():
            biases = func(*blank_args, **blank_kwargs)
        # A step that adds a branch without a gradient is not itself at fault.
        is_tested = (
            self._names_steps and not in_place and all(map(varies_with_input, (result, *inputs)))
        )
        if is_tested and not _is_linear(func, args, kwargs, biases):
            add_note(result, LEAK_TOPIC, name)

        def record(output: Any, bias: Any) -> Any:
            if not _is_float(output) or (not output.requires_grad and torch.equal(output, bias)):
                return output
            output = self._add_probe(output, bias, in_place=in_place)
            self._activations[output] = True
            return output

        outputs = tree_map(record, outputs, blank_args[0] if in_place else biases)
        return result if in_place else outputs

    def _is_activation(self, x: Any) -> bool:
        """Return whether a value depends on the image, even if it has no gradient."""
        return _is_float(x) and (x in self._activations or varies_with_input(x))

    def _blank(self, x: Any) -> Any:
        return torch.zeros_like(x) if self._is_activation(x) else x

    def _add_probe(self, output: Tensor, bias: Tensor, *, in_place: bool) -> Tensor:
        bias = bias.nan_to_num(0, 0, 0)
        if not output.requires_grad or not bias.any():
            return output
        self.probes.append(probe := nn.Parameter(bias.new_zeros(())))
        return output.add_(probe * bias) if in_place else output + probe * bias


def _is_float(x: Any) -> bool:
    return isinstance(x, Tensor) and x.is_floating_point()


def _is_linear(func: Callable[..., Any], args: Any, kwargs: Any, bias: Tensor) -> bool:
    """Return whether input x gradient of one step adds up to its output without the bias."""
    scale = bias.new_ones((), requires_grad=True)
    args, kwargs = tree_map(
        lambda x: x.detach() * scale if varies_with_input(x) else x,
        (args, kwargs),
    )
    change = (func(*args, **kwargs) - bias.nan_to_num(0, 0, 0)).float()
    total = (change * change.detach()).sum()
    (attributed,) = torch.autograd.grad(total, scale, materialize_grads=True)
    return not (attributed - total).abs() > MAX_STEP_ERROR * total
