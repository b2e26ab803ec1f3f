"""Render the sheets of concepts and contexts for the report."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from ....analysis.report.tables import Table
from ....analysis.report.templates import render_template
from ..effects import Effect
from ..wording import format_log_odds, format_percent
from .sentences import describe_concept, describe_context

if TYPE_CHECKING:
    from ..results import StoredFindings
    from .verdicts import Concept

EFFECT_HEADINGS = ("images", "get the class", "control", "difference", "change of log-odds")
_TEMPLATE = Path(__file__).parent.with_name("concept_sheet.html")


def build_concept_sheet(
    stored: "StoredFindings", concept: "Concept", *, has_images: bool
) -> dict[str, Any]:
    """Return the values of the macro `concept_sheet`."""
    rows = [[test, *format_effect(effect)] for test, effect in concept.effects.items()]
    class_name = stored.quote_class(concept.target)
    statement = describe_concept(concept, class_name)
    if concept.is_relied_on and concept.role == "context":
        statement += f" {concept.describe_cost(class_name)}"
    return {
        "id": concept.id,
        "statement": statement,
        "tiles": concept.row["shown"] if has_images else [],
        "table": Table(["test", *EFFECT_HEADINGS], rows),
    }


def render_concept_sheet(stored: "StoredFindings", concept: "Concept", *, has_images: bool) -> str:
    """Render a concept that is a finding."""
    sheet = build_concept_sheet(stored, concept, has_images=has_images)
    return render_template(_TEMPLATE, statement="", concepts=[sheet])


def render_context_sheet(stored: "StoredFindings", context: "Concept", *, has_images: bool) -> str:
    """Render a context that is a finding, and the concepts within it."""
    parts = [
        part for part in stored.parts if part.target == context.target and part.role == "context"
    ]
    parts.sort(key=lambda part: -part.summary.get("alone_log_odds", 0))
    class_name = stored.quote_class(context.target)
    return render_template(
        _TEMPLATE,
        id=context.id,
        statement=f"{describe_context(context, class_name)} {context.describe_cost(class_name)}",
        images=context.row["shown"] if has_images else [],
        caption="an image that keeps its class with the object hidden",
        concepts=[build_concept_sheet(stored, part, has_images=has_images) for part in parts],
    )


def format_effect(effect: Effect) -> list[str]:
    """Format the result of one test, with a cell for each of the `EFFECT_HEADINGS`."""
    return [
        str(effect.n),
        format_percent(effect.rate),
        format_percent(effect.control_rate),
        format_percent(effect.change, "+"),
        format_log_odds(effect.log_odds_change),
    ]
