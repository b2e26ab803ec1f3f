"""Call a user's function so that nothing it leaves behind reaches other methods or later images."""

import copy
import gc
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, TypeVar

import torch
from torch import Tensor, nn

from ...core.components.user_code import UserFunction
from ...core.components.user_code.snapshot import locate_own_line
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.random_state import seed_global_generators
from ...errors import UsageError
from ...inference.engine import ForwardCounter, ObjectRows
from ...inference.masking import WholeImageProgram
from ...models import Model
from ...models.logits_adapter import LogitsOf

Result = TypeVar("Result", Tensor, float)


@dataclass(frozen=True)
class UserCallProgram(WholeImageProgram):
    """An engine program whose rows take the model and return a result of `call_user_function`.

    An engine remembers its programs, so this one holds only the name of the function, and not its
    copy of the network.
    """

    name: str
    gradients = True

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> list[Any]:
        """Make the calls one by one. An error becomes the answer to its own request."""
        answers: list[Any] = []
        for piece in pieces:
            try:
                answers.append([call(model) for call in piece])
                count_forwards(sum(n_forwards for _, n_forwards in answers[-1]))
            except UsageError as error:
                answers.append(error)
        return answers

    def answer(self, outputs: Any, pieces: list[ObjectRows], /) -> list[Any]:
        """Return the answers of `launch`."""
        return outputs


def call_user_function(
    component: UserFunction, model: Model, seed: int, call: Callable[[Any, nn.Module], Result]
) -> tuple[Result, int]:
    """Return `call(function, network)` for a private copy of the network, and its forward passes.

    `call` may run twice, so it must give the function new copies of its inputs. An exception in the
    user's code becomes a UsageError that names its line.
    """
    source = model.unmerged.module
    while isinstance(source, LogitsOf):
        source = source.network
    if source not in component.state_by_network:
        # A function may remember its network, so each network gets a newly loaded function.
        component.state_by_network[source] = replace(component), _Sandbox()
    loader, sandbox = component.state_by_network[source]

    def run(network: nn.Module) -> Result:
        with (
            loader.open(model.device) as function,
            _restore_torch_state(),
            seed_global_generators(seed, model.device),
        ):
            try:
                return call(function, network)
            except (torch.OutOfMemoryError, UsageError):
                raise
            except Exception as error:
                location = f" in {line}" if (line := locate_own_line(error)) else ""
                raise UsageError(
                    f"The function {component.name} raised {type(error).__name__}{location}: "
                    f"{end_sentence(format_one_line(error))}"
                ) from error

    with torch.inference_mode(False):
        return sandbox.call(source, run)


class _Sandbox:
    """Keeps a function's copy of a network for as long as its calls leave the copy unchanged.

    Some functions prepare the network in their first call, and rely on that later. Such a change is
    kept if a second call gives the same result and changes nothing more.
    """

    def __init__(self) -> None:
        self._copy: _NetworkCopy | None = None
        self._may_be_preparation = True

    def call(self, source: nn.Module, run: Callable[[nn.Module], Result]) -> tuple[Result, int]:
        """Return the result of `run`, and the number of images that the network has seen."""
        self._copy = self._copy or _NetworkCopy(source)
        try:
            for sizes in self._copy.batch_sizes:
                sizes.clear()
            result = run(self._copy.network)
            n_forwards = next((sum(sizes) for sizes in self._copy.batch_sizes if sizes), 0)
            if self._may_be_preparation and self._copy.has_changed():
                self._may_be_preparation = self._copy.accept_if_repeatable(run, result)
            return result, n_forwards
        finally:
            self._copy.network.zero_grad()
            if self._copy.has_changed():
                self._copy = None
                gc.collect()  # Hooks usually form cycles, which would keep the weights in memory.


class _NetworkCopy:
    """A network as a script would have it: with contiguous weights that require gradients.

    Attributes:
        batch_sizes: Those of the network's calls, and then those of its first layer's calls. The
            latter count for a function that runs only parts, such as `forward_features`.
    """

    def __init__(self, source: nn.Module):
        self.network = _copy_network(source)
        self.batch_sizes: list[list[int]] = []
        if self.network is not source and not isinstance(source, torch.jit.ScriptModule):
            layers = (x for x in self.network.modules() if isinstance(x, nn.Conv2d | nn.Linear))
            self.batch_sizes = list(map(_record_batch_sizes, [self.network, *islice(layers, 1)]))
        self._structure = _list_structure(self.network)
        self._weights = _list_weights(source)

    def has_changed(self) -> bool:
        """Check whether any layer, hook, attribute or weight differs from the accepted state."""
        structure, weights = _list_structure(self.network), _list_weights(self.network)
        if list(map(id, structure)) != list(map(id, self._structure)):
            return True
        return not all(
            (now.dtype, now.device) == (before.dtype, before.device) and torch.equal(now, before)
            for now, before in zip(weights, self._weights, strict=True)
        )

    def accept_if_repeatable(self, run: Callable[[nn.Module], Result], result: Result) -> bool:
        """Accept the present state if another call keeps both that state and the result."""
        earlier = self._structure, self._weights
        self._structure = _list_structure(self.network)
        self._weights = [weight.detach().clone() for weight in _list_weights(self.network)]
        self.network.zero_grad()
        with suppress(UsageError):
            first, second = torch.as_tensor(result), torch.as_tensor(run(self.network))
            tolerance = 1e-5 * float(first.abs().nan_to_num().max())  # A GPU sums in any order.
            is_same = torch.allclose(first, second, rtol=0, atol=tolerance, equal_nan=True)
            if is_same and not self.has_changed():
                return True
        self._structure, self._weights = earlier
        return False


def _record_batch_sizes(layer: nn.Module) -> list[int]:
    sizes: list[int] = []
    layer.register_forward_pre_hook(lambda _, inputs: sizes.append(len(inputs[0]) if inputs else 1))
    return sizes


def _copy_network(source: nn.Module) -> nn.Module:
    # Pruning and weight norms leave computed tensors, which refuse to be copied.
    copies = {
        id(value): value.detach().clone()
        for layer in source.modules()
        for value in vars(layer).values()
        if isinstance(value, Tensor) and not value.is_leaf
    }
    try:
        network = copy.deepcopy(source, copies)
    except TypeError as error:
        if not any(weight.numel() for weight in source.parameters()):  # Such as an ONNX session.
            return source
        raise UsageError(
            f"A function gets a copy of the network, but copy.deepcopy fails: {error}. Remove that "
            "attribute from the network."
        ) from error
    for weight in network.parameters():
        weight.data = weight.data.contiguous()
        weight.requires_grad_(weight.is_floating_point())
    return network


def _list_structure(network: nn.Module) -> list[Any]:
    """List the objects that the layers hold, except for activations that they have stored."""
    objects: list[Any] = [weight.requires_grad for weight in network.parameters()]
    for layer in network.modules():
        objects.append(type(layer))
        for value in vars(layer).values():
            if isinstance(value, dict):
                objects += value.values()
            elif not isinstance(value, Tensor):
                objects.append(value)
    return objects


def _list_weights(network: nn.Module) -> list[Tensor]:
    return [*network.parameters(), *network.buffers()]


@contextmanager
def _restore_torch_state() -> Iterator[None]:
    """Enable gradients, and undo the block's hooks on all modules and its default dtype."""
    with torch.enable_grad(), ExitStack() as undo:
        undo.callback(torch.set_default_dtype, torch.get_default_dtype())
        for name, hooks in vars(nn.modules.module).items():
            if name.startswith("_global_") and isinstance(hooks, dict):
                undo.callback(hooks.update, dict(hooks))
                undo.callback(hooks.clear)
        yield
