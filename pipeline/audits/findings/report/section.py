"""Build the findings section of the HTML report, and the sample images for experiment trackers."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np

from ....analysis.report import Section
from ....analysis.report.document import Document
from ....analysis.report.templates import render_template
from ....core.storage import RunDir
from ..concepts.kinds import TEST_EXPLANATIONS
from ..concepts.verdicts import Concept
from ..cues.result import Finding
from ..results import StoredFindings
from ..rows import BOXES_FILE
from ..shortcut import Row
from . import pictures, tables

MAX_REPORTED_FINDINGS = 12
MAX_REPORTED_CLASSES = 30
"""The sheets of further classes would make the page too large."""
N_EXPANDED_FINDINGS = 3
"""The report shows this many findings at once. The reader has to unfold the rest."""


def build_section(
    run: RunDir,
    stored: StoredFindings,
    document: Document,
    confidence: float,
    gallery_size: int,
    linked_images: object = (),
) -> Section:
    """Render the report's HTML section on shortcuts, concepts and the limits of the search.

    If there are findings, the section comes first. A `gallery_size` of 0 leaves out all images.
    `linked_images` is unused, because the section has no gallery of its own.
    """
    findings = stored.findings[:MAX_REPORTED_FINDINGS]
    has_images = bool(gallery_size)
    image_groups: dict[str, list[str]] = {}
    gallery_links: dict[str, str] = {}
    for number, finding in enumerate(findings, start=1):
        if isinstance(finding, Finding):
            name = f"{number}. {stored.format_class(finding.target)}: {finding.description}"
            image_groups[name] = ["/".join(_get_image_id(row)) for row in finding.images]
            gallery_links[finding.id] = f"#/images?finding={quote(name)}"
    classes = _group_concepts_by_class(stored)
    stated_caveats = tables.list_caveats(stored, stored.contexts)
    located = pictures.list_located_objects(run, stored) if has_images else []
    html = render_template(
        Path(__file__).with_name("section.html"),
        out=run.out,
        confidence=confidence,
        stored=stored,
        document=document,
        has_images=has_images,
        findings=findings,
        gallery_links=gallery_links,
        n_expanded=N_EXPANDED_FINDINGS,
        located=located[:MAX_REPORTED_CLASSES],
        hidden_objects=pictures.draw_hidden_objects(run, stored) if has_images else [],
        boxes_file=run.location(BOXES_FILE),
        classes=classes[:MAX_REPORTED_CLASSES],
        n_unlisted_classes=len(classes[MAX_REPORTED_CLASSES:]),
        concept_caveats=[
            x for x in tables.list_caveats(stored, stored.parts) if x not in stated_caveats
        ],
        test_explanations=TEST_EXPLANATIONS,
        pictures=pictures,
        build_effect_table=tables.build_effect_table,
        list_parts_in=partial(_list_parts_in, stored),
    )
    return Section(
        html=html,
        models=list(dict.fromkeys(finding.row["model"] for finding in stored.findings)),
        datasets=list(dict.fromkeys(finding.row["dataset"] for finding in stored.findings)),
        run=run,
        image_groups=image_groups,
        show_first=bool(findings),
    )


def list_linked_images(stored: StoredFindings) -> list[tuple[str, str, str]]:
    """List the images that the section links to, which the report's gallery must contain."""
    rows = [
        row
        for finding in stored.findings[:MAX_REPORTED_FINDINGS]
        if isinstance(finding, Finding)
        for row, _ in pictures.select_cue_images(finding) + pictures.select_cured_images(finding)
    ]
    return list(dict.fromkeys(map(_get_image_id, rows)))


def build_tracker_samples(stored: StoredFindings, limit: int) -> Iterator[dict[str, Any]]:
    """Build the rows of the table of findings and concepts that is sent to an experiment tracker.

    The findings come first, and then the concepts in the order of the report.

    Yields:
        The result of `build_record`. The key `cut-outs` holds any images side by side in one uint8
        array (H, W, 3), and the key `finding` tells findings from other concepts.
    """
    concepts = [concept for concepts in _group_concepts_by_class(stored) for concept in concepts]
    entries = {entry.id: entry for entry in (*stored.findings, *stored.suspects, *concepts)}
    for number, entry in enumerate(list(entries.values())[:limit]):
        sample: dict[str, Any] = {"key": entry.id, "finding": number < len(stored.findings)}
        if images := pictures.draw_examples(stored, entry):
            sample["cut-outs"] = np.hstack(images)
        yield sample | tables.build_record(stored, entry)


def _get_image_id(row: Row) -> tuple[str, str, str]:
    """Return the dataset, shard and key of a row's image."""
    return row["dataset"], row["shard"], row["key"]


def _list_parts_in(stored: StoredFindings, context: Concept) -> list[Concept]:
    """Return the concepts that lie in a background, the strongest first."""
    parts = (x for x in stored.parts if x.target == context.target and x.role == "context")
    return sorted(parts, key=lambda part: -part.summary.get("alone_log_odds", 0))


def _group_concepts_by_class(stored: StoredFindings) -> list[list[Concept]]:
    """Group the concepts by class, with the classes that have shortcuts or suspects first."""
    classes_with_findings = {finding.target for finding in stored.findings}
    concepts_by_class: dict[int, list[Concept]] = {}
    for concept in sorted(
        stored.parts,
        key=lambda concept: (
            concept.target not in classes_with_findings,
            -(concept.suspicion or 0),
            concept.role != "context",
            -concept.severity,
        ),
    ):
        concepts_by_class.setdefault(concept.target, []).append(concept)
    return list(concepts_by_class.values())
