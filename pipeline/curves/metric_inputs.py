"""Check before a run that a metric's labels exist, and say how it reads masks and heatmaps."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from ..attribution.methods import Method
from ..attribution.methods.base import MethodTraits, get_explained_output
from ..attribution.methods.function import FunctionMethod
from ..attribution.methods.kernel_shap import KernelShap
from ..attribution.methods.shapley import ShapleyExact, ShapleyMoxi, ShapleyPermutation
from ..attribution.metrics import Metric
from ..attribution.metrics.function import FunctionMetric
from ..attribution.metrics.masks import MaskReader
from ..attribution.metrics.protocol import MetricTraits
from ..core.facts import EXPLAINED_OUTPUTS
from ..data import Sample
from ..errors import UsageError
from ..models import Model
from ..studies.base.work import Work

N_INSPECTED_SAMPLES = 128
SHAPLEY_METHODS = (KernelShap, ShapleyExact, ShapleyMoxi, ShapleyPermutation)


def describe_metric_inputs(
    work: Work, metric: Metric, setting: str, methods: Mapping[str, Method]
) -> list[str]:
    """Say how masks and heatmaps are read, or raise UsageError if required labels are missing."""
    lines = _describe_coarse_cells(methods) if MetricTraits(metric).is_over_players else []
    lines += _warn_of_shapley_outputs(methods)
    lines += _warn_of_final_softmax(work.model, methods, metric)
    if isinstance(metric, FunctionMetric) and metric.assumes_raw_heatmaps and len(methods) > 1:
        lines.append(
            f"warning: The metric {metric.name} gets each heatmap unscaled, as its method returns "
            "it. The built-in CAMs range from 0 to 1, and other heatmaps do not. Set "
            f"{setting}.heatmap_scale to unit or rank for one scale, or to raw if you mean that."
        )
    if MetricTraits(metric).reads_labels:
        _check_labels(work, setting)
    if isinstance(metric, FunctionMetric) and work.target != "label":
        lines += [f"warning: {text}" for text in metric.list_warnings()]
    if isinstance(metric, MaskReader) and metric.reads_masks:
        lines += metric.describe_masks(_iter_samples(work))
    return lines


def _describe_coarse_cells(methods: Mapping[str, Method]) -> list[str]:
    """Return a line if the same coarse heatmap would get other scores from two of the methods."""
    enlarged = [name for name, method in methods.items() if MethodTraits(method).enlarges_cells]
    coarse = [name for name, method in methods.items() if MethodTraits(method).may_be_coarse]
    if not (enlarged and coarse):
        return []
    return [
        f"heatmaps: Over patches, the cells of {', '.join(enlarged)} are enlarged bilinearly "
        f"first, whereas any coarse cells of {', '.join(coarse)} count as blocks. To compare CAMs "
        "alike, enlarge yours to the input's size."
    ]


def _warn_of_shapley_outputs(methods: Mapping[str, Method]) -> list[str]:
    """Return a line if Shapley methods of different classes explain different outputs."""
    shapley = {name: x for name, x in methods.items() if isinstance(x, SHAPLEY_METHODS)}
    outputs = {name: get_explained_output(method) for name, method in shapley.items()}
    if len(set(outputs.values())) < 2 or len(set(map(type, shapley.values()))) < 2:
        return []
    listing = ", ".join(f"{name} explains {EXPLAINED_OUTPUTS[x]}" for name, x in outputs.items())
    common = outputs[next(iter(outputs))]
    settings = " ".join(
        f"methods.{name}.read={common}" for name in outputs if outputs[name] != common
    )
    return [
        f"warning: The Shapley methods estimate different values: {listing}. To compare them on "
        f"one output, add {settings}."
    ]


def _warn_of_final_softmax(
    model: Model, methods: Mapping[str, Method], metric: Metric
) -> list[str]:
    """Return a line for each function that gets other outputs than the built-in methods read."""
    functions = [method.name for method in methods.values() if isinstance(method, FunctionMethod)]
    if isinstance(metric, FunctionMetric) and metric.reads_model:
        functions.append(metric.name)
    returned = model.facts.get("output") if functions else None
    if returned is None or not returned.value.endswith("probabilities"):
        return []
    return [
        f"warning: The function {name} gets your network as it is, which returns "
        f"{returned.value}, so its gradients pass through the softmax or sigmoid. If the function "
        "expects logits, make the network return them."
        for name in functions
    ]


def _check_labels(work: Work, setting: str) -> None:
    if work.answer is not None:
        raise UsageError(
            f"{setting}: This metric compares classes with labels, but the run explains another "
            "kind of answer. Choose another metric, such as regions."
        )
    labels = (sample.label for sample in _iter_samples(work))
    has_labels = any(label is not None and label >= 0 for label in labels)
    if work.classes.has_no_common_class or not has_labels:
        raise UsageError(
            f"{setting}: This metric needs the true classes, but the images have no labels that "
            "are classes of the model. Name their folders after the classes, or choose a metric "
            "without labels. A curve with read=top1 compares with the explained class instead."
        )


def _iter_samples(work: Work) -> Iterator[Sample]:
    for ref in work.iter_spread_refs(N_INSPECTED_SAMPLES):
        with suppress(ValueError):
            yield work.read_sample(ref)
