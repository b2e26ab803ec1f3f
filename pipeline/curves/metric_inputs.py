"""Check before a run that a metric's labels exist, and say how it reads masks and heatmaps."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from ..attribution.methods import Method
from ..attribution.methods.base import MethodTraits
from ..attribution.metrics import Metric
from ..attribution.metrics.function import FunctionMetric
from ..attribution.metrics.masks import MaskReader
from ..attribution.metrics.protocol import MetricTraits
from ..data import Sample
from ..errors import UsageError
from ..studies.base.work import Work

N_INSPECTED_SAMPLES = 128


def describe_metric_inputs(
    work: Work, metric: Metric, setting: str, methods: Mapping[str, Method]
) -> list[str]:
    """Say how masks and heatmaps are read, or raise UsageError if required labels are missing."""
    lines = _describe_coarse_cells(methods) if MetricTraits(metric).is_over_players else []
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
