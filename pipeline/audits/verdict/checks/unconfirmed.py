"""Decide whether tests that have confirmed no shortcut also exclude a harmful one."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ....analysis.statistics.intervals import estimate_proportion
from ...findings.base.paired_tests import PairedShortcut
from ...findings.cues.result import MIN_REMAINING_CONTENT
from ...findings.cues.trials import SCREENINGS
from ...findings.row_views import TrialRow
from ..measurements import Measurements
from ..statements import quote_class
from .base import CheckResult

MAX_HARMLESS_FLIP_RATE = 0.25


class FlipBound(NamedTuple):
    """The largest share of predictions that a test leaves a shortcut of one class to change."""

    rate: float
    target: int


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
        yield FlipBound(rate, trial.target)


def judge_bounds(verdict: Measurements, subject: str, bounds: Iterable[FlipBound]) -> CheckResult:
    """Pass only if every class was tested, and if `subject` can change few predictions in each."""
    bounds = list(bounds)
    if not bounds:
        return CheckResult(reason=f"No class was tested for {subject}.")
    rate, target = max(bounds)
    if rate > MAX_HARMLESS_FLIP_RATE:
        return CheckResult(
            reason=(
                f"The tests of {quote_class(verdict, target)} neither confirm nor exclude "
                f"{subject} that changes up to {rate:.0%} of the predictions."
            )
        )
    if untested := verdict.class_accuracies.keys() - {bound.target for bound in bounds}:
        name = quote_class(verdict, min(untested))
        return CheckResult(reason=f"The class {name} could not be tested for {subject}.")
    if rate <= 0:  # Nothing was found that could be tested.
        return CheckResult(could_miss=f"{subject} that is small or rare")
    return CheckResult(could_miss=f"{subject} that changes {rate:.0%} of the predictions")
