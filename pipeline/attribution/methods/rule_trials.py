"""Try the rules of LRP and LibraGrad on a model once, before their results are trusted."""

import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from typing import Any, Literal, TypeVar

import torch
from torch import Tensor, nn

from ...core.system.devices import is_out_of_memory
from ...core.system.torch_state import uses_tf32
from ...errors import UsageError
from ...models import Model
from ...models.gradients.attention_projections import AttentionProjections
from ...models.gradients.balanced_gradients import LIBRAGRAD_OVERRIDES, RULE_TOPIC
from ...models.gradients.conservation import Imbalance, measure_imbalance
from ...models.gradients.function_overrides import (
    FunctionOverrides,
    check_functions_can_be_overridden,
)
from ...models.gradients.graphs import count_notes
from ...models.gradients.local_linearity import LINEARISING_OVERRIDES
from ...models.layers import make_example_image
from ...models.questions import QuestionNetwork

Result = TypeVar("Result")
Rules = Literal["libragrad", "lrp"]

OVERRIDES = {"libragrad": LIBRAGRAD_OVERRIDES, "lrp": LINEARISING_OVERRIDES}
"""AttnLRP and the gamma rule build on these rules, so they have the same gaps."""
TOLERANCE = 0.005
LOW_PRECISION_TOLERANCE = 0.05
CORRECTED_RULES = {"rules": "by function"}
"""A part of the fingerprint of the results for which earlier releases have applied other rules."""


def _run_once(trial: Callable[..., Result]) -> Callable[..., Result]:
    """Keep a trial's result with its model. A new thread is free of the caller's overrides."""

    @wraps(trial)
    def get_result(model: Model, *arguments: Any) -> Result:
        results = vars(model).setdefault("_rule_trials", {})
        if (key := (trial.__name__, *arguments)) not in results:
            with ThreadPoolExecutor(1) as thread:
                results[key] = thread.submit(trial, model, *arguments).result()
        return results[key]

    return get_result


def check_conservation(model: Model, rules: Rules, method: str) -> None:
    """Raise UsageError unless the relevance of an image and of the biases adds up to the logits.

    A network that explains a box, a region or a word needs that question to run, and is not tried.
    """
    check_functions_can_be_overridden(model.module)
    if isinstance(model.module, QuestionNetwork) or not (found := _find_imbalance(model, rules)):
        return
    cause = (
        f"No rule covers its use of {', '.join(found.functions)}, as an activation, a norm or a "
        "gated product"
        if found.functions
        else "It has a backward pass of its own, or a gated or detached branch without a gradient"
    )
    raise UsageError(
        f"{method}: This network does not conserve relevance, which misses its logits by "
        f"{found.error:.1%}. {cause}. Use a method that needs no rules, such as "
        "integrated_gradients."
    )


@_run_once
def _find_imbalance(model: Model, rules: Rules) -> Imbalance | None:
    is_rough = model.dtype.itemsize < 4 or uses_tf32(model.device)
    trial = model.module, _make_image(model), OVERRIDES[rules]
    if measure_imbalance(*trial).error <= (LOW_PRECISION_TOLERANCE if is_rough else TOLERANCE):
        return None
    return measure_imbalance(*trial, names_steps=True)


@_run_once
def trace_projections(model: Model) -> AttentionProjections:
    """Find the attention's linear layers, in the model and in its original network."""
    with torch.no_grad(), AttentionProjections() as projections:
        if not isinstance(model.module, QuestionNetwork):
            for network in {model.module, model.unmerged.module}:
                network(_make_image(model))
    return projections


def describe_rules(model: Model, rules: Rules, *, has_linear_gamma: bool = False) -> dict[str, str]:
    """Return `CORRECTED_RULES`, unless the rules of earlier releases give this model's results."""
    if isinstance(model.module, QuestionNetwork):
        return CORRECTED_RULES
    try:
        is_same = _has_earlier_rules(model, rules)
    except Exception as error:
        if is_out_of_memory(error):
            raise
        return {}  # The method fails in the same way, and the dry run then names it.
    if is_same and has_linear_gamma:
        projections = trace_projections(model)
        is_same = all(
            bool(re.search(r"(attn|attention)\.", name)) == (weight in projections.inside)
            for name, weight in model.module.named_parameters()
            if weight in projections.used
        )
    return {} if is_same else CORRECTED_RULES


@_run_once
def _has_earlier_rules(model: Model, rules: Rules) -> bool:
    with FunctionOverrides(OVERRIDES[rules]):
        notes = count_notes(model.module(_make_image(model).requires_grad_().clone()), RULE_TOPIC)
    if rules == "lrp":
        return notes.keys() <= {"product", "cnn"}
    n_named = sum(map(_is_named_gated_mlp, model.module.modules()))
    return notes.keys() <= {"product"} and notes["product"] == n_named


def _is_named_gated_mlp(layer: nn.Module) -> bool:
    """Return whether earlier releases have halved the gradient in a layer."""
    has_layers = all(hasattr(layer, name) for name in ("gate_proj", "up_proj", "down_proj"))
    return has_layers or type(layer).__name__ in ("GluMlp", "SwiGLU", "Dinov2SwiGLUFFN")


def _make_image(model: Model) -> Tensor:
    return make_example_image(model.preprocessing["input_size"]).to(model.device, model.dtype)
