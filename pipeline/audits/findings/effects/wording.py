"""Put the results of tests into sentences, for the terminal, the report, trackers and Python."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from ....analysis.statistics.intervals import Interval
from ....core.system.counts import format_count
from .stress import Impact, Stress

DEFAULT_ADVICE = (
    "Remove the cue from the training images, or make it equally common in all classes."
)
STRESS_CAVEAT = "This is a stress test on edited images, not a forecast."
TOO_FEW_MISTAKES = "These mistakes are too few to tell whether it is a cause."


@dataclass(frozen=True, kw_only=True)
class Wording:
    """The words in which the sentences about one kind of shortcut differ from those about others.

    Attributes:
        subject: What the model relies on, such as "the background". Findings with the same subject
            form one statement of the verdict.
        noun: One word for it, without an article.
        removal: What happens to it in the images of its class in the stress test, as a predicate.
        mistake_control: The control of removing it from a mistake.
        controls: The control of each test.
        edits: A clause on the edit of each test for which the usual clause does not do.
        caption: What its stored pictures show.
        advice: How to train a model without it.
        headline: The heading of its sheet, with the fields `what` and `name`.
    """

    subject: str
    noun: str
    removal: str = "is removed"
    mistake_control: str
    controls: Mapping[str, str]
    edits: Mapping[str, str] = field(default_factory=dict)
    caption: str
    advice: str = DEFAULT_ADVICE
    headline: str = "The model relies on {what} to predict {name}"


def format_percent(
    interval: Sequence[float], sign: str = "", *, decimals: int = 0, unit: str = "%"
) -> str:
    """Format a fraction and the two bounds that follow it, as in "42% [29, 56]".

    Pass `sign="+"` for a difference.
    """
    value, low, high = (f"{100 * number:{sign}z.{decimals}f}" for number in interval[:3])
    return f"{value}{unit} [{low}, {high}]"


format_accuracy = partial(format_percent, decimals=1)
format_points = partial(format_percent, decimals=1, unit="")


def format_log_odds(interval: Interval) -> str:
    """Format a change of log-odds with its interval, as in "+2.1 [+1.4, +2.8]"."""
    return "{:+z.1f} [{:+z.1f}, {:+z.1f}]".format(*interval)


def format_stress(stress: Stress, wording: Wording, class_name: str) -> str:
    """Return a clause with the accuracy after a shortcut is removed or added, and its control."""
    edit = {
        "removed": f"images of {class_name} when {wording.subject} {wording.removal}",
        "added": f"other images when {wording.subject} points to {class_name}",
    }
    return (
        f"{format_percent(stress.accuracy)} on {stress.n} {edit[stress.test]} "
        f"(control: {stress.control_accuracy.value:.0%})"
    )


def describe_stress(results: Sequence[Stress], wording: Wording, class_name: str) -> str:
    """State the accuracy on images from which a shortcut was removed or to which it was added.

    The text is empty if neither edit was tested.
    """
    clauses = ", and ".join(format_stress(stress, wording, class_name) for stress in results)
    return clauses and f"The accuracy is {clauses}. {STRESS_CAVEAT}"


def describe_impact(impact: Impact | None, wording: Wording, class_name: str) -> str:
    """Say how many misclassified images editing a shortcut corrects, and if it is their cause."""
    if impact is None or (impact.total and not impact.examined and not impact.absent):
        return "Whether it causes mistakes is unknown, because no labelled mistake was examined."
    noun, sentences = wording.noun, []
    if not impact.total:
        sentences.append(f"No image is wrongly called {class_name} here.")
    elif impact.examined:
        images = f"{format_count(impact.examined, 'images')} wrongly called {class_name}"
        if impact.examined < impact.total:
            images += f" ({impact.total - impact.examined} more not examined)"
        sentences.append(f"The {noun} is in {impact.present or 'none'} of {images}.")
    if impact.present:
        sentences.append(
            f"Removing the {noun} corrects {impact.corrected} of them, and "
            f"{wording.mistake_control} corrects {impact.corrected_control}."
        )
    if impact.absent:
        sentences.append(
            f"Added to {format_count(impact.absent, 'misclassified images')} of {class_name} "
            f"without it, the {noun} corrects {impact.restored}, and its control "
            f"{impact.restored_control}."
        )
    conclusions = {
        "cause": "It is a cause of mistakes.",
        "unknown": TOO_FEW_MISTAKES,
        "risk": "No mistake here was traced to it, but it is a risk on other data.",
    }
    return " ".join([*sentences, conclusions[impact.kind]])
