"""Build the work of one step from the settings that `steps` sends to the workers."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ..components import compute_fingerprint
from ..components.options import read_options
from ..data import build_dataset
from ..errors import UsageError
from ..models import Model
from ..storage import RunDir
from ..studies.work import load_configured_model, open_dataset_for_model
from .census import CensusWork
from .concepts.work import ConceptWork, ContextWork
from .cures import CureWork
from .evidence import EvidenceWork
from .objects import ObjectLocator
from .rows import EVIDENCE, METHOD, ROWS_VERSION, ImageRecord
from .trial_images import TrialImageLoader
from .trials import TrialWork
from .work import StepWork


@dataclass(frozen=True, kw_only=True)
class _StepOptions:
    """The settings that choose a step.

    Attributes:
        out: The run directory.
        dataset: The settings of the dataset.
        boxes: The fields of `BoxOptions`.
        masks: The fields of `MaskOptions`.
        step: A key of `STEP_DESCRIPTIONS`.
        step_file: The path of the step's JSON file within the run directory, if it has one.
    """

    out: str
    dataset: dict[str, Any]
    boxes: dict[str, Any]
    masks: dict[str, Any] = field(default_factory=dict)
    step: str = "evidence"
    step_file: str | None = None


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> StepWork:
    """Build the work of one step of `pixel-quorum findings`.

    Args:
        settings: The settings of a run with its model and dataset, plus `_StepOptions`.
        device: The device onto which the model is loaded.
        model: The model, if it has been loaded already.

    Returns:
        The work that computes the step's rows.

    Raises:
        UsageError: If the settings do not fit together, or the step's JSON file is missing.
    """
    options = read_options(_StepOptions, settings)
    model = model or load_configured_model(settings, device)
    data, classes, identity = open_dataset_for_model(settings, model)
    # The name of the file is a hash of its content, so it identifies the groups and their images.
    identity |= {"findings": ROWS_VERSION, "step": options.step, "file": options.step_file}
    identity |= {"boxes": options.boxes, "masks": options.masks}
    arguments: dict[str, Any] = {
        "data": data,
        "model": model,
        "classes": classes,
        "fingerprints": {METHOD: compute_fingerprint(identity)},
        "objects": ObjectLocator.from_settings(options.boxes, options.masks),
    }
    if options.step_file is None:
        return CureWork(**arguments) if options.step == "cures" else EvidenceWork(**arguments)

    run = RunDir(options.out, EVIDENCE)
    step = _read_step_file(run, options.step_file)
    step_dataset = options.dataset | {"keys": run.location(step["images"])}
    refs = build_dataset({**settings, "dataset": step_dataset}).index()
    arguments["refs"] = {(ref.shard, ref.key): ref for ref in refs}
    pool = [ImageRecord(*values) for values in step["others"]]
    loader = TrialImageLoader(EvidenceWork(**arguments), pool)
    if options.step == "census":
        return CensusWork(**arguments, groups=step["groups"], image_loader=loader)
    arguments["groups"] = {tuple(group["tried"][0][:2]): group for group in step["groups"]}
    if options.step == "trials":
        return TrialWork(**arguments, pool=pool, image_loader=loader)
    if options.step == "context":
        return ContextWork(**arguments, pool=pool)
    return ConceptWork(**arguments, pool=pool, n_concepts=step["concepts"], encoder=step["encoder"])


def _read_step_file(run: RunDir, path: str) -> dict[str, Any]:
    """Return the content of a step's JSON file, or raise UsageError if it cannot be read."""
    try:
        return json.loads(run.fs.cat_file(run.path(path)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(
            f"out={run.out}: The file {path} is missing or damaged. Run {EVIDENCE.job} again, "
            "which restores it."
        ) from error
