"""Measure which class a function explains, and make it explain the target if it ignores `targets`.

A function that explains the top output gets a network in which a constant lifts the target's logit
to the top. That is exact if the size of the constant does not change the function's result.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Literal

import torch
from torch import Tensor, nn

from ...errors import UsageError
from ...models import Model
from .function_outputs import convert_logits, ends_in_activation
from .single_logit import are_equal, varies

TargetUse = Literal["target", "no class", "top class", "top value", "fixed class"]
"""With `top value`, the result also depends on the value of the top output, as a softmax does."""
Edit = Callable[[nn.Module], AbstractContextManager]
"""It changes the outputs of a copy of the network within a `with` block."""

MARGIN = 0.05
"""A lifted logit exceeds the top logit by this share of the range of all logits, up to 10."""
JUMP_STEPS = (0.02, 1)
"""A probability moves far within one margin, whereas 16 bits may round a small step away."""
MIN_JUMP = 4
"""A change of the top class must move a result this many times as far as an equal step does."""
ADVICE = (
    "Make it explain the classes in `targets`. For pytorch-grad-cam, pass "
    "[ClassifierOutputTarget(target) for target in targets]."
)
TOP_VALUE_PROBLEM = "ignores `targets`, and explains the prediction of its input"


@dataclass
class KnownUse:
    """What the calls of a function have shown. A constant heatmap leaves its `use` uncertain."""

    use: TargetUse | None = None
    is_certain: bool = False
    fixed_class: int | None = None


@dataclass(frozen=True)
class TargetedCalls:
    """The calls of a function for one image. `call` takes an edit of the network and a target."""

    name: str
    model: Model
    image_CHW: Tensor
    call: Callable[[Edit | None, int], tuple[Any, int]]

    def explain(self, target: int, known: KnownUse, *, has_trial: bool) -> tuple[Any, int]:
        """Return the function's result for the target with its passes, and update `known`.

        A function that `has_trial` is measured there, so the prediction needs no further calls.

        Raises:
            UsageError: If the function cannot be made to explain the target.
        """
        plain = None
        if not (known.is_certain or (has_trial and self._logits_K.argmax() == target)):
            plain = self.call(None, target)
            known.use, known.is_certain = self._measure_use(target, plain[0])
        if edit := self._choose_edit(known.use, target):
            return self.call(edit, target)
        plain = plain or self.call(None, target)
        if known.use == "fixed class" and known.fixed_class != target:
            self._check_fixed_class(target, plain[0])
            known.fixed_class = target if varies(plain[0]) else None
        return plain

    def _measure_use(self, target: int, result: Tensor) -> tuple[TargetUse, bool]:
        """Return what the function explains, and whether that is certain beyond this image.

        `result` is that of the unchanged network for `target`.
        """
        top, second = self._logits_K.topk(2).indices.tolist()
        rival = second if target == top else target
        if not are_equal(result, self._attempt(None, second if target == top else top)):
            return "target", True
        above = self._attempt(self._lift(rival, 1), target)
        if above is not None and not are_equal(result, above):
            steps = ((above, 1 / MARGIN), (result, -1))
            if all(are_equal(x, self._attempt(self._lift(rival, n), target)) for x, n in steps):
                return "top class", varies(above)
            if any(self._jumps(rival, target, step) for step in JUMP_STEPS):
                return "top value", True
        rotated = self._attempt(self._reorder(torch.arange(len(self._logits_K)).roll(1)), target)
        if rotated is None or are_equal(result, rotated):
            return "no class", varies(result)
        return "fixed class", True

    def _jumps(self, rival: int, target: int, step: float) -> bool:
        """Check whether the result jumps when a rival overtakes the top class by some margins.

        A function of all outputs, such as their entropy, changes without a jump.
        """
        below, above, further = (
            self._attempt(self._lift(rival, n_steps * step), target) for n_steps in (-1, 1, 3)
        )
        if above is None or are_equal(above, below):
            return False
        return _measure_distance(above, below) > MIN_JUMP * _measure_distance(above, further)

    def _choose_edit(self, use: TargetUse | None, target: int) -> Edit | None:
        """Return the edit with which the function explains the target, or raise UsageError."""
        if use not in ("top class", "top value") or self._logits_K.argmax() == target:
            return None
        if use == "top value":
            raise UsageError(
                f"The function {self.name} {TOP_VALUE_PROBLEM}, which is not the target. {ADVICE}"
            )
        return self._lift(target, 1)

    def _check_fixed_class(self, target: int, result: Tensor) -> None:
        """Raise UsageError if the result changes when all outputs but the target's are moved."""
        order_K = torch.arange(len(self._logits_K))
        is_other_K = order_K != target
        order_K[is_other_K] = order_K[is_other_K].roll(1) if len(order_K) > 2 else target
        if not are_equal(result, self._attempt(self._reorder(order_K), target)):
            raise UsageError(
                f"The function {self.name} ignores `targets`, and explains a fixed class that is "
                f"not the target. {ADVICE}"
            )

    @cached_property
    def _logits_K(self) -> Tensor:
        with torch.no_grad():
            image_1CHW = self.image_CHW[None].to(self.model.device, self.model.dtype)
            return self.model.logits(image_1CHW)[0].float().cpu()

    def _attempt(self, edit: Edit | None, target: int) -> Tensor | None:
        with suppress(UsageError):
            return self.call(edit, target)[0]
        return None

    def _lift(self, index: int, n_margins: float) -> Edit:
        """Return the edit that puts a logit some margins above the top logit."""
        logits_K, offset_K = self._logits_K, torch.zeros_like(self._logits_K)
        spread = (logits_K.max() - logits_K.min()).clamp(1e-3, 10)
        offset_K[index] = logits_K.max() - logits_K[index] + n_margins * MARGIN * spread
        return partial(_add_to_logits, self.model, offset_K)

    def _reorder(self, order_K: Tensor) -> Edit:
        return partial(convert_logits, self.model, lambda logits: logits[..., order_K])


@contextmanager
def _add_to_logits(model: Model, offset_K: Tensor, network: nn.Module) -> Iterator[None]:
    """Change the last bias if possible, which also reaches a function that runs only parts."""
    bias_K = _find_last_bias(model, network)
    if bias_K is None:
        with convert_logits(model, lambda logits: logits + offset_K.to(logits), network):
            yield
        return
    original_K = bias_K.clone()
    bias_K += offset_K.to(bias_K)
    try:
        yield
    finally:
        bias_K.copy_(original_K)


def _find_last_bias(model: Model, network: nn.Module) -> Tensor | None:
    """Return the values of the bias that a copy of the network adds to its logits, if any."""
    head = model.unmerged.last_layer
    if head is None or head.bias is None:
        return None
    if head is not model.unmerged.head and not ends_in_activation(model):
        return None  # Another function lies between the layer and the logits.
    biases = (
        x.bias.data for x in network.modules() if isinstance(x, nn.Linear) and x.bias is not None
    )
    matches = [x for x in biases if torch.equal(x, head.bias.to(x))]
    return matches[0] if len(matches) == 1 else None


def _measure_distance(first: Tensor, second: Tensor | None) -> float:
    """Return the norm of the difference, or NaN if there is none."""
    if second is None or first.shape != second.shape:
        return torch.nan
    return float((first - second).norm())
