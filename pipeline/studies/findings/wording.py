"""Put the results of tests into sentences, for the terminal, the report, trackers and Python."""

import re

from ...analysis.statistics.intervals import Interval
from ...core.system.counts import format_count
from .concepts.verdicts import MIN_NORMALISED_EFFECT, Concept
from .cue_findings import Finding
from .cues import CUE_TYPES
from .effects import Effect

TEST_EXPLANATIONS = {
    "alone": (
        "The concept is shown on a blank image. The control shows the same region of an image of "
        "another class."
    ),
    "removed": (
        "The concept is hidden in its own image. The control hides a region of the same size and "
        "shape elsewhere in that image."
    ),
    "added": (
        "The concept is pasted onto an image of another class. The control pastes the same region "
        "of a third image."
    ),
}
"""The edit and the control of each test."""
CONTEXT_EXPLANATION = (
    "The control hides the same rectangles in images of other classes, whose own objects are "
    "painted over."
)
FEW_CLASSES_EXPLANATION = (
    "The model has few classes, and must give one of them even to an image without any object, so "
    "the faintest hint can decide. A region therefore counts only if it changes the log-odds by at "
    f"least {MIN_NORMALISED_EFFECT:.0%} of the change that whole images of the class make."
)
_EDITS = {
    "alone": "Alone on a blank image, it gives {name} in {rate} of {n} images",
    "removed": "When it is hidden, {rate} of {n} images are still classified as {name}",
    "added": "Pasted onto {n} images of other classes, it turns {rate} of them into {name}",
}
_CONTROLS = {
    "alone": "for the same region of an image of another class",
    "removed": "when a region of the same shape is hidden elsewhere",
    "added": "for the same region of a third image",
}
_MISTAKE_WORDS = {
    "context": ("background", "swapping it for a similar one"),
    "concept": ("concept", "hiding another region"),
}
"""What is removed from the mistakes, and the control, by the kind of finding."""


def quote_class_name(name: str) -> str:
    """Quote a name such as "goldfish (1)" without its index, which would read as a count."""
    return "“" + re.sub(r" \(\d+\)$", "", name) + "”"


def format_percent(interval: Interval, sign: str = "") -> str:
    """Format a fraction with its interval, as in "42% [29, 56]".

    Pass `sign="+"` for a difference.
    """
    value, low, high = (f"{100 * number:{sign}z.0f}" for number in interval)
    return f"{value}% [{low}, {high}]"


def format_log_odds(interval: Interval) -> str:
    """Format a change of log-odds with its interval, as in "+2.1 [+1.4, +2.8]"."""
    return "{:+z.1f} [{:+z.1f}, {:+z.1f}]".format(*interval)


def describe_cue(finding: Finding, class_name: str) -> str:
    """State the result of a cue's trial."""
    summary = finding.summary
    rate = Interval(summary["put"], summary["put_low"], summary["put_high"])
    return (
        f"The model relies on {finding.description} to predict {class_name}. Added to "
        f"{summary['n']} images of other classes, it turns {format_percent(rate)} of them into "
        f"{class_name}, against {summary['put_control']:.0%} for the control, which is "
        f"{CUE_TYPES[finding.kind].control_description}."
    )


def describe_concept(concept: Concept, class_name: str, *, with_caveats: bool = True) -> str:
    """State the result of a context, or of the tests of a concept that decide about it."""
    n_present, n_images = concept.counts
    if concept.kind == "context":
        effect = concept.effects["alone"]
        sentences = [
            f"With the object hidden, {n_present} of {n_images} images of {class_name} are still "
            f"classified so: {format_percent(effect.rate)}, against "
            f"{format_percent(effect.control_rate)} for the control.",
            CONTEXT_EXPLANATION,
            f"The context{format_name(concept)} changes the log-odds of the class by "
            f"{format_log_odds(effect.log_odds_change)}, which is "
            f"{concept.normalise_effect('alone'):z.0%} of the change that whole images of the "
            "class make.",
        ]
        if concept.is_relied_on:
            sentences.append(
                "The model can therefore tell the class from its surroundings. This does not show "
                "that the surroundings overrule a visible object."
            )
    else:
        sentences = [
            f"This concept{format_name(concept)} is in {n_present} of {n_images} held-out images "
            f"that are classified as {class_name}.",
            _describe_role(concept),
            *(_describe_effect(effect, class_name) for effect in concept.decisive_effects),
        ]
        if not concept.effects:
            sentences.append("It is too rare to be tested.")
        elif not concept.significant_effects:
            sentences.append("No test shows that the model relies on it.")
    if concept.is_too_faint:
        sentences.append(
            "It changes predictions, but its effect on the log-odds is too faint to count."
        )
    if with_caveats:
        sentences += list_caveats(concept, class_name)
    return " ".join(sentences)


def describe_impact(finding: Finding | Concept, class_name: str) -> str:
    """Say how many real mistakes a finding causes. One that causes none is called a risk."""
    impact = finding.impact
    if impact is None or impact.kind == "unknown":
        return "Whether it causes mistakes is unknown, because no labelled mistake was examined."
    risk = "This is a risk that causes no mistake here"
    if not impact.total:
        return f"{risk}: no image is wrongly called {class_name}."
    noun, control = _MISTAKE_WORDS.get(finding.kind, ("cue", "a comparable harmless edit"))
    images = f"{format_count(impact.examined, 'images')} wrongly called {class_name}"
    if impact.examined < impact.total:
        images += f" ({impact.total - impact.examined} more not examined)"
    if not impact.present:
        return f"{risk}: the {noun} is in none of {images}."
    text = (
        f"The {noun} is in {impact.present} of {images}. Removing the {noun} corrects "
        f"{impact.corrected} of them, and {control} corrects {impact.corrected_control}."
    )
    return f"{text} It is a cause of mistakes." if impact.caused else f"{risk}. {text}"


def format_name(concept: Concept) -> str:
    """Return the name of a concept or a context in brackets after a space, or "" without one."""
    return f" ({concept.name}, model-labelled)" if concept.name else ""


def list_caveats(concept: Concept, class_name: str) -> list[str]:
    """List the caveats on how a concept was tested, such as the correction for multiple tests."""
    caveats = []
    if concept.kind == "concept" and concept.effects and not concept.significant_effects:
        caveats.append("The tests are corrected for their number.")
    if concept.is_too_faint:
        caveats.append(FEW_CLASSES_EXPLANATION)
    if concept.is_class_of_blank and "alone" in concept.effects:
        caveats.append(
            f"A blank image is classified as {class_name}, so a region counts for that class only "
            "if it alone gives higher log-odds than the blank image."
        )
    return caveats


def _describe_role(concept: Concept) -> str:
    """Return a sentence on whether a concept is the object."""
    role = "context" if concept.role == "context" else "the object"
    if concept.mark:
        return f"You have marked it as {role}."
    if concept.role == "unknown":
        return "It may be the object or context."
    outside = concept.row["outside"]
    return f"It counts as {role}, because {outside:.0%} of it lies outside the annotated objects."


def _describe_effect(effect: Effect, class_name: str) -> str:
    """Return a sentence on one test of a concept."""
    edit = _EDITS[effect.test].format(name=class_name, n=effect.n, rate=format_percent(effect.rate))
    return f"{edit}, against {effect.control_rate.value:.0%} {_CONTROLS[effect.test]}."
