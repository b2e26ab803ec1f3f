"""Lay out the findings, contexts and concepts of a run as tables."""

from collections.abc import Sequence
from itertools import chain
from typing import Any

from ....analysis.report.tables import Table, format_interval
from ..concepts.kinds import CONTEXT_EXPLANATION, WordedConcept
from ..concepts.verdicts import Concept
from ..cues.result import summarise_evidence_outside_boxes
from ..effects.paired import TESTS, Effect
from ..effects.wording import (
    format_log_odds,
    format_percent,
)
from ..results import AnyFinding, StoredFindings

CUE_HEADINGS = (
    "prediction",
    "cue",
    "images",
    "cue added",
    "control",
    "moved",
    "cue removed",
    "misclassified",
    "ID",
)
EFFECT_HEADINGS = ("images", "get the class", "control", "difference", "change of log-odds")
CUE_LEGEND = """\
images: How many of the images with this prediction have the cue.
cue added: The fraction of images of other classes that get this prediction when the cue is added.
control: The same fraction after a comparable edit that should have no effect.
moved: The same fraction when the cue is added at another position.
cue removed: The fraction of images with the cue that keep this prediction when it is removed.
misclassified: How many of the images that wrongly get this prediction have the cue."""


def build_record(stored: StoredFindings, finding: AnyFinding) -> dict[str, Any]:
    """Describe a shortcut or a concept as one flat row of a summary file."""
    names = {"class": stored.format_class(finding.target)}
    return names | finding.summary | {"statement": stored.describe(finding)}


def build_cue_table(stored: StoredFindings) -> Table:
    """Tabulate the marks, tints, positions and patterns that the model was found to rely on."""
    records = [build_record(stored, cue) for cue in stored.cues]
    cells = [
        [
            record["class"],
            record["what"],
            f"{record['images']} of {record['of_images']}",
            format_interval(record, "put", ".2f"),
            *(
                "-" if record[column] is None else f"{record[column]:.2f}"
                for column in ("put_control", "moved", "covered")
            ),
            f"{record['mistakes']} of {record['of_mistakes']}" if record["of_mistakes"] else "-",
            record["id"],
        ]
        for record in records
    ]
    return Table(CUE_HEADINGS, cells, "Cues that cause a prediction", records)


def build_context_table(stored: StoredFindings) -> Table:
    """Tabulate how often each class is predicted without its object.

    The largest difference from the control comes first.
    """
    contexts = stored.contexts
    contexts.sort(key=lambda context: -context.effects["alone"].change.value)
    cells = [
        [
            stored.format_class(context.target),
            *_format_effect(context.effects["alone"]),
            f"{context.normalise_effect('alone'):z.0%}",
            context.id if context.is_relied_on else "-",
        ]
        for context in contexts
    ]
    records = [build_record(stored, context) for context in contexts]
    title = "How often each class is predicted with its object hidden"
    return Table(["class", *EFFECT_HEADINGS, "strength", "finding"], cells, title, records)


def describe_context_table(stored: StoredFindings) -> str:
    """Write the caption of the table of background tests, explaining its control and criteria."""
    text = (
        f"{CONTEXT_EXPLANATION} A class is a finding if it is predicted clearly more often than "
        "with the control. The strength compares the change of log-odds with the change that whole "
        "images of the class make."
    )
    return " ".join([text, *list_caveats(stored, stored.contexts)])


def list_caveats(stored: StoredFindings, concepts: Sequence[WordedConcept]) -> list[str]:
    """Return the distinct caveats on the tests of some concepts or contexts."""
    caveats = (concept.list_caveats(stored.quote_class(concept.target)) for concept in concepts)
    return list(dict.fromkeys(chain.from_iterable(caveats)))


def build_concept_table(stored: StoredFindings, concepts: Sequence[Concept], title: str) -> Table:
    """Tabulate concepts with how much each edit changes how often their class is predicted."""
    cells = [
        [
            concept.id,
            stored.format_class(concept.target),
            concept.role,
            "{} of {}".format(*concept.counts),
            *(
                format_percent(concept.effects[test].change, "+")
                if test in concept.effects
                else "-"
                for test in TESTS
            ),
            "yes" if concept.is_relied_on else "not shown",
        ]
        for concept in concepts
    ]
    records = [build_record(stored, concept) for concept in concepts]
    return Table(["ID", "class", "role", "images", *TESTS, "relied on"], cells, title, records)


def build_effect_table(concept: Concept) -> Table:
    """Tabulate the tests of one concept."""
    rows = [[test, *_format_effect(effect)] for test, effect in concept.effects.items()]
    return Table(["test", *EFFECT_HEADINGS], rows)


def build_outside_table(stored: StoredFindings, confidence: float) -> Table:
    """Tabulate the fraction of the salient region outside the object, by predicted class.

    The table has no rows without boxes or masks.
    """
    records = [
        {"class": stored.format_class(row["predicted"])} | row
        for row in summarise_evidence_outside_boxes(stored.evidence, confidence)
        if str(row["predicted"]) not in stored.manifest.get("object_problems", {})
    ]
    cells = [
        [record["class"], str(record["images"]), format_interval(record, "outside", ".2f")]
        for record in records
    ]
    title = "Fraction of the pixels behind each prediction that lie outside the object's boxes"
    return Table(["prediction", "images", "outside"], cells, title, records)


def _format_effect(effect: Effect) -> list[str]:
    """Format one test as table cells: images, edited and control rates, difference, log-odds."""
    return [
        str(effect.n),
        format_percent(effect.rate),
        format_percent(effect.control_rate),
        format_percent(effect.change, "+"),
        format_log_odds(effect.log_odds_change),
    ]
