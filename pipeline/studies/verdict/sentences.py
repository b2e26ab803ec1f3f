"""State a verdict in sentences, which are the same in the terminal, the report and trackers."""

import re
import shlex
import textwrap
from collections.abc import Sequence
from itertools import zip_longest
from typing import NamedTuple

from ...analysis.statistics.duplicates import ImageName
from ...analysis.statistics.intervals import Interval
from ...core.system.counts import format_count
from ...core.system.credentials import redact_secrets
from ..findings.coverage import describe_untested_contexts
from ..findings.cue_findings import Finding
from ..findings.results import AnyFinding
from ..findings.rows import BOXES_FILE, EVIDENCE
from ..findings.wording import describe_impact, format_name, format_percent, quote_class_name
from .accuracy import RateEstimate
from .failure_groups import FailureGroup
from .results import Verdict

MAX_LISTED_CLASSES = 5
MAX_LISTED_CONFUSIONS = 3
MAX_LISTED_ENTRIES = 8
"""The number of failure groups, of findings, and of reasons for untested contexts."""

TEXT_WIDTH = 100


class Statement(NamedTuple):
    """One paragraph of a verdict, with its example images.

    Attributes:
        text: The sentences.
        command: A command or a setting that follows them.
        images: Images of the dataset.
        tiles: Stored pictures, as data URIs.
        caption: What the pictures show.
    """

    text: str
    command: str = ""
    images: Sequence[ImageName] = ()
    tiles: Sequence[str] = ()
    caption: str = ""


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
        "Why?": _state_findings(verdict),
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
        f"{group.description}: {rate.n_counted} of {rate.n} are wrong, {_format_rate(rate)}, "
        f"against {_format_rate(group.rest_error_rate)} for the rest of their {rest}."
    )


def describe_finding(verdict: Verdict, finding: AnyFinding) -> str:
    """Return the result of a finding's main test, and the mistakes that the finding causes."""
    name = _quote_class(verdict, finding.target)
    if isinstance(finding, Finding):
        summary = finding.summary
        rate = format_percent(Interval(summary["put"], summary["put_low"], summary["put_high"]))
        test = (
            f"The model takes {finding.description} for {name}. Added to other images, it gives "
            f"{rate} of them that class, against {summary['put_control']:.0%} for a harmless edit."
        )
    elif finding.kind == "context":
        effect = finding.effects["alone"]
        test = (
            f"The model tells {name} by the background{format_name(finding)}. With the object "
            f"hidden, {format_percent(effect.rate)} of its images are still called {name}, but "
            f"only {effect.control_rate.value:.0%} of other images are."
        )
    else:
        test = f"The model tells {name} by something{format_name(finding)} that is not the object."
    return f"{test} {describe_impact(finding, name)}"


def _state_accuracy(verdict: Verdict) -> list[Statement]:
    """Return the accuracy of the classes, the confusions, and what the figures leave out."""
    if verdict.overall is None:
        text = "Without labels, the verdict cannot tell the accuracy or the confusions."
        return [Statement(text), *_state_duplicates(verdict)]
    rates = list(verdict.class_accuracies.items())
    listed = ", ".join(
        f"{_quote_class(verdict, label)} {_format_rate(rate)} of {rate.n}"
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
            f"{_quote_class(verdict, label)} for {_quote_class(verdict, prediction)} "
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
    groups = verdict.duplicates.groups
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
        return _truncate_statements(statements, "failure_groups.csv")
    attributes = "brightness, blur and size"
    if any(finding.kind in ("context", "concept") for finding in verdict.findings):
        attributes = f"the contexts that the model relies on, {attributes}"
    if verdict.columns:
        attributes = f"your {format_count(len(verdict.columns), 'columns')}, {attributes}"
    n_mistakes = verdict.overall.n - verdict.overall.n_counted
    text = (
        f"No group of images was confirmed to fail more often than the rest of its class. Groups "
        f"were sought by {attributes}, among {format_count(n_mistakes, 'mistakes')}. A group needs "
        "about six mistakes to be confirmed."
    )
    if any(finding.impact and finding.impact.caused for finding in verdict.findings):
        text = f"It fails on images that have a shortcut of another class, as shown below. {text}"
    return [Statement(text)]


def _state_findings(verdict: Verdict) -> list[Statement]:
    """Return a statement for each finding, and for each reason why contexts were not tested."""
    stored = verdict.stored
    statements = [
        Statement(
            f"{finding.id}: {describe_finding(verdict, finding)}",
            tiles=finding.row["shown"],
            caption=_TILE_CAPTIONS.get(finding.kind, "other images, with the cue added"),
        )
        for finding in verdict.findings
    ]
    untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
    return [
        *(_truncate_statements(statements, "findings.csv") or [Statement(stored.verdict)]),
        *_truncate_statements(list(map(Statement, untested)), "report/verdict.json"),
    ]


_TILE_CAPTIONS = {
    "context": "still get the class, with the object hidden",
    "concept": "the concept",
}


def _state_advice(verdict: Verdict) -> list[Statement]:
    """Return the next steps, the most useful first."""
    advice = []
    if verdict.overall is None:
        advice.append(Statement("Put the images into a folder for each class, and audit again."))
    if groups := verdict.failure_groups:
        these = "the group" if len(groups) == 1 else "the groups"
        advice.append(Statement(f"Add training images like those in {these} above, and retrain."))
    causes = [entry for entry in verdict.findings if entry.impact and entry.impact.caused]
    if causes and not groups:
        text = "For the next training, give the shortcut to all classes equally, or remove it."
        advice.append(Statement(text))
    if chosen := causes[:MAX_LISTED_ENTRIES] or verdict.findings[:1]:
        text = "To weaken the shortcut without retraining, refit the last layer:"
        if not causes:
            text = f"The shortcut may cause mistakes on other data, so watch it there. {text}"
        advice.append(Statement(text, _format_repair_command(verdict, chosen)))
    elif groups:
        text = "If every class has images here, you can instead refit the last layer to them:"
        advice.append(Statement(text, _format_repair_command(verdict, groups[:MAX_LISTED_ENTRIES])))
    if verdict.confusions and not causes:
        advice.append(Statement("Check the labels of the mistakes, in tables/mistakes.csv."))
    return [*advice, *_advise_on_boxes(verdict)] or [
        Statement("Audit harder images, such as those of another camera, site or season.")
    ]


def _format_repair_command(verdict: Verdict, chosen: Sequence[AnyFinding | FailureGroup]) -> str:
    """Return the command that repairs some findings or failure groups."""
    ids = ",".join(entry.id for entry in chosen)
    settings = [f"out={redact_secrets(verdict.out)}", f"findings=[{ids}]"]
    if verdict.plugins:
        settings.append(f"plugins=[{','.join(verdict.plugins)}]")
    return f"pixel-quorum repair {shlex.join(settings)}"


def _advise_on_boxes(verdict: Verdict) -> list[Statement]:
    """Return how to get the untested contexts tested, and how to check located boxes."""
    stored = verdict.stored
    located = stored.manifest.get("located", {})
    advice = []
    if located.get("objects") and verdict.findings:
        text = (
            "A detector drew the boxes around the objects. Look at them in the report, and if they "
            f"miss the objects, correct {BOXES_FILE} and give it as dataset.boxes."
        )
        advice.append(Statement(text))
    if stored.manifest.get("object_problems"):
        advice.append(Statement("Correct the boxes or masks as described above, and audit again."))
    elif stored.untested_contexts and not (located.get("objects") and verdict.findings):
        text = "To test the backgrounds, give boxes as dataset.boxes=<path>"
        if located.get("classes") and not located["problem"]:
            target = next(iter(stored.untested_contexts))
            name = verdict.name_class(target)
            key = name if re.fullmatch(r"\w+", name) else target
            setting = shlex.quote(f"findings.phrases.{key}=small dog")
            advice.append(Statement(f"{text}, or say what the object is, as in:", setting))
        elif stored.evidence["object_share"].null_count == len(stored.evidence):
            advice.append(Statement(f"{text}."))
    return advice


def _truncate_statements(statements: list[Statement], file_name: str) -> list[Statement]:
    """Shorten a long list, and say which file has the rest."""
    if n_more := len(statements[MAX_LISTED_ENTRIES:]):
        return [*statements[:MAX_LISTED_ENTRIES], Statement(f"{file_name} lists {n_more} more.")]
    return statements


def _quote_class(verdict: Verdict, index: int) -> str:
    """Return the name of a class in quotes."""
    return quote_class_name(verdict.stored.format_class(index))


def _format_rate(rate: RateEstimate) -> str:
    """Return a rate with its interval, as in "42% [29, 56]"."""
    return format_percent(Interval(rate.value, rate.low, rate.high))
