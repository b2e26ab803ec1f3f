"""Describe for a row's fingerprint how its metric reads the outputs of an unusual model."""

from collections.abc import Mapping

from ...inference.game.outputs import THRESHOLD_RULE
from ...models import Model
from ..methods.user_calls import describe_single_logit
from .function import FunctionMetric
from .protocol import Metric, MetricTraits


def describe_model_outputs(metric: Metric, model: Model) -> Mapping[str, str]:
    """Return the entries that set rows apart from those that earlier releases got wrong."""
    if isinstance(metric, FunctionMetric):
        return describe_single_logit(model)
    return THRESHOLD_RULE if model.is_multi_label and MetricTraits(metric).has_curve else {}
