"""Build the findings section of the HTML report, and the sample images for experiment trackers."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np

from ....analysis.report import Section
from ....analysis.report.document import Document
from ....analysis.report.templates import render_template
from ....core.storage import RunDir
from ..concepts.sentences import TEST_EXPLANATIONS
from ..concepts.verdicts import Concept, Context
from ..cues.result import Finding
from ..image_rows import read_step_rows
from ..manifest import get_located
from ..results import StoredFindings
from ..row_views import LocatingRow
from ..rows import BOXES_FILE
from ..shortcut import Shortcut
from . import tables
from .concept_sheet import ConceptSheet, ContextSheet, build_concept_sheet
from .cue_sheet import MAX_IMAGES_PER_FINDING, CueSheet, get_image_id
from .object_sheet import draw_hidden_objects
from .sheet import Sheet

MAX_REPORTED_FINDINGS = 12
MAX_REPORTED_CLASSES = 30
"""The sheets of further classes would make the page too large."""
N_EXPANDED_FINDINGS = 3
"""The report shows this many findings at once. The reader has to unfold the rest."""
_SHEETS: dict[type, type[Sheet]] = {Finding: CueSheet, Concept: ConceptSheet, Context: ContextSheet}
"""The results that have more to show than the plain `Sheet` does."""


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
    sheets: list[dict[str, Any]] = []
    image_groups: dict[str, list[str]] = {}
    has_images = bool(gallery_size)
    for number, finding in enumerate(stored.findings[:MAX_REPORTED_FINDINGS], start=1):
        filter_name = f"{number}. {stored.format_class(finding.target)}: {finding.description}"
        sheet = _open_sheet(stored, finding)
        if rows := sheet.gallery_images:
            image_groups[filter_name] = ["/".join(get_image_id(row)) for row in rows]
        link, name = f"#/images?finding={quote(filter_name)}", stored.quote_class(finding.target)
        sheets.append(
            {
                "headline": finding.wording.headline.format(what=finding.description, name=name),
                "html": sheet.render(link, has_images=has_images),
            }
        )
    classes = _group_concepts_by_class(stored)
    html = render_template(
        Path(__file__).with_name("section.html"),
        out=run.out,
        confidence=confidence,
        verdict=stored.verdict,
        document=document,
        findings=sheets,
        n_unlisted_findings=len(stored.findings) - len(sheets),
        n_expanded=N_EXPANDED_FINDINGS,
        located=_list_located_objects(run, stored) if has_images else [],
        hidden_objects=draw_hidden_objects(run, stored) if has_images else [],
        object_problems=list(dict.fromkeys(stored.manifest.get("object_problems", {}).values())),
        boxes_file=run.location(BOXES_FILE),
        suspects=[
            build_concept_sheet(stored, concept, has_images=has_images)
            for concept in stored.suspects
        ],
        classes=[
            (
                stored.format_class(concepts[0].target),
                [
                    build_concept_sheet(stored, concept, has_images=has_images)
                    for concept in concepts
                ],
            )
            for concepts in classes[:MAX_REPORTED_CLASSES]
        ],
        n_unlisted_classes=len(classes[MAX_REPORTED_CLASSES:]),
        concept_caveats=_list_concept_caveats(stored, tables.describe_context_table(stored)),
        test_explanations=TEST_EXPLANATIONS,
    )
    return Section(
        html=html,
        models=list(dict.fromkeys(finding.row["model"] for finding in stored.findings)),
        datasets=list(dict.fromkeys(finding.row["dataset"] for finding in stored.findings)),
        run=run,
        image_groups=image_groups,
        show_first=bool(sheets),
    )


def list_linked_images(stored: StoredFindings) -> list[tuple[str, str, str]]:
    """List the images that the section links to, which the report's gallery must contain."""
    rows = [
        row
        for finding in stored.findings[:MAX_REPORTED_FINDINGS]
        for row in _open_sheet(stored, finding).linked_images
    ]
    return list(dict.fromkeys(map(get_image_id, rows)))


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
        if images := _open_sheet(stored, entry).draw_examples():
            sample["cut-outs"] = np.hstack(images)
        yield sample | tables.build_record(stored, entry)


def _open_sheet(stored: StoredFindings, finding: Shortcut) -> Sheet:
    """Return the object that renders a shortcut in the report, chosen by the shortcut's type."""
    return _SHEETS.get(type(finding), Sheet)(stored, finding)


def _list_located_objects(run: RunDir, stored: StoredFindings) -> list[dict[str, Any]]:
    """Collect thumbnails of each class's detected objects, classes with shortcuts first."""
    rows = read_step_rows(run, stored.manifest, "objects")
    tiles = defaultdict[int, list[str]](list)
    for row in map(LocatingRow.read, rows.sort_by("key").to_pylist()):
        if row.pictures:
            tiles[row.label] += row.pictures
    classes = get_located(stored.manifest)["classes"]
    foregrounds = read_step_rows(run, stored.manifest, "foregrounds")
    for row in map(LocatingRow.read, foregrounds.to_pylist()):
        if classes[row.group_name].get("is_foreground"):
            tiles[row.target] = list(row.pictures)
    targets = {finding.target for finding in stored.findings}
    labels = sorted(tiles, key=lambda label: (label not in targets, label))
    return [
        {"class_name": stored.format_class(label), "tiles": tiles[label][:MAX_IMAGES_PER_FINDING]}
        | {"is_foreground": False, **classes[str(label)]}
        for label in labels[:MAX_REPORTED_CLASSES]
        if str(label) in classes
    ]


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


def _list_concept_caveats(stored: StoredFindings, stated_text: str) -> list[str]:
    """Return the distinct caveats of all concepts, except those that `stated_text` contains."""
    caveats = dict.fromkeys(
        caveat
        for concept in stored.parts
        for caveat in concept.list_caveats(stored.quote_class(concept.target))
    )
    return [caveat for caveat in caveats if caveat not in stated_text]
