"""State a verdict in sentences, which are the same in the terminal, the report and trackers."""

import textwrap
from itertools import zip_longest

from ...core.system.counts import format_count
from ..findings.rows import EVIDENCE
from .failure_groups import FailureGroup
from .results import Verdict
from .shortcut_splits import list_directed_findings
from .shortcuts import advise_on_boxes, advise_on_findings, list_causes, state_findings
from .statements import (
    MAX_LISTED_ENTRIES,
    Statement,
    format_rate,
    format_repair_command,
    quote_class,
    truncate_statements,
)

MAX_LISTED_CLASSES = 5
MAX_LISTED_CONFUSIONS = 3
TEXT_WIDTH = 100


def state_headline(verdict: Verdict) -> str:
    """Return the first sentence of a verdict."""
    if verdict.overall is None:
        return "The accuracy is unknown, because no image is labelled with a class of the model."
    rate = verdict.overall
    text = (
        f"The model is right on {100 * rate.value:.1f}% [{100 * rate.low:.1f}, "
        f"{100 * rate.high:.1f}] of {format_count(rate.n, 'images')}"
    )
    if verdict.failure_groups:
        worst = max(group.error_rate.value for group in verdict.failure_groups)
        text += f", but on {1 - worst:.0%} in its worst group"
    return f"{text}."


def list_answers(verdict: Verdict) -> dict[str, list[Statement]]:
    """Return the statements on how good a model is, where it fails, why, and what to do."""
    return {
        "How good is it?": _state_accuracy(verdict),
        "Where does it fail?": _state_failure_groups(verdict),
        "Why?": state_findings(verdict),
        "What to do next": _state_advice(verdict),
    }


def format_verdict(verdict: Verdict) -> str:
    """Return the whole verdict as plain text."""
    lines = [f"Verdict on {verdict.model}: {state_headline(verdict)}"]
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
    )


def _state_accuracy(verdict: Verdict) -> list[Statement]:
    """Return the accuracy of the classes, the confusions, and what the figures leave out."""
    if verdict.overall is None:
        text = "Without labels, the verdict cannot tell the accuracy or the confusions."
        return [Statement(text), *_state_duplicates(verdict)]
    rates = list(verdict.class_accuracies.items())
    listed = ", ".join(
        f"{quote_class(verdict, label)} {format_rate(rate)} of {rate.n}"
        for label, rate in rates[:MAX_LISTED_CLASSES]
    )
    scope = (
        "by class" if len(rates) <= MAX_LISTED_CLASSES else f"in the worst of {len(rates)} classes"
    )
    text = f"The accuracy {scope} is: {listed}."
    if n_unlabelled := verdict.n_images - verdict.overall.n:
        text += f" This leaves out {format_count(n_unlabelled, 'images')} without a label."
    confusions = verdict.confusions[:MAX_LISTED_CONFUSIONS]
    if confusions:
        listed = ", ".join(
            f"{quote_class(verdict, label)} for {quote_class(verdict, prediction)} "
            f"({format_count(len(images), 'images')})"
            for label, prediction, images in confusions
        )
        text += f" The model most often mistakes {listed}."
    # The pictures show the confusions in turn.
    examples = zip_longest(*(confusion.images[:MAX_LISTED_ENTRIES] for confusion in confusions))
    images = [image for images in examples for image in images if image]
    return [Statement(text, images=images, caption="mistakes"), *_state_duplicates(verdict)]


def _state_duplicates(verdict: Verdict) -> list[Statement]:
    """Return a statement on near-duplicates, if there are any."""
    groups = verdict.units.copies
    if not groups:
        return []
    text = (
        f"{sum(map(len, groups))} images are near-duplicates of only "
        f"{format_count(len(groups), 'pictures')}. Each such group counts once in the intervals "
        "and tests, and tables/duplicates.csv lists them."
    )
    return [Statement(text, images=max(groups, key=len), caption="near-duplicates")]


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
    if statements:
        return truncate_statements(statements, "failure_groups.csv")
    attributes = "brightness, blur and size"
    if list_directed_findings(verdict.stored):
        attributes = f"the contexts that the model relies on, {attributes}"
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
    return [Statement(text)]


def _state_advice(verdict: Verdict) -> list[Statement]:
    """Return the next steps, the most useful first."""
    advice = []
    if verdict.overall is None:
        advice.append(Statement("Put the images into a folder for each class, and audit again."))
    if groups := verdict.failure_groups:
        these = "the group" if len(groups) == 1 else "the groups"
        advice.append(Statement(f"Add training images like those in {these} above, and retrain."))
    if verdict.findings:
        advice += advise_on_findings(verdict)
    elif groups:
        text = "If every class has images here, you can instead refit the last layer to them:"
        advice.append(Statement(text, format_repair_command(verdict, groups[:MAX_LISTED_ENTRIES])))
    if verdict.confusions and not list_causes(verdict):
        advice.append(Statement("Check the labels of the mistakes, in tables/mistakes.csv."))
    return [*advice, *advise_on_boxes(verdict)] or [
        Statement("Audit harder images, such as those of another camera, site or season.")
    ]
