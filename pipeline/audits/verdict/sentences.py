"""State a verdict in sentences, which are the same in the terminal, the report and trackers."""

from typing import get_args

from ...core.system.counts import format_count
from ..findings.effects.wording import format_accuracy
from .checks.base import Section
from .metric_sentences import state_metrics
from .next_steps import list_advice
from .results import Verdict
from .statements import Statement, format_statement

MAX_HEADLINE_PROBLEMS = 2


def state_headline(verdict: Verdict) -> str:
    """Return the first sentence of a verdict: the accuracy, and the heaviest problems."""
    if verdict.overall is None:
        return "The accuracy is unknown, because no image is labelled with a class of the model."
    rate, split = verdict.overall, verdict.setup.split
    text = f"The model is right on {format_accuracy(rate)} of {format_count(rate.n, 'images')}"
    text += f" of the split “{split}”" if split else ""
    titles = list(dict.fromkeys(x.title for x in verdict.problems if x.severity != "note"))
    objections = ", and ".join(titles[:MAX_HEADLINE_PROBLEMS])
    return f"{text}, but {objections}." if objections else f"{text}."


def describe_pending_steps(verdict: Verdict) -> list[str]:
    """Return the sentence on what a first answer lacks, or nothing for a whole verdict."""
    text = "This is a first answer. The searches for leaks, groups and shortcuts still follow."
    if verdict.stored.manifest:
        text = "This verdict is provisional. A leak from the training images would change it."
    return [text] if verdict.pending else []


def list_warnings(verdict: Verdict) -> list[str]:
    """Return what changes the meaning of the headline: the text of each problem in turn."""
    return [*describe_pending_steps(verdict), *(problem.text for problem in verdict.problems)]


def list_answers(verdict: Verdict) -> dict[str, list[Statement]]:
    """Return the statements on how good a model is, where it fails, why, and what to do."""
    first_section, *_, last_section = get_args(Section)
    answers: dict[str, list[Statement]] = {section: [] for section in get_args(Section)}
    answers[first_section] += state_metrics(verdict)
    answers[first_section] += [
        Statement(f"{result.setting} is met. {result.text}")
        for result in verdict.assessment.requirements
        if result.status == "met" and not verdict.pending
    ]
    sections: dict[str, str] = {check.name: check.section for check in verdict.assessment.checks}
    for name, result in verdict.checks.items():
        reason = [Statement(result.reason)] if result.reason and not verdict.pending else []
        statements = answers[sections.get(name) or first_section]
        for statement in (*result.details, *reason):
            if statement not in statements:  # Several checks can lack the same thing.
                statements.append(statement)
    if verdict.pending:
        del answers[last_section]
    else:
        answers["What to do next"] = list_advice(verdict)
    return {section: statements for section, statements in answers.items() if statements}


def format_verdict(verdict: Verdict) -> str:
    """Return the whole verdict as plain text."""
    lines = [f"Verdict on {verdict.model}: {state_headline(verdict)}"]
    if warnings := list_warnings(verdict):
        lines.append(" ".join(warnings))
    lines += filter(None, [verdict.assessment.state_decision(), verdict.assessment.state_limits()])
    for question, statements in list_answers(verdict).items():
        lines.append(f"\n{question}")
        lines += map(format_statement, statements)
    return "\n".join(lines)
