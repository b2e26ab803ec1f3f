"""Check whether the model misses most images of a class."""

from collections import Counter
from collections.abc import Sequence

from ....analysis.statistics.class_metrics import MetricRecord
from ....analysis.statistics.units import estimate_rate
from ....core.system.counts import format_count
from ..advice import advise_on_threshold
from ..measurements import Measurements
from ..statements import Statement
from .base import Check, CheckResult, Problem, needs_labels, show_misses
from .severity import MIN_BLOCKING_COST

MAX_WEAK_RECALL = 1 - MIN_BLOCKING_COST
MAX_WEAK_RECALL_BOUND = 0.75
"""A class is mostly missed if its recall is at most the first, and its interval ends below the
second after the correction for the number of classes."""


class ClassRecall(Check):
    """Checks each class's recall. It passes only if every interval lies above 50%."""

    name = "classes"
    title = "recall of each class"
    needs = (needs_labels,)

    def run(self, verdict: Measurements) -> CheckResult:
        """Block for a low recall that is shown. A low recall that is only measured is a risk."""
        records = [entry for entry in verdict.metrics if entry["kind"] == "class" and entry["n"]]
        weak = [record for record in records if record["recall"] <= MAX_WEAK_RECALL]
        weak.sort(key=lambda record: -record["n"] * (1 - record["recall"]))
        if shown := [record for record in weak if _is_shown(verdict, record, len(records))]:
            return CheckResult(problems=[_describe_weak_classes(verdict, shown, is_shown=True)])
        problems = [_describe_weak_classes(verdict, weak, is_shown=False)] if weak else []
        bounds = _bound_recalls(verdict, records)
        if n_open := sum(bound <= MAX_WEAK_RECALL for bound in bounds):
            reason = (
                f"For {format_count(n_open, 'classes')}, the independent images are too few to "
                "show that most are found."
            )
        elif verdict.n_failed and not verdict.setup.requested_images:
            reason = "The images without a prediction may belong to a class that is mostly missed."
        elif not bounds:
            reason = "No image has one of the labels."
        else:
            return CheckResult(could_miss=f"a true recall as low as {min(bounds):.0%}")
        return CheckResult(problems=problems, reason=reason)


def _bound_recalls(verdict: Measurements, records: Sequence[MetricRecord]) -> list[float]:
    """Return the lower bound of each class's recall, if all its unjudged images are missed."""
    if verdict.is_multi_label:  # An unjudged image may have any label.
        n_unjudged = Counter({record["label"]: len(verdict.unjudged) for record in records})
        bounds = {}
    else:
        n_unjudged = Counter(verdict.unjudged["label"].to_pylist())
        bounds = dict.fromkeys([*range(verdict.setup.n_required_classes), *n_unjudged], 0.0)
    for record in records:
        label, n_judged = record["label"], record["n"]
        bounds[label] = record["recall_low"] * n_judged / (n_judged + n_unjudged[label])
    return list(bounds.values())


def _is_shown(verdict: Measurements, record: MetricRecord, n_classes: int) -> bool:
    """Return whether a low recall is more than the bad luck that one of many classes can have."""
    if record["recall_high"] >= MAX_WEAK_RECALL_BOUND:
        return False
    _, is_true_m, is_predicted_m, _, unit_m = verdict.labelled.outcomes.build_task(record["label"])
    confidence = 1 - (1 - verdict.confidence) / n_classes
    recall = estimate_rate(is_predicted_m[is_true_m], unit_m[is_true_m], confidence)
    return recall.high < MAX_WEAK_RECALL_BOUND


def _describe_weak_classes(
    verdict: Measurements, records: Sequence[MetricRecord], *, is_shown: bool
) -> Problem:
    """Present some classes by the first of them, which has the most missed images."""
    first, n_others = records[0], len(records) - 1
    name, n_found = verdict.stored.quote_class(first["label"]), round(first["recall"] * first["n"])
    others = f" and {format_count(n_others, 'other classes')}" if n_others else ""
    text = (
        f"It finds {f'only {n_found}' if n_found else 'none'} of the {first['n']} images of {name}"
    )
    text += f", and at most half of {format_count(n_others, 'more classes')}." if n_others else "."
    step = Statement(f"Check the labels of {name}, and add images of it.")
    if is_shown:
        text += f" The balanced accuracy is {verdict.balanced_accuracy:.1%}."
        step = next(iter(advise_on_threshold(verdict)), step)
    else:
        text += f" With {format_count(first['units'], 'independent units')}, that may be chance."
        step = Statement(f"Audit more images of {name}, from further subjects if there are any.")
    return Problem(
        severity="blocker" if is_shown else "risk",
        title=f"it {'mostly misses' if is_shown else 'may mostly miss'} {name}{others}",
        text=text,
        cost=1 - first["recall" if is_shown else "recall_high"],
        pictures=show_misses(verdict, first["label"]),
        step=step,
    )
