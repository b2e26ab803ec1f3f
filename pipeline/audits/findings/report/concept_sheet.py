"""Render the sheets of concepts and contexts for the report."""

from pathlib import Path
from typing import Any

from ....analysis.report.tables import Table
from ....analysis.report.templates import render_template
from ..concepts.verdicts import Concept
from ..effects.paired import Effect
from ..effects.wording import format_log_odds, format_percent
from ..results import StoredFindings
from .sheet import Sheet

EFFECT_HEADINGS = ("images", "get the class", "control", "difference", "change of log-odds")
_TEMPLATE = Path(__file__).with_suffix(".html")


def build_concept_sheet(
    stored: StoredFindings, concept: Concept, *, has_images: bool
) -> dict[str, Any]:
    """Collect the text, thumbnails and test results that the report shows for a concept."""
    rows = [[test, *format_effect(effect)] for test, effect in concept.effects.items()]
    class_name = stored.quote_class(concept.target)
    statement = concept.describe_tests(class_name)
    if concept.is_relied_on and concept.role == "context":
        statement += f" {concept.describe_cost(class_name)}"
    return {
        "id": concept.id,
        "statement": statement,
        "tiles": concept.pictures if has_images else [],
        "table": Table(["test", *EFFECT_HEADINGS], rows),
    }


class ConceptSheet(Sheet[Concept]):
    """Shows the cut-outs and the tests of a concept."""

    def render(self, gallery_link: str, *, has_images: bool) -> str:
        """Render a concept's example regions and test results as HTML for the report."""
        sheet = build_concept_sheet(self.stored, self.finding, has_images=has_images)
        return render_template(_TEMPLATE, statement="", concepts=[sheet])


class ContextSheet(Sheet[Concept]):
    """Shows a context, and the concepts within it."""

    def render(self, gallery_link: str, *, has_images: bool) -> str:
        """Render the test results of a class's background, and of the concepts in it, as HTML."""
        stored, context, class_name = self.stored, self.finding, self.class_name
        parts = [
            part
            for part in stored.parts
            if part.target == context.target and part.role == "context"
        ]
        parts.sort(key=lambda part: -part.summary.get("alone_log_odds", 0))
        return render_template(
            _TEMPLATE,
            id=context.id,
            statement=f"{context.describe_tests(class_name)} {context.describe_cost(class_name)}",
            images=context.pictures if has_images else [],
            caption="an image that keeps its class with the object hidden",
            concepts=[build_concept_sheet(stored, part, has_images=has_images) for part in parts],
        )


def format_effect(effect: Effect) -> list[str]:
    """Format one test as table cells: images, edited and control rates, difference, log-odds."""
    return [
        str(effect.n),
        format_percent(effect.rate),
        format_percent(effect.control_rate),
        format_percent(effect.change, "+"),
        format_log_odds(effect.log_odds_change),
    ]
