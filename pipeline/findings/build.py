"""From settings to the work of each step."""

import json
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from pipeline.components import fingerprint
from pipeline.data import dataset
from pipeline.errors import UsageError
from pipeline.evaluation.build import build as build_curves
from pipeline.findings.image import Cures, EvidenceWork
from pipeline.findings.rows import EVIDENCE, VERSION
from pipeline.findings.trials import Album, Census, Trials
from pipeline.metrics.boxes import Boxes
from pipeline.models import Model
from pipeline.storage import RunDir
from pipeline.studies.work import Work


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> Work:
    """Evidence of each image; with `cures`, what leads to mistakes; with `trials` or `census`, that
    of the groups in this file of the run directory.

    `methods` has one. Raises UsageError for whatever does not fit together.
    """
    curves = build_curves(settings, device, model)
    known = {one.name: getattr(curves, one.name) for one in fields(curves)}
    ((name, order),) = curves.order_fingerprints.items()
    if "insertion" not in curves.methods[name].objectives:
        raise UsageError(
            f"method={name}: it finds what to delete, not what is enough; give another"
        )
    boxes, known["lender"] = settings["boxes"], settings["out"]
    if boxes["field"]:
        known["judge"] = Boxes(**boxes)

    def addressed(**content: Any) -> dict[str, Any]:
        return known | {"fingerprints": {name: fingerprint(content | {"order": order})}}

    if settings.get("cures"):
        return Cures(**addressed(cures=VERSION))
    evidence = EvidenceWork(**addressed(evidence=VERSION, boxes=boxes))
    if not (file := settings.get("trials") or settings.get("census")):
        return evidence
    run = RunDir(settings["out"], EVIDENCE)
    try:
        noted = json.loads(run.fs.cat_file(run.path(file)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(f"out={run.out}: {file} is gone; run {EVIDENCE.job} again") from error
    listed = settings["dataset"] | {"keys": run.place(noted["images"])}
    refs = {(ref.shard, ref.key): ref for ref in dataset({**settings, "dataset": listed}).index()}
    album = Album(evidence, refs, noted["others"])
    given = addressed(trials=VERSION, boxes=boxes, file=file)  # which is named by its content
    if settings.get("census"):
        return Census(**given, groups=noted["groups"], album=album)
    return Trials(
        **{one: given[one] for one in ("data", "model", "target", "classes", "fingerprints")},
        groups={tuple(group["tried"][0][:2]): group for group in noted["groups"]},
        album=album,
        names={one: curves.names[one] for one in ("model", "weights")},
    )
