"""From settings to the work of each step."""

import json
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from pipeline.components import compute_fingerprint
from pipeline.data import build_dataset
from pipeline.errors import UsageError
from pipeline.evaluation.build import build_curves_work as build_curves
from pipeline.findings.evidence import CureWork, EvidenceWork
from pipeline.findings.rows import EVIDENCE, ROWS_VERSION
from pipeline.findings.trials import CensusWork, TrialImageLoader, TrialWork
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
    boxes, known["source_run"] = settings["boxes"], settings["out"]
    if boxes["field"]:
        known["judge"] = Boxes(**boxes)

    def addressed(**content: Any) -> dict[str, Any]:
        return known | {"fingerprints": {name: compute_fingerprint(content | {"order": order})}}

    if settings.get("cures"):
        return CureWork(**addressed(cures=ROWS_VERSION))
    evidence = EvidenceWork(**addressed(evidence=ROWS_VERSION, boxes=boxes))
    if not (file := settings.get("trials") or settings.get("census")):
        return evidence
    run = RunDir(settings["out"], EVIDENCE)
    try:
        noted = json.loads(run.fs.cat_file(run.path(file)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(f"out={run.out}: {file} is gone; run {EVIDENCE.job} again") from error
    listed = settings["dataset"] | {"keys": run.location(noted["images"])}
    refs = {
        (ref.shard, ref.key): ref for ref in build_dataset({**settings, "dataset": listed}).index()
    }
    album = TrialImageLoader(evidence, refs, noted["others"])
    given = addressed(trials=ROWS_VERSION, boxes=boxes, file=file)  # which is named by its content
    if settings.get("census"):
        return CensusWork(**given, groups=noted["groups"], image_loader=album)
    return TrialWork(
        **{one: given[one] for one in ("data", "model", "target", "classes", "fingerprints")},
        groups={tuple(group["tried"][0][:2]): group for group in noted["groups"]},
        image_loader=album,
        constant_columns={one: curves.names[one] for one in ("model", "weights")},
    )
