"""Give a user's function a private copy of the network, and count its forward passes."""

import copy
import gc
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from itertools import filterfalse, islice
from typing import Any, Literal

import torch
from torch import Tensor, nn

from ...data.classes.class_matching import N_IMAGENET_CLASSES
from ...errors import UsageError
from ...models.layers import get_module_device
from ...models.library_patches import Patches
from ...models.loose_state import move_loose_state
from .network_state import NetworkState
from .single_logit import LogitForm
from .target_use import KnownUse

OwnNetwork = Literal["same weights", "other classifier", "unknown network"]


class Sandbox:
    """Keeps a function's copy of a network for as long as its calls leave the copy unchanged.

    Some functions prepare the network in their first call, and rely on that later. Such a change is
    kept if a second call gives the same result and changes nothing more. With `is_lazy`, that call
    waits until the copy is needed again, which spares it where a function only has its trial.

    Attributes:
        logit_form: How the function needs a single logit, once that is known.
        target_use: Which class the function explains if the network has several logits.
        without_activation: The network to copy, if its final activation is a layer of its own.
        patches: What the function has replaced in libraries. It holds only during its calls.
        own_network: What any network is that the first call has run besides the given one.
    """

    def __init__(self, *, is_lazy: bool = False) -> None:
        self.logit_form: LogitForm | None = None
        self.target_use = KnownUse()
        self.without_activation: nn.Module | None = None
        self.patches: Patches = {}
        self.own_network: OwnNetwork | Literal[""] | None = None
        self._copy: _NetworkCopy | None = None
        self._may_be_preparation = True
        self._is_lazy = is_lazy
        self._is_preparation: Callable[[], bool] | None = None

    def call[Result: (Tensor, float)](
        self, source: nn.Module, run: Callable[[nn.Module], Result]
    ) -> tuple[Result, int]:
        """Call `run` on a copy of `source`, and return its result and its forward passes."""
        self._settle_change()
        self._copy = self._copy or _NetworkCopy(source)
        has_changed = None
        try:
            for sizes in self._copy.batch_sizes:
                sizes.clear()
            others = _OtherNetworks(self._copy.network)
            with nullcontext() if self.own_network == "" else others.watch():
                result = run(self._copy.network)
            n_forwards = next((sum(sizes) for sizes in self._copy.batch_sizes if sizes), 0)
            n_other_forwards = others.count_forwards(only_twins=n_forwards > 0)
            if self.own_network is None:
                self.own_network = others.identify(source) if n_other_forwards else ""
            n_forwards += n_other_forwards
            has_changed = self._copy.has_changed()
            if has_changed and self._may_be_preparation:
                self._is_preparation = partial(
                    self._copy.accept_if_repeatable, run, copy.deepcopy(result)
                )
                has_changed = False
        finally:
            self._copy.clear_gradients()
            if has_changed or (has_changed is None and self._copy.has_changed()):
                self._drop_copy()
        if not self._is_lazy:
            self._settle_change()
        return result, n_forwards

    def _settle_change(self) -> None:
        """Keep or drop a copy that the previous call has changed."""
        if self._copy and self._is_preparation:
            self._may_be_preparation = False
            try:
                self._may_be_preparation = self._is_preparation()
            finally:
                self._is_preparation = None
                self._copy.clear_gradients()
                if not self._may_be_preparation:
                    self._drop_copy()

    def _drop_copy(self) -> None:
        self._copy = None
        gc.collect()  # Hooks usually form cycles, which would keep the weights in memory.


class _OtherNetworks:
    """Counts the images that a function passes to networks other than the given one."""

    def __init__(self, given: nn.Module):
        self._given = given
        self._counts: Counter[nn.Conv2d | nn.Linear] = Counter()

    def watch(self) -> AbstractContextManager:
        """Count the inputs of all layers with weights during a block."""

        def count(layer: nn.Module, inputs: tuple[Any, ...]) -> None:
            if isinstance(layer, nn.Conv2d | nn.Linear):
                self._counts[layer] += len(inputs[0]) if inputs else 1

        return nn.modules.module.register_module_forward_pre_hook(count)

    def identify(self, model: nn.Module) -> OwnNetwork:
        """Compare the weights of the other layers with those of the model, whatever their names.

        Another implementation of the model may merge or split layers, but has the same last layer.
        Another classifier has the model's classes, or ImageNet's, as before its fine-tuning.
        """
        given = set(self._given.modules())
        others = [layer.weight for layer in self._counts if layer not in given]
        weights = [x.weight for x in model.modules() if isinstance(x, nn.Conv2d | nn.Linear)]

        def is_in_model(other: Tensor) -> bool:
            return any(
                weight.shape == other.shape and torch.allclose(weight, other.to(weight), 1e-2, 1e-6)
                for weight in weights
            )

        if all(map(is_in_model, others)):
            return "same weights"
        has_classes = bool(weights) and len(others[-1]) in (len(weights[-1]), N_IMAGENET_CLASSES)
        is_other = has_classes and others[-1].ndim == 2 and not is_in_model(others[-1])
        return "other classifier" if is_other else "unknown network"

    def count_forwards(self, *, only_twins: bool) -> int:
        """Return the inputs of the first other layer, or of those like the given first layer."""
        if not self._counts:
            return 0
        given = [x for x in self._given.modules() if isinstance(x, nn.Conv2d | nn.Linear)]
        others = list(filterfalse(set(given).__contains__, self._counts))
        if not only_twins:
            return self._counts[others[0]] if len(others) > 1 else 0  # One layer is only a filter.
        # A copy that the function has made inherits the hook that counts the given network.
        return sum(
            self._counts[layer]
            for layer in others
            for first in given[:1]
            if layer.weight.shape == first.weight.shape
            and layer._forward_pre_hooks.keys().isdisjoint(first._forward_pre_hooks)
        )


class _NetworkCopy:
    """A network as a script would have it: with contiguous weights that require gradients.

    Attributes:
        batch_sizes: Those of the network's calls, and then those of its first layer's calls. The
            latter count for a function that runs only parts, such as `forward_features`.
    """

    def __init__(self, source: nn.Module):
        self.network = _copy_network(source)
        self.batch_sizes: list[list[int]] = []
        if self.network is not source:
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

    def accept_if_repeatable[Result: (Tensor, float)](
        self, run: Callable[[nn.Module], Result], result: Result
    ) -> bool:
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
    except (TypeError, UsageError) as error:
        if not any(weight.numel() for weight in source.parameters()):  # Such as an ONNX session.
            return source
        raise UsageError(
            f"A function gets a copy of the network, but copy.deepcopy fails: {error}. Remove that "
            "attribute from the network."
        ) from error
    if (device := get_module_device(network)).type != "cpu":
        move_loose_state(network, device)  # A function may read what `forward` does not need.
    for weight in network.parameters():
        weight.data = weight.data.contiguous()
        weight.requires_grad_(weight.is_floating_point())
    return network
