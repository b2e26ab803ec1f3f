"""What a check can need. Each function returns why a verdict lacks it, or an empty string."""

from ...findings.rows import EVIDENCE
from ..measurements import Measurements


def needs_labels(verdict: Measurements) -> str:
    """Require at least one labelled image.

    Args:
        verdict: The audit's measurements.
    """
    return "No image has a label." if verdict.overall is None else ""


def needs_several_classes(verdict: Measurements) -> str:
    """Require labelled images of at least two classes, or a multi-label model.

    Args:
        verdict: The audit's measurements.
    """
    if len(verdict.class_accuracies) == 1 and not verdict.is_multi_label:
        return "All images have the same label, so they say nothing about other classes."
    return needs_labels(verdict)


def needs_scores(verdict: Measurements) -> str:
    """Require the score of every class, as `verdict.scored.outcomes.log_odds_nK`.

    Args:
        verdict: The audit's measurements.
    """
    has_scores = verdict.scored.outcomes.log_odds_nK is not None
    return needs_labels(verdict) or ("" if has_scores else "The rows lack the classes' scores.")


def needs_descriptions(verdict: Measurements) -> str:
    """Require the thumbnail, the size, the brightness and the sharpness of the labelled images.

    Args:
        verdict: The audit's measurements.
    """
    missing = f"The images have not been searched for groups. Run {EVIDENCE.job} to add that."
    return needs_labels(verdict) or (missing if verdict.columns is None else "")
