"""Print a verdict on one screen. The report and verdict.json have all of its statements."""

import textwrap
from itertools import islice

from ...analysis.report.tables import format_text_table
from ..findings.coverage import describe_untested_contexts
from .advice import list_advice
from .problems import MAX_PROBLEMS, choose_next_step, list_checks, list_problems, state_readiness
from .results import Verdict
from .sentences import TEXT_WIDTH, list_warnings, state_headline
from .statements import Statement, format_rate

MAX_CLASSES = 6
MAX_FINDING_IDS = 8
MAX_STEPS = 3
CHECK_STATES = {False: "Failed", None: "Not tested", True: "Passed"}


def format_screen(verdict: Verdict) -> str:
    """Return the headline, the warnings, the worst classes, the checks and the next steps."""
    title, problems = "First answer" if verdict.pending else "Verdict", list_problems(verdict)
    lines = [f"{title} on {verdict.model}: {state_headline(verdict)}"]
    if warnings := list_warnings(verdict):
        lines.append(" ".join(warnings))
    lines += [_wrap(problem.text) for problem in problems[:MAX_PROBLEMS] if not problem.is_warned]
    if verdict.class_accuracies:
        lines += ["", _format_classes(verdict)]
    if verdict.pending:
        return "\n".join(lines)
    lines += ["", *_format_checks(verdict), "", state_readiness(verdict, problems)]
    advice = list_advice(verdict)
    repairs = [step for step in advice if step.command.startswith("pixel-quorum repair")]
    steps = {
        step.text: step for step in (choose_next_step(verdict, problems), *repairs[::-1], *advice)
    }
    return "\n".join([*lines, *map(_format_step, islice(steps.values(), MAX_STEPS))])


def _format_classes(verdict: Verdict) -> str:
    rates = verdict.class_accuracies
    rows = [
        [verdict.name_class(label), str(rate.n), format_rate(rate)]
        for label, rate in islice(rates.items(), MAX_CLASSES)
    ]
    heading = "class" if len(rates) <= MAX_CLASSES else f"worst of {len(rates):,} classes"
    return format_text_table([heading, "images", "accuracy"], rows)


def _format_checks(verdict: Verdict) -> list[str]:
    checks, lines = list_checks(verdict), []
    for state, word in CHECK_STATES.items():
        negation = "no " if state else ""  # Each check is named after the fault that it seeks.
        if titles := [negation + title for title, result in checks.items() if result is state]:
            lines.append(_wrap(f"{word}: {', '.join(titles)}."))
    stored = verdict.stored
    untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
    lines += map(_wrap, untested[:1])
    if ids := [finding.id for finding in verdict.findings]:
        more = f" and {len(ids) - MAX_FINDING_IDS} more" if ids[MAX_FINDING_IDS:] else ""
        lines.append(_wrap(f"Findings: {', '.join(ids[:MAX_FINDING_IDS])}{more}."))
    return lines


def _format_step(step: Statement) -> str:
    return _wrap(step.text, "  - ") + (f"\n      {step.command}" if step.command else "")


def _wrap(text: str, bullet: str = "") -> str:
    return textwrap.fill(
        text,
        TEXT_WIDTH,
        initial_indent=bullet,
        subsequent_indent=" " * len(bullet),
        break_long_words=False,
        break_on_hyphens=False,
    )
