"""State a verdict in sentences, which are the same in the terminal, the report and trackers."""

from itertools import islice
from typing import get_args

from ...analysis.statistics.classifications import NO_CLASS
from ...core.system.counts import format_count
from ..findings.effects.wording import format_accuracy, format_percent
from ..findings.sampling import take_in_turn
from .accuracy import Confusion
from .advice import (
    advise_on_backbone,
    advise_on_field_images,
    advise_on_repair,
    advise_on_threshold,
)
from .checks.base import Section
from .checks.giveaways import Giveaways
from .results import Verdict
from .statements import MAX_LISTED_CLASSES, MAX_LISTED_ENTRIES, Statement, format_statement

MAX_HEADLINE_PROBLEMS = 2

MAX_LISTED_CONFUSIONS = 3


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
    answers[first_section] += _state_metrics(verdict)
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


def _state_metrics(verdict: Verdict) -> list[Statement]:
    """Return the metrics of all images and of the weakest classes, and the confusions."""
    if verdict.overall is None:
        return [
            Statement("Without labels, the verdict cannot tell the accuracy or the confusions.")
        ]
    text = _describe_labels(verdict) if verdict.is_multi_label else _describe_classes(verdict)
    if n_unlabelled := verdict.n_images - verdict.overall.n:
        text += f" This leaves out {format_count(n_unlabelled, 'images')} without a label."
    confusions = verdict.confusions[:MAX_LISTED_CONFUSIONS]
    if confusions:
        listed = ", ".join(_describe_confusion(verdict, entry) for entry in confusions)
        text += f" The model most often {'' if verdict.is_multi_label else 'mistakes '}{listed}."
    images = list(take_in_turn(entry.images[:MAX_LISTED_ENTRIES] for entry in confusions))
    return [
        Statement(text, images=images, caption="mistakes"),
        Statement(_describe_overall(verdict)),
    ]


def _describe_overall(verdict: Verdict) -> str:
    record, sentences = verdict.metrics[0], []
    if balanced := verdict.balanced_accuracy_interval:
        sentences.append(
            f"The balanced accuracy is {format_accuracy(balanced)}, and the most common answer "
            f"alone has an accuracy of {record['majority_accuracy']:.1%}."
        )
    if record["auroc"] is not None:
        sentences.append(
            f"The AUROC is {record['auroc']:.3f}, and the calibration error "
            f"{record['calibration_error']:.3f}."
        )
        if verdict.scored is not verdict.labelled:
            sentences.append(f"Both are from {len(verdict.scored.names):,} random images.")
    if verdict.threshold is not None:
        subject = "A label" if verdict.is_multi_label else verdict.stored.quote_class(1)
        sentences.append(
            f"{subject} counts as predicted above a probability of {verdict.threshold}, but "
            "shortcuts and sufficient subsets concern the most probable class."
        )
    return " ".join([*sentences, "tables/metrics.csv has all metrics."])


def _describe_classes(verdict: Verdict) -> str:
    rates = verdict.class_accuracies
    listed = ", ".join(
        f"{verdict.stored.quote_class(label)} {format_percent(rate)} of {rate.n}"
        for label, rate in islice(rates.items(), MAX_LISTED_CLASSES)
    )
    scope = (
        "by class" if len(rates) <= MAX_LISTED_CLASSES else f"in the worst of {len(rates)} classes"
    )
    return f"The accuracy {scope} is: {listed}."


def _describe_labels(verdict: Verdict) -> str:
    records = [record for record in verdict.metrics if record["kind"] == "class" and record["n"]]
    records.sort(key=lambda record: (record["recall"], -record["n"]))
    listed = ", ".join(
        f"{verdict.stored.quote_class(x['label'])} {x['recall']:.0%} of {x['n']} "
        + ("(never predicted)" if x["precision"] is None else f"(precision {x['precision']:.0%})")
        for x in records[:MAX_LISTED_CLASSES]
    )
    return f"An image is right only if each label is. The lowest recalls are: {listed}."


def _describe_confusion(verdict: Verdict, confusion: Confusion) -> str:
    label, prediction = (verdict.stored.quote_class(index) for index in confusion[:2])
    text = f"{label} for {prediction}"
    if verdict.is_multi_label:
        text = (
            f"misses {label}" if confusion.prediction == NO_CLASS else f"wrongly adds {prediction}"
        )
    return f"{text} ({format_count(len(confusion.images), 'images')})"


def list_advice(verdict: Verdict) -> list[Statement]:
    """Return the next steps: those against the heaviest problems, and then the remedies."""
    problems = [x for x in verdict.problems if x.severity != "note" or x.check == Giveaways.name]
    if (confounders := verdict.checks.get(Giveaways.name)) and confounders.status != "passed":
        # Any remedy that is fitted to these images would inherit their confounder.
        problems.sort(key=lambda x: x.severity != "blocker" and x.check != Giveaways.name)
    advice = [problem.step for problem in problems if problem.step]
    if verdict.overall is None:
        advice.append(Statement("Put the images into a folder for each class, and audit again."))
    if not verdict.labelled.outcomes.list_thresholded_classes():
        advice += advise_on_threshold(verdict)
    advice += [step for result in verdict.checks.values() for step in result.advice]
    advice += advise_on_field_images(verdict)
    advice += advise_on_repair(verdict)
    advice += advise_on_backbone(verdict)
    return list({step.text: step for step in advice}.values()) or [
        Statement("Audit harder images, such as those of another camera, site or season.")
    ]
