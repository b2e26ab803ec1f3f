"""Check whether another decision threshold would remove many mistakes."""

from collections.abc import Mapping
from typing import Any

from scipy.special import logit

from ....core.system.counts import format_count
from ..advice import advise_on_threshold
from ..measurements import Measurements
from ..statements import MAX_LISTED_CLASSES, Statement
from ..thresholds import MIN_CLASS_UNITS, ThresholdGain
from .base import Check, CheckResult, Problem, needs_labels, show_misses
from .severity import MIN_BLOCKING_SHARE, Harm


class Threshold(Check):
    """Checks for a better decision threshold. A mere trade-off between mistakes is a note."""

    name = "threshold"
    title = "decision threshold"
    needs = (needs_labels,)
    section = "Why?"

    def applies_to(self, verdict: Measurements) -> bool:
        """Return whether the model has two classes, or decides on each label."""
        return bool(verdict.labelled.outcomes.list_thresholded_classes())

    def run(self, verdict: Measurements) -> CheckResult:
        """Return one problem, for a wrong threshold rather than for a trade-off."""
        gains, reason = verdict.thresholds, ""
        n_labels = len(verdict.labelled.outcomes.list_thresholded_classes())
        is_wrong = any(not gain.is_trade_off for gain in gains)
        assert verdict.overall is not None
        max_gain = max((gain.max_gain for gain in verdict.threshold_estimates), default=1.0)
        max_gain = max(0.0, min(max_gain, 1 - verdict.overall.low))  # No gain exceeds the error.
        could_miss = f"a better threshold that adds {max_gain:.0%} to the true accuracy"
        if verdict.confusions and len(verdict.threshold_estimates) < n_labels and not is_wrong:
            reason = f"A threshold needs {MIN_CLASS_UNITS} independent images on each side."
        elif max_gain >= MIN_BLOCKING_SHARE and not is_wrong:
            reason = f"These images cannot exclude {could_miss}."
        first = min(gains, key=lambda gain: gain.is_trade_off, default=None)
        return CheckResult(
            problems=[_weigh_threshold(verdict, first)] if first else [],
            reason=reason,
            could_miss=could_miss,
            details=[Statement(_describe(verdict, gain)) for gain in gains[:MAX_LISTED_CLASSES]],
            advice=advise_on_threshold(verdict),
        )

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the key `better_thresholds`."""
        return {"better_thresholds": [gain._asdict() for gain in verdict.thresholds]}


def _weigh_threshold(verdict: Measurements, gain: ThresholdGain) -> Problem:
    """Return the problem of a better threshold, with its effect on both kinds of mistake."""
    _, is_true_m, is_predicted_m, log_odds_m, _ = verdict.labelled.outcomes.build_task(gain.label)
    assert log_odds_m is not None
    sides = (is_predicted_m, log_odds_m > logit(gain.threshold))
    misses = [int((is_true_m & ~side_m).sum()) for side_m in sides]
    false_alarms = [int((~is_true_m & side_m).sum()) for side_m in sides]
    before, after = gain.accuracy
    name = verdict.stored.quote_class(gain.label)
    text = (
        f"Predicting {name} above a probability of {gain.threshold} would take the accuracy from "
        f"{before:.0%} to {after:.0%}. It would miss {format_count(misses[1], 'images')} of {name} "
        f"instead of {misses[0]}, and wrongly predict {name} for {false_alarms[1]} instead of "
        f"{false_alarms[0]}."
    )
    if gain.is_trade_off:
        title = "another threshold offers a trade-off"
        text = f"Another threshold is a trade-off between two kinds of mistake. {text}"
        return Problem(severity="note", title=title, text=text)
    worst, rate = next(iter(verdict.class_accuracies.items()))
    return Problem(
        severity=Harm(avoidable_share=after - before).severity,
        title="the decision threshold is wrong for these images",
        text=text,
        cost=1 - rate.value,
        pictures=show_misses(verdict, worst),
        step=advise_on_threshold(verdict)[0],
    )


def _describe(verdict: Measurements, gain: ThresholdGain) -> str:
    """Return the sentences on the cross-validation of one threshold."""
    name = verdict.stored.quote_class(gain.label)
    judgement = "offers a trade-off" if gain.is_trade_off else "does not suit these images"
    return (
        f"The decision threshold {judgement}. Predicting {name} above a probability of "
        f"{gain.threshold} would take "
        f"{'its' if verdict.is_multi_label else 'the'} accuracy from {gain.accuracy[0]:.1%} to "
        f"{gain.accuracy[1]:.1%}, and the balanced accuracy from {gain.balanced_accuracy[0]:.1%} "
        f"to {gain.balanced_accuracy[1]:.1%}, in cross-validation."
    )
