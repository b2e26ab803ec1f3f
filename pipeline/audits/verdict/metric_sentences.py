"""State the metrics of a verdict, and its most common confusions."""

from itertools import islice

from ...analysis.statistics.classifications import NO_CLASS
from ...core.system.counts import format_count
from ..findings.effects.wording import format_accuracy, format_percent
from ..findings.sampling import take_in_turn
from .accuracy import Confusion
from .results import Verdict
from .statements import MAX_LISTED_CLASSES, MAX_LISTED_ENTRIES, Statement

MAX_LISTED_CONFUSIONS = 3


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
    images = list(take_in_turn(entry.images[:MAX_LISTED_ENTRIES] for entry in confusions))
    return [
        Statement(text, images=images, caption="mistakes"),
        Statement(_describe_overall(verdict)),
    ]


def _describe_overall(verdict: Verdict) -> str:
    record, sentences = verdict.metrics[0], []
    if balanced := verdict.balanced_accuracy_interval:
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
        subject = "A label" if verdict.is_multi_label else verdict.stored.quote_class(1)
        sentences.append(
            f"{subject} counts as predicted above a probability of {verdict.threshold}, but "
            "shortcuts and sufficient subsets concern the most probable class."
        )
    return " ".join([*sentences, "tables/metrics.csv has all metrics."])


def _describe_classes(verdict: Verdict) -> str:
    rates = verdict.class_accuracies
    listed = ", ".join(
        f"{verdict.stored.quote_class(label)} {format_percent(rate)} of {rate.n}"
        for label, rate in islice(rates.items(), MAX_LISTED_CLASSES)
    )
    scope = (
        "by class" if len(rates) <= MAX_LISTED_CLASSES else f"in the worst of {len(rates)} classes"
    )
    return f"The accuracy {scope} is: {listed}."


def _describe_labels(verdict: Verdict) -> str:
    records = [record for record in verdict.metrics if record["kind"] == "class" and record["n"]]
    records.sort(key=lambda record: (record["recall"], -record["n"]))
    listed = ", ".join(
        f"{verdict.stored.quote_class(x['label'])} {x['recall']:.0%} of {x['n']} "
        + ("(never predicted)" if x["precision"] is None else f"(precision {x['precision']:.0%})")
        for x in records[:MAX_LISTED_CLASSES]
    )
    return f"An image is right only if each label is. The lowest recalls are: {listed}."


def _describe_confusion(verdict: Verdict, confusion: Confusion) -> str:
    label, prediction = (verdict.stored.quote_class(index) for index in confusion[:2])
    text = f"{label} for {prediction}"
    if verdict.is_multi_label:
        text = (
            f"misses {label}" if confusion.prediction == NO_CLASS else f"wrongly adds {prediction}"
        )
    return f"{text} ({format_count(len(confusion.images), 'images')})"
