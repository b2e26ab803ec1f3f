"""Check before a run that a metric's labels exist, and say how it reads masks and boxes."""

from collections.abc import Iterator
from contextlib import suppress

from ..attribution.metrics import Metric
from ..attribution.metrics.boxes import Boxes
from ..attribution.metrics.masks import MaskReader
from ..attribution.metrics.protocol import MetricTraits
from ..data import Sample
from ..errors import UsageError
from ..studies.base.work import Work
from ..studies.base.work.samples import iter_spread_refs

N_INSPECTED_SAMPLES = 128


def describe_metric_inputs(work: Work, metric: Metric, setting: str) -> list[str]:
    """Say how masks and boxes are read, or raise UsageError if required labels are missing."""
    if MetricTraits(metric).reads_labels:
        _check_labels(work, setting)
    if isinstance(metric, MaskReader) and metric.reads_masks:
        return metric.describe_masks(_iter_samples(work))
    return _describe_box_classes(work, metric, setting) if isinstance(metric, Boxes) else []


def _describe_box_classes(work: Work, metric: Boxes, setting: str) -> list[str]:
    """State the rule for boxes with classes, if it may leave out some images."""
    if any(metric.may_lack_value(sample, work.target) for sample in _iter_samples(work)):
        return [f"{setting}: Images without a box of the explained class get no value."]
    return []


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
    for ref in iter_spread_refs(work.data, N_INSPECTED_SAMPLES):
        with suppress(ValueError):
            yield work.read_sample(ref)
