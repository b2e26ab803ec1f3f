"""Detect the models for which earlier releases have applied other rules of LRP and LibraGrad.

They chose a rule by the name of a layer, whereas it now follows from what the layer computes. Where
both choices agree, the fingerprints stay as they were.
"""

import re

from torch import nn

from ...core.system.devices import is_out_of_memory
from ...models import Model
from ...models.gradients.balanced_gradients import RULE_TOPIC
from ...models.gradients.function_overrides import FunctionOverrides
from ...models.gradients.graphs import count_notes
from ...models.questions import QuestionNetwork
from ...models.rule_trials import (
    OVERRIDES,
    Rules,
    run_once,
    trace_projections,
)

CORRECTED_RULES = {"rules": "by function"}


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


@run_once
def _has_earlier_rules(model: Model, rules: Rules) -> bool:
    with FunctionOverrides(OVERRIDES[rules]):
        image_1CHW = model.make_example_image().requires_grad_().clone()
        notes = count_notes(model.module(image_1CHW), RULE_TOPIC)
    if rules == "lrp":
        return notes.keys() <= {"product", "cnn"}
    n_named = sum(map(_is_named_gated_mlp, model.module.modules()))
    return notes.keys() <= {"product"} and notes["product"] == n_named


def _is_named_gated_mlp(layer: nn.Module) -> bool:
    """Return whether earlier releases have halved the gradient in a layer."""
    has_layers = all(hasattr(layer, name) for name in ("gate_proj", "up_proj", "down_proj"))
    return has_layers or type(layer).__name__ in ("GluMlp", "SwiGLU", "Dinov2SwiGLUFFN")
