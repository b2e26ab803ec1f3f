"""State a verdict in sentences, which are the same in the terminal, the report and trackers."""

import textwrap

from ...core.system.counts import format_count
from ..findings.rows import EVIDENCE
from .advice import list_advice
from .data_sentences import describe_leak, list_data_warnings, state_data
from .failure_groups import FailureGroup
from .metric_sentences import (
    describe_weak_classes,
    list_metric_warnings,
    state_metrics,
    state_thresholds,
)
from .problems import WEAK_SPOT, list_problems
from .results import Verdict
from .shortcut_splits import list_directed_findings
from .shortcuts import (
    list_causes,
    list_shortcut_warnings,
    state_findings,
)
from .statements import (
    Statement,
    format_accuracy,
    format_rate,
    truncate_statements,
)

TEXT_WIDTH = 100


def state_headline(verdict: Verdict) -> str:
    """Return the first sentence of a verdict: the accuracy, and what speaks most against it."""
    if verdict.overall is None:
        return "The accuracy is unknown, because no image is labelled with a class of the model."
    rate, split = verdict.overall, verdict.setup.split
    text = f"The model is right on {format_accuracy(rate)} of {format_count(rate.n, 'images')}"
    text += f" of the split “{split}”" if split else ""
    objections = []
    if leak := describe_leak(verdict):
        objections.append(f"the data leaks: {leak}")
    if weak := describe_weak_classes(verdict):
        objections.append(f"it {weak}")
    objections = objections or _describe_main_problem_and_worst_group(verdict)
    return f"{text}, but {', and '.join(objections)}." if objections else f"{text}."


def _describe_main_problem_and_worst_group(verdict: Verdict) -> list[str]:
    """Return the clauses that follow "but" in the headline, such as "it takes a shortcut"."""
    clauses = [problem.title for problem in list_problems(verdict)[:1] if problem.tier > WEAK_SPOT]
    if group := verdict.worst_group:
        rate = group.error_rate
        clauses.append(f"it fails on {rate.n_counted} of the {rate.n} images in its worst group")
    return clauses


def list_doubts(verdict: Verdict) -> list[str]:
    """Return sentences on the unfinished steps, and warnings about the audit's set-up."""
    pending = [f"This is a first answer. Still to come: {'; '.join(verdict.pending)}."]
    return [*(pending if verdict.pending else ()), *verdict.setup.warnings]


def list_warnings(verdict: Verdict) -> list[str]:
    """Return what changes the meaning of the headline. These stand directly below it."""
    return [
        *list_doubts(verdict),
        *list_data_warnings(verdict),
        *list_shortcut_warnings(verdict),
        *list_metric_warnings(verdict),
    ]


def list_answers(verdict: Verdict) -> dict[str, list[Statement]]:
    """Return the statements on how good a model is, where it fails, why, and what to do."""
    answers = {
        "How good is it?": [*state_metrics(verdict), *state_data(verdict)],
        "Where does it fail?": _state_failure_groups(verdict),
    }
    if verdict.pending:
        return answers
    return answers | {
        "Why?": [*state_thresholds(verdict), *state_findings(verdict)],
        "What to do next": list_advice(verdict),
    }


def format_verdict(verdict: Verdict) -> str:
    """Return the whole verdict as plain text."""
    lines = [f"Verdict on {verdict.model}: {state_headline(verdict)}"]
    if warnings := list_warnings(verdict):
        lines.append(" ".join(warnings))
    for question, statements in list_answers(verdict).items():
        lines.append(f"\n{question}")
        for statement in statements:
            lines += textwrap.wrap(
                statement.text,
                TEXT_WIDTH,
                initial_indent="  - ",
                subsequent_indent="    ",
                break_long_words=False,
                break_on_hyphens=False,
            )
            if statement.command:
                lines.append(f"      {statement.command}")
    return "\n".join(lines)


def describe_group(group: FailureGroup) -> str:
    """Return the sentence on a failure group."""
    rate, rest = group.error_rate, "classes" if group.label is None else "class"
    return (
        f"{group.description}: {rate.n_counted} of {rate.n} are wrong, {format_rate(rate)}, "
        f"against {format_rate(group.rest_error_rate)} for the rest of their {rest}."
    ) + "".join(f" {description} hold mostly the same mistakes." for description in group.merged)


def _state_failure_groups(verdict: Verdict) -> list[Statement]:
    """Return a statement for each failure group, or the reason why there is none."""
    if verdict.overall is None:
        return [Statement("Without labels, the verdict cannot tell where the model fails.")]
    if not verdict.confusions:
        return [Statement("The model makes no mistake on these images.")]
    if verdict.columns is None:
        return [Statement(f"Failure groups were not looked for. Run {EVIDENCE.job} to add them.")]
    statements = [
        Statement(describe_group(group), images=group.mistakes, caption="mistakes in this group")
        for group in verdict.failure_groups
    ]
    looks = verdict.setup.looks
    notes = [Statement(looks.note)] if looks.note else []
    if statements:
        return [*truncate_statements(statements, "failure_groups.csv"), *notes]
    attributes = f"{'look, ' if looks.clusters else ''}brightness, blur and size"
    if list_directed_findings(verdict.stored):
        attributes = f"the shortcuts that the model relies on, {attributes}"
    if verdict.columns:
        attributes = f"your {format_count(len(verdict.columns), 'columns')}, {attributes}"
    n_mistakes = verdict.overall.n - verdict.overall.n_counted
    text = (
        f"No group of images was confirmed to fail more often than the rest of its class. Groups "
        f"were sought by {attributes}, among {format_count(n_mistakes, 'mistakes')}. A group needs "
        "about six mistakes to be confirmed."
    )
    if list_causes(verdict):
        text = f"It fails on images that have a shortcut of another class, as shown below. {text}"
    return [Statement(text), *notes]
