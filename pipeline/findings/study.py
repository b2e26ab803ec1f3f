"""STUDY of evidence: what other packages use."""

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

import pyarrow as pa

from pipeline.findings import verdicts
from pipeline.findings.groups import LEAST
from pipeline.findings.rows import BELIEVED, EVIDENCE, STEPS, TRIALS
from pipeline.findings.section import MOST, images_of, samples, section
from pipeline.findings.steps import rows_of
from pipeline.findings.verdicts import Tested
from pipeline.report.gallery import Photographs
from pipeline.report.tables import Table, interval
from pipeline.storage import RunDir
from pipeline.studies import Findings, Study


class Opened(NamedTuple):
    """What was found, in a line and one by one; how much `evidence` lies `outside` the objects of
    each class; and photographs, if any are needed."""

    verdict: str
    findings: list[Tested]
    evidence: pa.Table
    outside: list[dict[str, Any]]
    photographs: Photographs | None


def opened(run: RunDir, settings: Mapping[str, Any]) -> Opened:
    """What `jobs.findings` has left in a run directory."""
    noted, confidence = run.noted(TRIALS, dict), settings["confidence"]
    rows, tested = {step: rows_of(run, noted, step) for step in STEPS}, list[Tested]()
    if noted.get("version", 0) < BELIEVED:  # none where it was stopped
        verdict = f"Trials are missing or outdated: run {EVIDENCE.job} again"
    elif not noted["groups"]:
        verdict = (
            f"Nothing was tried: it takes {LEAST} images of one prediction, and as many others"
        )
    else:
        tested = verdicts.passed(noted["groups"], rows["trials"], noted["classes"], confidence)
        cut = len(tested) == verdicts.MOST
        tested = verdicts.findings(tested, rows["census"], rows["cures"])
        verdict = (
            "Marks, colours, places or patterns that bring a prediction along: "
            f"{len(tested) or 'none'} in {len(noted['groups'])} groups of images"
        )
        if cut:
            verdict += f"; only the {verdicts.MOST} strongest were followed up"
        if untried := noted["untried"]:
            verdict += f"; {untried} smaller groups were not tried (groups=)"
        if not verdicts.decidable(rows["trials"]):
            verdict = "Too few images to tell a finding from chance: it takes some 20 a class"
    outside, photographs = verdicts.outside(rows["evidence"], confidence), None
    if tested or outside:
        made = {print_: one for one in run.metadata() for print_ in one["fingerprints"].values()}
        photographs = Photographs(noted["evidence"], made, settings.get("plugins", ()))
    return Opened(verdict, tested, rows["evidence"], outside, photographs)


def findings(run: RunDir, settings: Mapping[str, Any]) -> Findings:
    """What is `opened`, for people."""
    verdict, found, _, outside, photographs = opened(run, settings)
    name = photographs.class_name if photographs else str
    records = [{"class": name(one.group["predicted"])} | one.summary for one in found]
    cells = [
        [
            *(record["class"], record["what"], f"{record['images']} of {record['of_images']}"),
            interval(record, "put", ".2f"),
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
                [one["class"], str(one["images"]), interval(one, "outside", ".2f")]
                for one in records_outside
            ],
            "Share of the evidence outside the objects' boxes",
            records_outside,
        )
    return Findings(
        run=run,
        name="findings",
        summary=records,
        table="\n\n".join(table.text() if table.rows else verdict for table in tables.values()),
        tables=tables,
        section=partial(section, run, verdict, found[:MOST], tables.get("outside"), photographs),
        samples=partial(samples, found, photographs),
        links=[place for one in found[:MOST] for place in images_of(one)],
    )


def larger(settings: Mapping[str, Any], column: str, facet: str | None, method: str | None) -> None:
    """No column is better for being more."""


STUDY = Study(kind=EVIDENCE, aggregate=findings, larger=larger)
