"""Call a user's function so that nothing it leaves behind reaches other methods or later images."""

import copy
import gc
from bdb import BdbQuit
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, TypeVar

import torch
from torch import Tensor, nn

from ...core.components.user_code import UserFunction
from ...core.components.user_code.debugging import DEBUGGING_HINT, locate_own_lines, notice_error
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.random_state import seed_global_generators
from ...core.system.torch_state import preserve_torch_settings
from ...errors import UsageError
from ...inference.engine import ForwardCounter, ObjectRows
from ...inference.masking import WholeImageProgram
from ...models import Model
from ...models.logits_adapter import LogitsOf
from .network_state import NetworkState

Result = TypeVar("Result", Tensor, float)


@dataclass(frozen=True)
class UserCallProgram(WholeImageProgram):
    """An engine program whose rows take the model and return a result of `call_user_function`.

    An engine remembers its programs, so this one holds only the name of the function, and not its
    copy of the network.
    """

    name: str
    gradients = True
    is_sequential = True  # A larger batch would only make more calls pay for counting FLOPs.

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
        component.state_by_network[source] = _assign_function(component, source)
    loader, sandbox = component.state_by_network[source]

    def run(network: nn.Module) -> Result:
        with (
            _restore_torch_state(),
            loader.open(model.device) as function,
            torch.enable_grad(),
            seed_global_generators(seed, model.device),
        ):
            try:
                return call(function, network)
            except (torch.OutOfMemoryError, UsageError):
                raise
            except BdbQuit as error:
                notice_error(error)
                raise UsageError(
                    f"The function {component.name} has started a debugger. {DEBUGGING_HINT}"
                ) from None
            except Exception as error:
                location = f" in {lines}" if (lines := locate_own_lines(error)) else ""
                raise UsageError(
                    f"The function {component.name} raised {type(error).__name__}{location}: "
                    f"{end_sentence(format_one_line(error))}"
                ) from error

    with torch.inference_mode(False):
        return sandbox.call(source, run)


def _assign_function(component: UserFunction, source: nn.Module) -> "tuple[UserFunction, _Sandbox]":
    """Give each network a function of its own, because a function may remember its network.

    A function that the caller has lent goes to the first network, and all others get a copy.
    """
    if (lent := component.lent) and lent.state_by_network.keys() <= {source}:
        sandbox = lent.state_by_network.setdefault(source, _Sandbox())
        return replace(component, function=lent.value), sandbox
    return replace(component), _Sandbox()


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
        has_changed = None
        try:
            for sizes in self._copy.batch_sizes:
                sizes.clear()
            result = run(self._copy.network)
            n_forwards = next((sum(sizes) for sizes in self._copy.batch_sizes if sizes), 0)
            has_changed = self._copy.has_changed()
            if has_changed and self._may_be_preparation:
                self._may_be_preparation = self._copy.accept_if_repeatable(run, result)
                has_changed = not self._may_be_preparation
            return result, n_forwards
        finally:
            self._copy.clear_gradients()
            if has_changed or (has_changed is None and self._copy.has_changed()):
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
        self._state = NetworkState(self.network, source)

    def has_changed(self) -> bool:
        """Check whether any layer, hook, attribute or weight differs from the accepted state."""
        return self._state.has_changed()

    def clear_gradients(self) -> None:
        """Drop the gradients of the weights."""
        for weight in self._state.weights:
            weight.grad = None

    def accept_if_repeatable(self, run: Callable[[nn.Module], Result], result: Result) -> bool:
        """Accept the present state if another call keeps both that state and the result."""
        state = NetworkState(self.network)
        self.network.zero_grad()
        with suppress(UsageError):
            first, second = torch.as_tensor(result), torch.as_tensor(run(self.network))
            tolerance = 1e-5 * float(first.abs().nan_to_num().max())  # A GPU sums in any order.
            is_same = torch.allclose(first, second, rtol=0, atol=tolerance, equal_nan=True)
            if is_same and not state.has_changed():
                self._state = state
                return True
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


@contextmanager
def _restore_torch_state() -> Iterator[None]:
    """Undo the block's hooks on all modules, and its changes of PyTorch's settings."""
    with preserve_torch_settings(), ExitStack() as undo:
        for name, hooks in vars(nn.modules.module).items():
            if name.startswith("_global_") and isinstance(hooks, dict):
                undo.callback(hooks.update, dict(hooks))
                undo.callback(hooks.clear)
        yield
