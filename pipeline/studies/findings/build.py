"""Build the work of one step from the settings that `steps` sends to the workers."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ...core.components import compute_fingerprint
from ...core.components.options import read_options
from ...core.storage import RunDir
from ...data import build_dataset
from ...errors import UsageError
from ...models import Model
from ..base.work import load_configured_model, open_dataset_for_model
from .census import CensusWork
from .concepts.follow_ups import PostponedTestWork
from .concepts.profiles import ProfileWork
from .concepts.work import ConceptWork, ContextWork
from .cures import CureWork
from .first_pass import EvidenceWork
from .locating.detection import DetectionWork
from .locating.phrases import PhraseWork
from .map_store import MapStore
from .objects import ObjectLocator
from .rows import DESCRIPTION_COLUMNS, EVIDENCE, METHOD, ROWS_VERSION, ImageRecord, encode_cells
from .trial_images import TrialImageLoader
from .trials import TrialWork
from .work import StepWork


@dataclass(frozen=True, kw_only=True)
class StepOptions:
    """The settings that choose a step. The steps of a repair extend them.

    Attributes:
        out: The run directory.
        dataset: The settings of the dataset.
        boxes: The fields of `BoxOptions`.
        masks: The fields of `MaskOptions`.
        step: The name of the step. A search has the keys of `STEP_DESCRIPTIONS`.
        step_file: The path of the step's JSON file within the run directory, if it has one.
        first_pass: The fingerprint of the rows of the step `evidence`, once that has run.
    """

    out: str
    dataset: dict[str, Any]
    boxes: dict[str, Any]
    masks: dict[str, Any] = field(default_factory=dict)
    step: str = "evidence"
    step_file: str | None = None
    first_pass: str | None = None


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> StepWork:
    """Build the work of one step of `pixel-quorum findings`."""
    options = read_options(StepOptions, settings)
    model = model or load_configured_model(settings, device)
    version = {"findings": ROWS_VERSION, **model.feature_identity}
    if options.step == "survey":
        version["columns"] = list(DESCRIPTION_COLUMNS)
    arguments = build_work_arguments(settings, options, model, version)
    first_pass = options.first_pass or arguments["fingerprints"][METHOD]
    arguments["maps"] = MapStore(
        f"{options.out} {first_pass} {model.weights_hash} {model.cam_layer}"
    )
    if options.step_file is None:
        return CureWork(**arguments) if options.step == "cures" else EvidenceWork(**arguments)

    run = RunDir(options.out, EVIDENCE)
    step = read_step_file(run, options.step_file)
    if "detector" in step:
        phrases = {int(label): phrase for label, phrase in step["phrases"].items()}
        return DetectionWork(**arguments, detector=step["detector"], phrases=phrases)

    arguments["objects"] = replace(arguments["objects"], located=step.get("located", {}))
    step_dataset = options.dataset | {"keys": run.location(step["images"])}
    refs = build_dataset({**settings, "dataset": step_dataset}).index()
    arguments["refs"] = {(ref.shard, ref.key): ref for ref in refs}
    pool = [ImageRecord(*values) for values in step["others"]]
    loader = TrialImageLoader(EvidenceWork(**arguments), pool)
    if options.step == "census":
        # The settings of earlier releases lack this. They are only built for their fingerprints.
        known = _read_first_pass(run, options.first_pass) if options.first_pass else {}
        return CensusWork(**arguments, groups=step["groups"], image_loader=loader, first_pass=known)
    arguments["groups"] = {tuple(group["tried"][0][:2]): group for group in step["groups"]}
    if options.step == "trials":
        return TrialWork(**arguments, pool=pool, image_loader=loader)
    if options.step == "context":
        return ContextWork(**arguments, pool=pool)
    if options.step == "phrases":
        return PhraseWork(**arguments, pool=pool, image_text_model=step["image_text_model"])
    if options.step == "object_concepts":
        return PostponedTestWork(
            **arguments, pool=pool, n_concepts=step["concepts"], run=run, source=step["source"]
        )
    arguments |= {"pool": pool, "n_concepts": step["concepts"], "encoder": step["encoder"]}
    if options.step == "concepts":
        return ConceptWork(**arguments)
    namer = step["image_text_model"]
    return ProfileWork(**arguments, run=run, source=step["source"], image_text_model=namer)


def _read_first_pass(run: RunDir, fingerprint: str) -> dict[tuple[str, str], tuple[int, str]]:
    """Return the prediction and the encoded cells of each image, by shard and key."""
    rows = run.read(["shard", "key", "prediction", "cells"], fingerprint=fingerprint, status="ok")
    names = zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True)
    cells = map(encode_cells, rows["cells"].to_numpy())
    return dict(zip(names, zip(rows["prediction"].to_pylist(), cells, strict=True), strict=True))


def build_work_arguments(
    settings: Mapping[str, Any], options: StepOptions, model: Model, version: Mapping[str, Any]
) -> dict[str, Any]:
    """Open the dataset, and return the arguments of every `StepWork`, with its fingerprint.

    `version` holds the name of the study and the version of its rows.
    """
    data, classes, identity = open_dataset_for_model(settings, model)
    # The name of the file is a hash of its content, so it identifies the input of the step.
    identity |= {**version, "step": options.step, "file": options.step_file}
    identity |= {"boxes": options.boxes, "masks": options.masks}
    return {
        "data": data,
        "model": model,
        "classes": classes,
        "fingerprints": {METHOD: compute_fingerprint(identity)},
        "objects": ObjectLocator.from_settings(options.boxes, options.masks),
    }


def read_step_file(run: RunDir, path: str) -> dict[str, Any]:
    """Read the input that the driver has written for a step."""
    try:
        return json.loads(run.fs.cat_file(run.path(path)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(
            f"out={run.out}: The file {path} is missing or damaged. Run {run.kind.job} again, "
            "which restores it."
        ) from error
