"""Put the results of contexts and concepts into sentences."""

from typing import TYPE_CHECKING

from ..effects import MIN_NORMALISED_EFFECT, Effect
from ..wording import Wording, format_log_odds, format_percent

if TYPE_CHECKING:
    from .verdicts import Concept

CONCEPT_WORDING = Wording(
    subject="something that is not the object",
    noun="concept",
    mistake_control="hiding another region",
    controls={
        "alone": "the same region of an image of another class",
        "added": "the same region of an image of another class",
        "removed": "hiding a region of the same shape elsewhere in the image",
    },
    caption="the concept",
)
CONTEXT_WORDING = Wording(
    subject="the background",
    noun="background",
    removal="is taken from another class",
    mistake_control="swapping it for a similar one",
    controls=CONCEPT_WORDING.controls,
    edits={"alone": "the object is hidden and only its context is visible"},
    caption="still get the class, with the object hidden",
    advice="Add training images that show each class on other backgrounds, and retrain.",
    headline="The model predicts {name} from the surroundings alone",
)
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
_TOO_FAINT = "It changes predictions, but its effect on the log-odds is too faint to count."


def describe_context(context: "Concept", class_name: str) -> str:
    """State the result of the test with the object hidden."""
    n_present, n_images = context.counts
    effect = context.effects["alone"]
    text = (
        f"With the object hidden, {n_present} of {n_images} images of {class_name} are still "
        f"classified so: {format_percent(effect.rate)}, against "
        f"{format_percent(effect.control_rate)} for the control. {CONTEXT_EXPLANATION} "
        f"The context{format_name(context)} changes the log-odds of the class by "
        f"{format_log_odds(effect.log_odds_change)}, which is "
        f"{context.normalise_effect('alone'):z.0%} of the change that whole images of the "
        "class make."
    )
    if context.is_relied_on:
        text += (
            " The model can therefore tell the class from its surroundings. This alone does not "
            "show that the surroundings overrule a visible object."
        )
    return f"{text} {_TOO_FAINT}" if context.is_too_faint else text


def describe_concept(concept: "Concept", class_name: str) -> str:
    """State the results of the tests that decide about a concept."""
    n_present, n_images = concept.counts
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
    elif concept.is_too_faint:
        sentences.append(_TOO_FAINT)
    return " ".join(sentences)


def format_name(concept: "Concept") -> str:
    """Return the name of a concept or a context in brackets after a space, or "" without one."""
    return f" ({concept.name}, model-labelled)" if concept.name else ""


def list_caveats(concept: "Concept", class_name: str) -> list[str]:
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


def _describe_role(concept: "Concept") -> str:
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
