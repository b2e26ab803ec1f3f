"""Decide whether tests that have confirmed no shortcut also exclude a harmful one."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ....analysis.statistics.intervals import estimate_proportion
from ...findings.base.paired_tests import PairedShortcut
from ...findings.cues.result import MIN_REMAINING_CONTENT
from ...findings.cues.trials import SCREENINGS
from ...findings.row_views import TrialRow
from ..measurements import Measurements
from .base import CheckResult

MAX_HARMLESS_FLIP_RATE = 0.25
"""A check passes only if no test's interval allows a larger share of changed predictions.

If most controls already get the prediction that the shortcut would cause, they count as changed. A
cue that was only screened has no interval, and counts by its effect on the logits, as a share of a
whole image's effect."""


class FlipBound(NamedTuple):
    """The largest effect that a test leaves possible for a shortcut of one class."""

    rate: float
    target: int
    is_screened: bool = False

    def describe(self, subject: str) -> str:
        """Return the words for a shortcut of that size. A screening counts no predictions."""
        if self.is_screened and self.rate <= MAX_HARMLESS_FLIP_RATE:
            return f"{subject} whose effect is too weak to show in a quick test"
        if self.is_screened:
            return f"{subject} with about {self.rate:.0%} of a whole image's effect on the logits"
        if self.rate <= 0:  # Nothing was found that could be tested.
            return f"{subject} that is small or rare"
        return f"{subject} that changes {self.rate:.0%} of the predictions"


def bound_paired_tests(candidates: Iterable[PairedShortcut]) -> Iterator[FlipBound]:
    """Yield a bound for each test, whatever has kept its candidate from being a finding.

    If most controls already have the outcome that the shortcut would cause, these images cannot
    show its effect, so they count as changed.
    """
    for candidate in candidates:
        if candidate.role == "object":
            yield FlipBound(0.0, candidate.target)
            continue
        for effect in candidate.effects.values():
            rate, control_rate = effect.change.high, effect.control_rate.value
            if effect.direction < 0:
                rate, control_rate = -effect.change.low, 1 - control_rate
            if control_rate > 0.5:
                rate = min(1.0, rate + control_rate)
            yield FlipBound(rate, candidate.target)


def bound_trials(trials: Iterable[TrialRow], confidence: float) -> Iterator[FlipBound]:
    """Yield a bound for each cue that is not the object itself.

    Neither a strong control nor a like cue of another class lowers the bound. For a cue that was
    only screened, its effect or the limit of the screening stands in for the rate.
    """
    _, screening_limit = SCREENINGS[-1]
    for trial in trials:
        if trial.remaining_content is not None and trial.remaining_content < MIN_REMAINING_CONTENT:
            continue
        if trial.hits:
            rate = estimate_proportion(sum(trial.hits), len(trial.hits), confidence).high
        else:
            rate = min(1.0, max(trial.effect, screening_limit))
        yield FlipBound(rate, trial.target, is_screened=not trial.hits)


def judge_bounds(verdict: Measurements, subject: str, bounds: Iterable[FlipBound]) -> CheckResult:
    """Pass only if every class was tested, and if `subject` can change few predictions in each."""
    bounds = list(bounds)
    if not bounds:
        return CheckResult(reason=f"No class was tested for {subject}.")
    largest = max(bounds)
    effect = largest.describe(subject)
    if largest.rate > MAX_HARMLESS_FLIP_RATE:
        name = verdict.stored.quote_class(largest.target)
        return CheckResult(reason=f"The tests of {name} neither confirm nor exclude {effect}.")
    if untested := verdict.class_accuracies.keys() - {bound.target for bound in bounds}:
        name = verdict.stored.quote_class(min(untested))
        return CheckResult(reason=f"The class {name} could not be tested for {subject}.")
    return CheckResult(could_miss=effect)
