"""Build the work of one step, and let the workers compute it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pyarrow as pa

from ...analysis.statistics.units import ImageName
from ...core.components import compute_fingerprint
from ...core.storage import RunDir
from ...data import build_dataset
from ...data.dataset_settings import get_dataset_fingerprint_settings
from ...models import Model
from ...studies.base.work import Work, load_configured_model
from ...studies.base.work.class_level import fit_class_level
from ...studies.base.work.costs import WorkCosts
from ..findings.base.step_runner import Session, StepInputs
from ..findings.search.step_settings import RUN_SETTINGS
from .copy_work import AuditedPictures, KeypointWork, MatchCosts, MatchWork
from .embedding_work import EmbeddingWork
from .rows import ROWS_VERSION, SIMILARITY


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> Work:
    """Build the work that the setting `step` names. `matches` also needs the setting `audited`."""
    model = model or load_configured_model(settings, device)
    step, audited = settings["step"], settings.get("audited", {})
    dataset = get_dataset_fingerprint_settings(settings["dataset"])
    identity = [ROWS_VERSION, step, dataset, model.transform.channels, audited.get("contents")]
    if step == "matches":
        identity.append("suspected_matches")  # The rows of earlier releases lack this column.
    arguments: dict[str, Any] = {
        "data": fit_class_level(build_dataset(settings), model),
        "model": model,
        "fingerprints": {SIMILARITY.study: compute_fingerprint(identity)},
    }
    if step != "matches":
        return {"keypoints": KeypointWork, "embeddings": EmbeddingWork}[step](**arguments)
    pictures = AuditedPictures(
        RunDir(settings["out"], SIMILARITY),
        audited["fingerprint"],
        build_dataset({**settings, "dataset": audited["dataset"]}),
        model.transform.channels,
    )
    return MatchWork(**arguments, audited=pictures)


def build_costs(work: Work) -> WorkCosts:
    """Return the object that estimates the forward passes of a step."""
    return MatchCosts(work) if isinstance(work, MatchWork) else WorkCosts(work)


def select_images(settings: Mapping[str, Any], images: Iterable[ImageName]) -> dict[str, Any]:
    """Return the settings with a dataset of only some of its images."""
    inputs = StepInputs(RunDir(settings["out"], SIMILARITY), "findings")
    return {**settings, "dataset": inputs.select_images(settings["dataset"], images)}


def run_step(
    session: Session,
    settings: Mapping[str, Any],
    stage: str,
    step: str,
    columns: Sequence[str],
    **inputs: Any,
) -> pa.Table:
    """Compute the missing rows of a step, and read its rows, also the failed, in a fixed order."""
    step_settings = {name: settings[name] for name in RUN_SETTINGS if name in settings}
    engine = {name: value for name, value in settings["engine"].items() if name != "ranking"}
    step_settings |= {"engine": engine, "step": step, "max_failed": 1.0, **inputs}
    outcome = session.complete_step(step_settings, stage=stage)
    rows = outcome.scope.open(settings["out"], SIMILARITY).read(
        ["shard", "key", "status", *columns]
    )
    return rows.sort_by([("shard", "ascending"), ("key", "ascending")])
