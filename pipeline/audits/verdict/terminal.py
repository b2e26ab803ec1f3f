"""Print a verdict on one screen. The report and verdict.json have all of its statements."""

from collections.abc import Sequence
from itertools import islice

from ...analysis.report.tables import format_text_table, wrap_text
from ...core.system.counts import format_count
from ..findings.coverage import describe_untested_contexts
from ..findings.effects.wording import format_percent
from .checks.base import CheckResult, Problem
from .checks.shortcuts import advise_on_budget
from .results import Verdict
from .sentences import describe_pending_steps, list_advice, state_headline
from .statements import format_statement

MAX_PROBLEMS = 5
MAX_CLASSES = 6
MAX_FINDING_IDS = 8
MAX_STEPS = 3
FINDING_LEGEND = "An ID begins with the shortcut's kind and the index of its class."
STATUS_WORDS = {
    "failed": "Failed",
    "not_tested": "Not tested",
    "inconclusive": "Inconclusive",
    "passed": "Passed",
}


def format_screen(verdict: Verdict) -> str:
    """Return the headline, the problems, the worst classes, the checks and the next steps."""
    title = "Verdict"
    if verdict.pending:
        title = "Provisional verdict" if verdict.stored.manifest else "First answer"
    lines = [f"{title} on {verdict.model}: {state_headline(verdict)}"]
    lines += _format_problems(verdict.problems)
    lines += describe_pending_steps(verdict)
    if verdict.class_accuracies:
        lines += ["", _format_classes(verdict)]
    if verdict.pending:
        return "\n".join(lines)
    lines += ["", *_format_checks(verdict), "", wrap_text(verdict.assessment.state_decision())]
    advice = list_advice(verdict)
    # A repair is not offered on the first screen if these images could not judge it.
    repairs = [step for step in advice if step.command.startswith("pixel-quorum repair")]
    preferred = repairs[::-1] if verdict.assessment.is_valid else []
    steps = {step.text: step for step in (advice[0], *preferred, *advice)}
    shown = {x.text: x for x in (*islice(steps.values(), MAX_STEPS), *advise_on_budget(verdict))}
    return "\n".join([*lines, *map(format_statement, shown.values())])


def _format_problems(problems: Sequence[Problem]) -> list[str]:
    """Return a line for each of the heaviest problems, and for every doubt about the figures."""
    shown = [
        problem
        for rank, problem in enumerate(problems)
        if rank < MAX_PROBLEMS or (problem.question != "risks" and problem.severity != "note")
    ]
    lines = [f"{problem.severity.capitalize()}: {problem.text}" for problem in shown]
    if n_more := len(problems) - len(shown):
        lines.append(f"The report has {format_count(n_more, 'more problems')}.")
    return lines


def _format_classes(verdict: Verdict) -> str:
    rates = verdict.class_accuracies
    rows = [
        [verdict.name_class(label), str(rate.n), format_percent(rate)]
        for label, rate in islice(rates.items(), MAX_CLASSES)
    ]
    heading = "class" if len(rows) == len(rates) else f"{len(rows)} worst of {len(rates):,} classes"
    return format_text_table([heading, "images", "accuracy"], rows)


def name_status(result: CheckResult) -> str:
    """Return the word for a check's status. A check with tests but no answer is inconclusive."""
    is_measured = result.status == "not_tested" and (result.problems or result.is_partly_tested)
    return STATUS_WORDS["inconclusive" if is_measured else result.status]


def group_checks(verdict: Verdict) -> dict[str, list[CheckResult]]:
    """Group the checks by the word for their status, with the failed checks first."""
    groups: dict[str, list[CheckResult]] = {word: [] for word in STATUS_WORDS.values()}
    for result in verdict.checks.values():
        groups[name_status(result)].append(result)
    return {word: results for word, results in groups.items() if results}


def _format_checks(verdict: Verdict) -> list[str]:
    lines = []
    for word, results in group_checks(verdict).items():
        titles = (
            x.title + " (with a note)" * (x.status == "passed" and bool(x.problems))
            for x in results
        )
        lines.append(wrap_text(f"{word}: {', '.join(titles)}."))
    if limits := verdict.assessment.state_limits():
        lines.append(wrap_text(limits))
    stored = verdict.stored
    untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
    if untested:
        more = " The report lists every untested background." if untested[1:] else ""
        lines.append(wrap_text(untested[0] + more))
    if ids := [finding.id for finding in verdict.findings]:
        more = f" and {len(ids) - MAX_FINDING_IDS} more" if ids[MAX_FINDING_IDS:] else ""
        lines.append(wrap_text(f"Findings: {', '.join(ids[:MAX_FINDING_IDS])}{more}."))
        has_context = any(finding.kind == "context" for finding in verdict.findings)
        lines.append(FINDING_LEGEND + (" A context is a background." if has_context else ""))
    return lines
