"""Try the rules of LRP and LibraGrad on a model once, before their results are trusted."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from typing import Any, Literal

import torch

from ..errors import UsageError
from .gradients.attention_projections import AttentionProjections
from .gradients.balanced_gradients import LIBRAGRAD_OVERRIDES
from .gradients.conservation import Imbalance, measure_imbalance
from .gradients.function_overrides import check_functions_can_be_overridden
from .gradients.local_linearity import LINEARISING_OVERRIDES
from .model import Model
from .questions import QuestionNetwork

Rules = Literal["libragrad", "lrp"]

OVERRIDES = {"libragrad": LIBRAGRAD_OVERRIDES, "lrp": LINEARISING_OVERRIDES}
"""AttnLRP and the gamma rule build on these rules, so they have the same gaps."""
TOLERANCE = 0.005
LOW_PRECISION_TOLERANCE = 0.05


def run_once[Result](trial: Callable[..., Result]) -> Callable[..., Result]:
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


@run_once
def _find_imbalance(model: Model, rules: Rules) -> Imbalance | None:
    is_rough = model.dtype.itemsize < 4
    trial = model.module, model.make_example_image(), OVERRIDES[rules]
    if measure_imbalance(*trial).error <= (LOW_PRECISION_TOLERANCE if is_rough else TOLERANCE):
        return None
    return measure_imbalance(*trial, names_steps=True)


@run_once
def trace_projections(model: Model) -> AttentionProjections:
    """Find the attention's linear layers, in the model and in its original network."""
    with torch.no_grad(), AttentionProjections() as projections:
        if not isinstance(model.module, QuestionNetwork):
            for network in {model.module, model.unmerged.module}:
                network(model.make_example_image())
    return projections
