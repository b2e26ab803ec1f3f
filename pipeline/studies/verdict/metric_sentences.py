"""State what a verdict says about the metrics and the decision threshold."""

from itertools import islice, zip_longest

from ...analysis.statistics.class_metrics import MetricRecord
from ...analysis.statistics.classifications import NO_CLASS
from ...analysis.statistics.intervals import Interval
from ...core.system.counts import format_count
from .accuracy import Confusion
from .results import Verdict
from .statements import (
    MAX_LISTED_CLASSES,
    MAX_LISTED_ENTRIES,
    Statement,
    format_accuracy,
    format_rate,
    quote_class,
)
from .thresholds import ThresholdGain

MAX_LISTED_CONFUSIONS = 3
MAX_WEAK_RECALL = 0.5
MAX_WEAK_RECALL_BOUND = 0.75
"""A class is weak if its recall is at most the first, and its interval ends below the second."""


def describe_weak_classes(verdict: Verdict) -> str:
    """Return a clause on the classes that are mostly missed, or an empty string."""
    weak = [
        record
        for record in _sort_classes(verdict)
        if record["recall"] <= MAX_WEAK_RECALL and record["recall_high"] < MAX_WEAK_RECALL_BOUND
    ]
    if not weak:
        return ""
    n_found = round(weak[0]["recall"] * weak[0]["n"])
    text = (
        f"finds {f'only {n_found}' if n_found else 'none'} of the {weak[0]['n']} images of "
        f"{quote_class(verdict, weak[0]['label'])}"
    )
    return text + (
        f" and at most half of {format_count(len(weak) - 1, 'more classes')}" if weak[1:] else ""
    )


def list_metric_warnings(verdict: Verdict) -> list[str]:
    """Return short sentences on what the accuracy hides."""
    if not verdict.metrics:
        return []
    overall, warnings = verdict.metrics[0], []
    if weak := describe_weak_classes(verdict):
        warnings.append(
            f"The balanced accuracy is {overall['balanced_accuracy']:.1%}, as the model {weak}."
        )
    if overall["majority_accuracy"] == 1:
        warnings.append("All images have the same label, so they say nothing about other classes.")
    elif overall["accuracy_low"] <= overall["majority_accuracy"]:
        warnings.append(
            f"Always giving the most common answer would be right on "
            f"{overall['majority_accuracy']:.1%}."
        )
    return warnings


def state_metrics(verdict: Verdict) -> list[Statement]:
    """Return the metrics of all images and of the weakest classes, and the confusions."""
    if verdict.overall is None:
        return [
            Statement("Without labels, the verdict cannot tell the accuracy or the confusions.")
        ]
    text = _describe_labels(verdict) if verdict.is_multi_label else _describe_classes(verdict)
    if n_unlabelled := verdict.n_images - verdict.overall.n:
        text += f" This leaves out {format_count(n_unlabelled, 'images')} without a label."
    confusions = verdict.confusions[:MAX_LISTED_CONFUSIONS]
    if confusions:
        listed = ", ".join(_describe_confusion(verdict, entry) for entry in confusions)
        text += f" The model most often {'' if verdict.is_multi_label else 'mistakes '}{listed}."
    # The pictures show the confusions in turn.
    examples = zip_longest(*(confusion.images[:MAX_LISTED_ENTRIES] for confusion in confusions))
    images = [image for images in examples for image in images if image]
    return [
        Statement(text, images=images, caption="mistakes"),
        Statement(_describe_overall(verdict)),
    ]


def state_thresholds(verdict: Verdict) -> list[Statement]:
    """Return a statement for each threshold that would remove many mistakes."""
    return [
        Statement(describe_threshold(verdict, gain))
        for gain in verdict.thresholds[:MAX_LISTED_CLASSES]
    ]


def describe_threshold(verdict: Verdict, gain: ThresholdGain) -> str:
    """Return the sentences on one better threshold."""
    return (
        f"The decision threshold does not suit these images. Predicting "
        f"{quote_class(verdict, gain.label)} above a probability of {gain.threshold} would take "
        f"{'its' if verdict.is_multi_label else 'the'} accuracy from {gain.accuracy[0]:.1%} to "
        f"{gain.accuracy[1]:.1%}, and the balanced accuracy from {gain.balanced_accuracy[0]:.1%} "
        f"to {gain.balanced_accuracy[1]:.1%}, in cross-validation."
    )


def _describe_overall(verdict: Verdict) -> str:
    record, sentences = verdict.metrics[0], []
    if record["balanced_accuracy"] is not None:
        balanced = Interval(*(record[f"balanced_accuracy{end}"] for end in ("", "_low", "_high")))
        sentences.append(
            f"The balanced accuracy is {format_accuracy(balanced)}, and the most common answer "
            f"alone has an accuracy of {record['majority_accuracy']:.1%}."
        )
    if record["auroc"] is not None:
        sentences.append(
            f"The AUROC is {record['auroc']:.3f}, and the calibration error "
            f"{record['calibration_error']:.3f}."
        )
        if verdict.scored is not verdict.labelled:
            sentences.append(f"Both are from {len(verdict.scored.names):,} random images.")
    if verdict.threshold is not None:
        subject = "A label" if verdict.is_multi_label else quote_class(verdict, 1)
        sentences.append(
            f"{subject} counts as predicted above a probability of {verdict.threshold}, but "
            "shortcuts and evidence concern the most probable class."
        )
    return " ".join([*sentences, "tables/metrics.csv has all metrics."])


def _describe_classes(verdict: Verdict) -> str:
    rates = verdict.class_accuracies
    listed = ", ".join(
        f"{quote_class(verdict, label)} {format_rate(rate)} of {rate.n}"
        for label, rate in islice(rates.items(), MAX_LISTED_CLASSES)
    )
    scope = (
        "by class" if len(rates) <= MAX_LISTED_CLASSES else f"in the worst of {len(rates)} classes"
    )
    return f"The accuracy {scope} is: {listed}."


def _describe_labels(verdict: Verdict) -> str:
    listed = ", ".join(
        f"{quote_class(verdict, record['label'])} {record['recall']:.0%} of {record['n']} ("
        + (
            "never predicted)"
            if record["precision"] is None
            else f"precision {record['precision']:.0%})"
        )
        for record in _sort_classes(verdict)[:MAX_LISTED_CLASSES]
    )
    return f"An image is right only if each label is. The lowest recalls are: {listed}."


def _describe_confusion(verdict: Verdict, confusion: Confusion) -> str:
    label, prediction = (quote_class(verdict, index) for index in confusion[:2])
    text = f"{label} for {prediction}"
    if verdict.is_multi_label:
        text = (
            f"misses {label}" if confusion.prediction == NO_CLASS else f"wrongly adds {prediction}"
        )
    return f"{text} ({format_count(len(confusion.images), 'images')})"


def _sort_classes(verdict: Verdict) -> list[MetricRecord]:
    """Return the rows of the classes that some image has, the lowest recall first."""
    records = [record for record in verdict.metrics if record["kind"] == "class" and record["n"]]
    return sorted(records, key=lambda record: (record["recall"], -record["n"]))
