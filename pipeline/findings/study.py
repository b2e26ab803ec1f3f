"""Load the findings of a run and summarise them. Other packages reach this through `STUDY`."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import pyarrow as pa

from ..report.image_reader import RunImageReader
from ..report.tables import Table, format_interval
from ..storage import RunDir
from ..studies import AggregationOptions, Study, StudySummary
from . import verdicts
from .groups import MIN_GROUP_SIZE
from .rows import EVIDENCE, MANIFEST_PATH, MIN_TRUSTED_VERSION
from .section import (
    MAX_REPORTED_FINDINGS,
    build_section,
    build_tracker_samples,
    list_linked_images,
)
from .steps import read_step_rows
from .verdicts import Finding

FINDINGS_HEADINGS = (
    "prediction",
    "cue",
    "images",
    "cue added",
    "control",
    "moved",
    "cue removed",
    "misclassified",
)
FINDINGS_LEGEND = """\
images: How many of the images with this prediction have the cue.
cue added: The fraction of images of other classes that get this prediction when the cue is added.
control: The same fraction after a comparable edit that should have no effect.
moved: The same fraction when the cue is added at another position.
cue removed: The fraction of images with the cue that keep this prediction when it is removed.
misclassified: How many of the images that wrongly get this prediction have the cue."""


class StoredFindings(NamedTuple):
    """The results that `pixel-quorum findings` has left in a run directory.

    Attributes:
        verdict: A summary for the user, or the reason why nothing could be tested.
        findings: The findings with their images, the most severe first.
        evidence: The rows of the evidence step, with the regions that suffice for each prediction.
        outside_fractions: The result of `summarise_evidence_outside_boxes`.
        image_reader: The reader of the run's images and class names. It is None if there are
            neither findings nor outside fractions.
    """

    verdict: str
    findings: list[Finding]
    evidence: pa.Table
    outside_fractions: list[dict[str, Any]]
    image_reader: RunImageReader | None


def load_findings(run: RunDir, options: AggregationOptions) -> StoredFindings:
    """Read the rows of all steps, and decide which trials are findings.

    Args:
        run: The run directory, opened for rows of the kind `EVIDENCE`.
        options: The options of the aggregation. Only `confidence` and `plugins` are used.

    Returns:
        The findings, and the data that is needed to show or export them. If the trials are missing
        or outdated, there are no findings, and `verdict` gives the reason.
    """
    manifest = run.read_optional_json(MANIFEST_PATH, dict)
    verdict, findings = _decide_findings(run, manifest, options.confidence)
    evidence = read_step_rows(run, manifest, "evidence")
    outside_fractions = verdicts.summarise_evidence_outside_boxes(evidence, options.confidence)
    image_reader = None
    if findings or outside_fractions:
        metadata_by_fingerprint = {
            fingerprint: metadata
            for metadata in run.read_all_metadata()
            for fingerprint in metadata["fingerprints"].values()
        }
        image_reader = RunImageReader(
            manifest["evidence"], metadata_by_fingerprint, options.plugins
        )
    return StoredFindings(verdict, findings, evidence, outside_fractions, image_reader)


def summarise_findings(run: RunDir, options: AggregationOptions) -> StudySummary:
    """Present the findings of a run as tables, terminal text and a section of the report.

    Args:
        run: The run directory, opened for rows of the kind `EVIDENCE`.
        options: The options of the aggregation. Only `confidence` and `plugins` are used.

    Returns:
        The summary, whose rows become findings.parquet.
    """
    verdict, findings, _, outside_fractions, image_reader = load_findings(run, options)
    format_class = image_reader.format_class if image_reader else str
    records = [
        {"class": format_class(finding.group["predicted"])} | finding.summary
        for finding in findings
    ]
    cells = [_format_finding(record) for record in records]
    tables = {"findings": Table(FINDINGS_HEADINGS, cells, verdict, records)}
    paragraphs = [tables["findings"].to_text(), FINDINGS_LEGEND] if findings else [verdict]
    if outside_fractions:
        tables["outside"] = _build_outside_table(outside_fractions, format_class)
        paragraphs.append(tables["outside"].to_text())
    reported = findings[:MAX_REPORTED_FINDINGS]
    return StudySummary(
        run=run,
        name="findings",
        rows=records,
        terminal_text="\n\n".join(paragraphs),
        tables=tables,
        build_section=partial(
            build_section, run, verdict, reported, tables.get("outside"), image_reader
        ),
        build_samples=partial(build_tracker_samples, findings, image_reader),
        linked_images=[image for finding in reported for image in list_linked_images(finding)],
    )


def is_larger_better(
    settings: Mapping[str, Any], column: str, facet: str | None, method: str | None
) -> None:
    """Return None, because no column of this study measures the quality of a method.

    Args:
        settings: Unused.
        column: Unused.
        facet: Unused.
        method: Unused.
    """


def _decide_findings(
    run: RunDir, manifest: Mapping[str, Any], confidence: float
) -> tuple[str, list[Finding]]:
    """Return a summary for the user, and the findings (possibly none) with their images.

    If the trials are missing or outdated, or if no group was tested, the summary reports that and
    there are no findings.
    """
    # An interrupted command leaves no manifest, and therefore no version.
    if manifest.get("version", 0) < MIN_TRUSTED_VERSION:
        return f"The trials are missing or outdated. Run {EVIDENCE.job} again.", []
    groups = manifest["groups"]
    if not groups:
        verdict = (
            f"Nothing was tested. A test needs at least {MIN_GROUP_SIZE} images with the same "
            f"prediction and {MIN_GROUP_SIZE} with other predictions, so evaluate more images."
        )
        return verdict, []
    trials = read_step_rows(run, manifest, "trials")
    significant = verdicts.select_significant_cues(groups, trials, manifest["classes"], confidence)
    findings = verdicts.attach_images(
        significant, read_step_rows(run, manifest, "census"), read_step_rows(run, manifest, "cures")
    )
    if not verdicts.has_enough_test_images(trials):
        verdict = (
            "There are too few images to distinguish a finding from chance. Evaluate at least "
            "about 20 images per class."
        )
        return verdict, findings
    verdict = (
        "Cues (marks, colours, positions or patterns) that cause a prediction: "
        f"{len(findings) or 'none'} found in {len(groups)} groups of similar images."
    )
    if len(significant) == verdicts.MAX_FINDINGS:
        verdict += f" Only the {verdicts.MAX_FINDINGS} strongest cues were examined further."
    if manifest["untried"]:
        verdict += (
            f" {manifest['untried']} smaller groups were not tested. Raise the setting `groups` to "
            "include them."
        )
    return verdict, findings


def _format_finding(record: Mapping[str, Any]) -> list[str]:
    """Return the texts of one finding's table row, in the order of `FINDINGS_HEADINGS`."""
    rates = [
        "-" if record[column] is None else f"{record[column]:.2f}"
        for column in ("put_control", "moved", "covered")
    ]
    return [
        record["class"],
        record["what"],
        f"{record['images']} of {record['of_images']}",
        format_interval(record, "put", ".2f"),
        *rates,
        f"{record['mistakes']} of {record['of_mistakes']}" if record["of_mistakes"] else "-",
    ]


def _build_outside_table(
    outside_fractions: Sequence[dict[str, Any]], format_class: Callable[[int], str]
) -> Table:
    """Tabulate the fraction of the decisive pixels that lies outside the objects' labelled boxes.

    The decisive pixels (the evidence) of an image are those that are enough for the model's
    prediction. The table has one row for each predicted class, with the mean and its interval.
    """
    records = [{"class": format_class(row["predicted"])} | row for row in outside_fractions]
    cells = [
        [record["class"], str(record["images"]), format_interval(record, "outside", ".2f")]
        for record in records
    ]
    title = "Fraction of the pixels behind each prediction that lie outside the object's boxes"
    return Table(["prediction", "images", "outside"], cells, title, records)


STUDY = Study(kind=EVIDENCE, aggregate=summarise_findings, is_more_better=is_larger_better)
