"""Call a user's function so that nothing it leaves behind reaches other methods or later images."""

from bdb import BdbQuit
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from ...core.components.user_code import UserFunction
from ...core.components.user_code.debugging import DEBUGGING_HINT, locate_own_lines, notice_error
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.torch_state import preserve_torch_settings, seed_global_generators
from ...errors import UsageError
from ...inference.engine import ForwardCounter, ObjectRows
from ...inference.masking import WholeImageProgram
from ...models import Model
from ...models.frozen_layers import record_frozen_layers
from ...models.library_patches import confine_patches
from ...models.logits_adapter import LogitsOf, OutputStep
from ...models.outputs import expand_binary_logit
from ...models.questions import QuestionNetwork
from .function_outputs import (
    convert_logits,
    ends_in_activation,
    get_steps,
    remove_activation_layer,
    return_logits,
)
from .sandbox import Sandbox
from .single_logit import choose_logit_form, convert_logit
from .target_use import Edit, TargetedCalls

FUNCTION_LOGITS = {"function_output": "logits"}
"""An entry for the fingerprint of a function to which earlier releases gave an activated output."""
MAX_CONTRAST_FACTOR = 1.5
"""Methods may fade an image or vary its contrast. Normalising it again at least doubles that."""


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


def call_user_function[Result: (Tensor, float)](
    component: UserFunction,
    model: Model,
    target: int,
    seed: int,
    call: Callable[[Any, nn.Module, Tensor], Result],
    *,
    gives_logits: bool = True,
    explained_CHW: Tensor | None = None,
) -> tuple[Result, int]:
    """Return `call(function, network, targets)` for a private copy of the network, and its passes.

    With `gives_logits`, the copy lacks any final softmax or sigmoid. `explained_CHW` is the
    image of a method, which is made to explain the target even if it ignores `targets`.

    `call` may run repeatedly, so it must give the function new copies of its inputs. An exception
    in the user's code becomes a UsageError that names its line.
    """
    source = model.unmerged.module
    while isinstance(source, LogitsOf):
        source = source.network
    if source not in component.state_by_network:
        component.state_by_network[source] = _assign_function(component, source)
    loader, sandbox = component.state_by_network[source]
    is_activated = gives_logits and ends_in_activation(model)
    if is_activated and sandbox.own_network is None:
        sandbox.without_activation = remove_activation_layer(model, source)
    needs_hooks = is_activated and sandbox.without_activation is None
    if sandbox.without_activation is not None:
        source = sandbox.without_activation

    def run(edit: Edit | None, targets: Tensor, network: nn.Module) -> Result:
        with (
            return_logits(model, network) if needs_hooks else nullcontext(),
            edit(network) if edit else nullcontext(),
            _complete_gradients(model, network),
            _refuse_second_normalisation(component.name, explained_CHW, network),
            _restore_torch_state(),
            confine_patches(source, sandbox.patches),
            loader.open(model.device) as function,
            torch.enable_grad(),
            seed_global_generators(seed, model.device),
        ):
            try:
                return call(function, network, targets.clone())
            except torch.OutOfMemoryError, UsageError:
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

    def call_copy(step: OutputStep | None, targets: Tensor) -> tuple[Result, int]:
        edit = partial(convert_logits, model, step) if step else None
        return sandbox.call(source, partial(run, edit, targets))

    def call_edited(edit: Edit | None, index: int) -> tuple[Any, int]:
        return sandbox.call(source, partial(run, edit, torch.tensor([index], device=model.device)))

    with torch.inference_mode(False):
        if sandbox.logit_form is None and describe_single_logit(model):
            sandbox.logit_form = choose_logit_form(lambda *x: call_copy(*x)[0], model.device)
        if explained_CHW is not None and _has_class_logits(model):
            calls = TargetedCalls(component.name, model, explained_CHW, call_edited)
            has_trial = isinstance(component.function, str) and component.code_version is None
            result = calls.explain(target, sandbox.target_use, has_trial=has_trial)
        else:
            step = convert_logit(sandbox.logit_form, target)
            result = call_copy(step, torch.tensor([target], device=model.device))
    if sandbox.own_network:
        component.observations.add(sandbox.own_network)
    return result


def describe_function_outputs(model: Model) -> dict[str, str]:
    """Return an entry for the fingerprint of a function if the network ends in an activation."""
    return FUNCTION_LOGITS if ends_in_activation(model) else {}


def describe_single_logit(model: Model) -> dict[str, Any]:
    """Return an entry for the fingerprint of a function if the network has a single logit."""
    has_one_logit = expand_binary_logit in get_steps(model)
    return {"single_logit": "expanded"} if has_one_logit else {}


def _complete_gradients(model: Model, network: nn.Module) -> AbstractContextManager:
    """Let a copy of the network give whole gradients, or none, as the model itself does."""
    adapters = (part for part in model.unmerged_module.modules() if isinstance(part, LogitsOf))
    for adapter in (adapter for adapter in adapters if not adapter.has_backward_rules):
        if adapter.gradient_stops:
            return record_frozen_layers(network, adapter.gradient_stops)
        if adapter.has_frozen_branch:
            return convert_logits(model, Tensor.detach, network)
    return nullcontext()


def _refuse_second_normalisation(
    name: str, image_CHW: Tensor | None, network: nn.Module
) -> AbstractContextManager:
    """Refuse a function whose first pass gets the image with a far higher contrast."""
    if image_CHW is None:
        return nullcontext()

    def check(_: nn.Module, inputs: tuple[Any, ...]) -> None:
        hook.remove()
        if not (
            inputs and isinstance(inputs[0], Tensor) and inputs[0].shape[1:] == image_CHW.shape
        ):
            return
        given_CP, used_CP = (x.detach().cpu().float().flatten(1) for x in (image_CHW, inputs[0][0]))
        given_CP, used_CP = (x - x.mean(1, keepdim=True) for x in (given_CP, used_CP))
        is_same_image = torch.cosine_similarity(given_CP, used_CP).min() > 0.999
        if is_same_image and used_CP.norm() > MAX_CONTRAST_FACTOR * given_CP.norm():
            raise UsageError(
                f"The function {name} scales its images before it runs the network, but they "
                "are already normalised. Pass them to the network as they are."
            )

    hook = network.register_forward_pre_hook(check)
    return hook


def _has_class_logits(model: Model) -> bool:
    """Check whether the network itself returns a logit for each of several classes."""
    is_classifier = model.output != "scalar" and not isinstance(model.module, QuestionNetwork)
    return is_classifier and not describe_single_logit(model)


def _assign_function(component: UserFunction, source: nn.Module) -> tuple[UserFunction, Sandbox]:
    """Give each network a function of its own, because a function may remember its network.

    A function that the caller has lent goes to the first network, and all others get a copy.
    """
    if (lent := component.lent) and lent.state_by_network.keys() <= {source}:
        sandbox = lent.state_by_network.setdefault(source, Sandbox(is_lazy=True))
        return replace(component, function=lent.value), sandbox
    # A lazy sandbox keeps its network alive, which only the model of a command is anyway.
    is_model_of_command = component.snapshot is not None and not component.state_by_network
    return replace(component), Sandbox(is_lazy=is_model_of_command)


@contextmanager
def _restore_torch_state() -> Iterator[None]:
    """Undo the block's hooks on all modules, and its changes of PyTorch's settings."""
    with preserve_torch_settings(), ExitStack() as undo:
        for name, hooks in vars(nn.modules.module).items():
            if name.startswith("_global_") and isinstance(hooks, dict):
                undo.callback(hooks.update, dict(hooks))
                undo.callback(hooks.clear)
        yield
