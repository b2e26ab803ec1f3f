"""Say in a few sentences which quantities have caused a verdict, the worst first."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from ..core.system.counts import format_count, join_words
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .age import AGE
from .collapse import CONFIDENCE
from .verdicts import INCONCLUSIVE, PASS, UNTESTED, WORST_FIRST, QuantityVerdict, combine_verdicts

MAX_CAUSES = 5
MAX_NAMES = 3
MIN_REPORTED_CHANGE = 0.2
"""Orders count as changed if a larger share of their top players was replaced."""
SUBJECT_FORMATS = {
    ACCURACY: "The accuracy",
    CLASS_ACCURACY: "The accuracy of the class {}",
    GROUP_ACCURACY: "The accuracy of the group {}",
    METRIC: "The classifier's {}",
    CONFIDENCE: "The mean probability of the predicted class",
    "flips": "The share of changed predictions (flips)",
    "shortcut": "The gap of the shortcut {}",
    UNTESTED: "The {}",
    AGE: "The checkpoint's age in days",
}
FormatMethod = Callable[[str], str]


def sort_by_severity(verdicts: Iterable[QuantityVerdict]) -> list[QuantityVerdict]:
    """Sort by the verdict, and then by the loss in multiples of the tolerance.

    The classifier's further metrics come last, because they mostly repeat its accuracy.
    """

    def rank(verdict: QuantityVerdict) -> tuple[int, bool, bool, float]:
        is_measured = verdict.tolerance and not math.isnan(verdict.mean)
        multiple = verdict.mean / verdict.tolerance if is_measured else 0
        severity = WORST_FIRST.index(verdict.word)
        return severity, not verdict.lacks_rows, verdict.kind == METRIC, -multiple

    return sorted(verdicts, key=rank)


def describe_causes(verdicts: Sequence[QuantityVerdict], format_method: FormatMethod) -> list[str]:
    """Describe the worst quantity of each kind that has the overall verdict, unless that passes."""
    word, by_kind = combine_verdicts(verdicts), defaultdict[str, list[QuantityVerdict]](list)
    for verdict in sort_by_severity(verdicts):
        if verdict.word == word != PASS:
            by_kind[verdict.kind].append(verdict)
    if {x.method for x in by_kind.get("moved", ())} <= {
        x.method for x in by_kind.get("energy", ())
    }:
        by_kind.pop("moved", None)  # It would repeat the same figures.
    lines = [_describe_kind(group, format_method) for group in by_kind.values()][:MAX_CAUSES]
    if n_more := len(by_kind) - len(lines):
        lines.append(f"The report has {format_count(n_more, 'further causes')}.")
    return lines


def describe_changed_orders(
    verdicts: Sequence[QuantityVerdict], format_method: FormatMethod
) -> list[str]:
    """Return a sentence on the methods whose top players have changed, if there are any."""
    shares: dict[str, str] = {}
    changed = [x for x in verdicts if x.is_only_change and x.mean > MIN_REPORTED_CHANGE]
    for verdict in sorted(changed, key=lambda verdict: -verdict.mean):
        shares.setdefault(verdict.method, f"{verdict.mean:.0%} for {format_method(verdict.method)}")
    text = (
        "The ranking of regions has changed, which alone is no regression. The share of the top "
        "regions that were replaced is"
    )
    return [f"{text} {_name_first(list(shares.values()))}."] if shares else []


def format_value(value: float, verdict: QuantityVerdict) -> str:
    """Format a number with three decimals, unless the verdict's values are tiny or huge."""
    scale = max(abs(x or 0) for x in (value, verdict.before, verdict.now))
    return f"{value:z.3f}" if 1e-3 <= scale < 1e4 or scale < 1e-12 else f"{value:.2g}"


def _describe_kind(group: Sequence[QuantityVerdict], format_method: FormatMethod) -> str:
    """Give the figures of a kind's worst quantity, and name the subjects of the others."""
    worst = group[0]
    name, *others = dict.fromkeys(format_method(x.method) if x.method else x.subject for x in group)
    if worst.method:
        subject = f"{name}: The {worst.measure}"
    else:
        subject = SUBJECT_FORMATS.get(worst.kind, f"{worst.kind}: {{}}").format(name)
    is_share = worst.kind in (ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, "flips", "moved")
    is_percentage = is_share or worst.is_only_change
    spell = "{:.1%}".format if is_percentage else partial(format_value, verdict=worst)
    if not worst.n:
        change = "was not measured"
    elif worst.before is None or worst.now is None:
        change = f"is {spell(worst.mean)}"
    elif spell(worst.before) == spell(worst.now):
        change = f"stayed at {spell(worst.now)}"
    else:
        verb = "rose" if worst.now > worst.before else "fell"
        change = f"{verb} from {spell(worst.before)} to {spell(worst.now)}"
    tolerance = f"{100 * worst.tolerance:g} points" if is_share else f"{worst.tolerance:g}"
    if worst.kind == CONFIDENCE:
        tolerance = f"{worst.tolerance:.0%} of its lead over chance"
    reason = f", tolerance {tolerance}"
    if worst.word == INCONCLUSIVE:
        reason = f": {worst.why.partition('; ')[0]}"
    likewise = f" Likewise for {_name_first(others)}." if others else ""
    return f"{subject} {change} ({worst.word}{reason}).{likewise}"


def _name_first(names: Sequence[str]) -> str:
    n_more = len(names) - MAX_NAMES
    return join_words(names if n_more <= 1 else [*names[:MAX_NAMES], f"{n_more} more"])
