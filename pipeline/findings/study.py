"""STUDY of evidence: what other packages use."""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

import pyarrow as pa

from pipeline.findings import verdicts
from pipeline.findings.groups import MIN_GROUP_SIZE
from pipeline.findings.rows import EVIDENCE, MANIFEST_PATH, MIN_TRUSTED_VERSION, STEP_DESCRIPTIONS
from pipeline.findings.section import (
    MAX_REPORTED_FINDINGS,
    build_section,
    build_tracker_samples,
    list_linked_images,
)
from pipeline.findings.steps import read_step_rows
from pipeline.findings.verdicts import Finding
from pipeline.report.gallery import RunImageReader
from pipeline.report.tables import Table, format_interval
from pipeline.storage import RunDir
from pipeline.studies import Study, StudySummary


class StoredFindings(NamedTuple):
    """What was found, in a line and one by one; how much `evidence` lies `outside` the objects of
    each class; and photographs, if any are needed."""

    verdict: str
    findings: list[Finding]
    evidence: pa.Table
    outside_fractions: list[dict[str, Any]]
    image_reader: RunImageReader | None


def load_findings(run: RunDir, settings: Mapping[str, Any]) -> StoredFindings:
    """What `jobs.findings` has left in a run directory."""
    noted, confidence = run.read_optional_json(MANIFEST_PATH, dict), settings["confidence"]
    rows, tested = (
        {step: read_step_rows(run, noted, step) for step in STEP_DESCRIPTIONS},
        list[Finding](),
    )
    if noted.get("version", 0) < MIN_TRUSTED_VERSION:  # none where it was stopped
        verdict = f"Trials are missing or outdated: run {EVIDENCE.job} again"
    elif not noted["groups"]:
        verdict = f"Nothing was tried: it takes {MIN_GROUP_SIZE} images of one prediction, and as many others"
    else:
        tested = verdicts.select_significant_cues(
            noted["groups"], rows["trials"], noted["classes"], confidence
        )
        cut = len(tested) == verdicts.MAX_FINDINGS
        tested = verdicts.attach_images(tested, rows["census"], rows["cures"])
        verdict = (
            "Marks, colours, places or patterns that bring a prediction along: "
            f"{len(tested) or 'none'} in {len(noted['groups'])} groups of images"
        )
        if cut:
            verdict += f"; only the {verdicts.MAX_FINDINGS} strongest were followed up"
        if untried := noted["untried"]:
            verdict += f"; {untried} smaller groups were not tried (groups=)"
        if not verdicts.has_enough_test_images(rows["trials"]):
            verdict = "Too few images to tell a finding from chance: it takes some 20 a class"
    outside, photographs = (
        verdicts.summarise_evidence_outside_boxes(rows["evidence"], confidence),
        None,
    )
    if tested or outside:
        made = {
            print_: one
            for one in run.read_all_metadata()
            for print_ in one["fingerprints"].values()
        }
        photographs = RunImageReader(noted["evidence"], made, settings.get("plugins", ()))
    return StoredFindings(verdict, tested, rows["evidence"], outside, photographs)


def summarise_findings(run: RunDir, settings: Mapping[str, Any]) -> StudySummary:
    """What is `opened`, for people."""
    verdict, found, _, outside, photographs = load_findings(run, settings)
    name = photographs.format_class if photographs else str
    records = [{"class": name(one.group["predicted"])} | one.summary for one in found]
    cells = [
        [
            *(record["class"], record["what"], f"{record['images']} of {record['of_images']}"),
            format_interval(record, "put", ".2f"),
            *(
                "-" if record[name] is None else f"{record[name]:.2f}"
                for name in ("put_control", "moved", "covered")
            ),
            f"{record['mistakes']} of {record['of_mistakes']}" if record["of_mistakes"] else "-",
        ]
        for record in records
    ]
    heads = ["prediction", "rests on", "images", "put on others", "control", "moved", "without it"]
    tables = {"findings": Table([*heads, "mistakes"], cells, verdict, records)}
    if outside:
        records_outside = [{"class": name(one["predicted"])} | one for one in outside]
        tables["outside"] = Table(
            ["prediction", "images", "outside"],
            [
                [one["class"], str(one["images"]), format_interval(one, "outside", ".2f")]
                for one in records_outside
            ],
            "Share of the evidence outside the objects' boxes",
            records_outside,
        )
    return StudySummary(
        run=run,
        name="findings",
        rows=records,
        terminal_text="\n\n".join(
            table.to_text() if table.rows else verdict for table in tables.values()
        ),
        tables=tables,
        build_section=partial(
            build_section,
            run,
            verdict,
            found[:MAX_REPORTED_FINDINGS],
            tables.get("outside"),
            photographs,
        ),
        build_samples=partial(build_tracker_samples, found, photographs),
        linked_images=[
            place for one in found[:MAX_REPORTED_FINDINGS] for place in list_linked_images(one)
        ],
    )


def is_larger_better(
    settings: Mapping[str, Any], column: str, facet: str | None, method: str | None
) -> None:
    """No column is better for being more."""


STUDY = Study(kind=EVIDENCE, aggregate=summarise_findings, is_more_better=is_larger_better)
