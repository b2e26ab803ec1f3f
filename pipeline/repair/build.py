"""Build the work of one step from the settings that `source` sends to the workers."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from ..components import compute_fingerprint
from ..components.options import read_options
from ..errors import UsageError
from ..findings.objects import ObjectLocator
from ..findings.replay import FindingReplay
from ..findings.results import StoredFindings, load_findings
from ..findings.rows import EVIDENCE, METHOD, ImageRecord
from ..findings.work import StepWork
from ..models import Model
from ..storage import RunDir, Storage
from ..studies import AggregationOptions
from ..studies.work import load_configured_model, open_dataset_for_model
from .plan import Edit, PlannedImage
from .retest_work import PredictionWork, RetestWork
from .rows import ROWS_VERSION
from .work import FeatureWork, TrainingImageWork


@dataclass(frozen=True)
class _StepOptions:
    """The settings that say what a step computes.

    Attributes:
        out: The run directory of the step's rows.
        source: The run directory of the findings.
        step: `features`, `training_images`, `retest` or `predictions`.
        step_file: The path of the step's JSON file within `out`.
        boxes: The fields of `BoxOptions`.
        masks: The fields of `MaskOptions`.
        moved_shards: The new location of the findings' images, or None if they have not moved.
        plugins: Other packages whose classes the stored settings may name.
    """

    out: str
    source: str
    step: str
    step_file: str
    boxes: dict[str, Any]
    masks: dict[str, Any]
    moved_shards: Any = None
    plugins: list[str] = field(default_factory=list)


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> StepWork:
    """Build the work of one step of a repair or a retest.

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
    # The name of the file is a hash of its content, which identifies the findings and the images.
    identity |= {"repair": ROWS_VERSION, "step": options.step, "file": options.step_file}
    arguments: dict[str, Any] = {
        "data": data,
        "model": model,
        "classes": classes,
        "fingerprints": {METHOD: compute_fingerprint(identity)},
        "objects": ObjectLocator.from_settings(options.boxes, options.masks),
    }
    if options.step == "predictions":
        return PredictionWork(**arguments)
    source = RunDir(options.source, EVIDENCE)

    @cache
    def load_stored() -> StoredFindings:
        """Read the findings when a worker first needs them."""
        return load_findings(source, AggregationOptions(plugins=options.plugins))

    def open_replay(finding_id: str) -> FindingReplay:
        """Return the replay of a finding for the loaded model."""
        return FindingReplay(
            source, load_stored(), finding_id, model, options.plugins, options.moved_shards
        )

    step = _read_step_file(Storage(options.out), options.step_file)
    if options.step == "retest":
        return RetestWork(**arguments, finding_id=step["finding"], open_replay=open_replay)
    plan = [
        PlannedImage(ImageRecord(*record), role, is_sampled, [Edit(*edit) for edit in edits])
        for record, role, is_sampled, edits in step["plan"]
    ]
    work_type = FeatureWork if options.step == "features" else TrainingImageWork
    return work_type(**arguments, plan=plan, chosen=step["chosen"], open_replay=open_replay)


def _read_step_file(run: Storage, path: str) -> dict[str, Any]:
    """Return the content of a step's JSON file, or raise UsageError if it cannot be read."""
    try:
        return json.loads(run.fs.cat_file(run.path(path)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(
            f"out={run.out}: The file {path} is missing or damaged. Run the same command again, "
            "which restores it."
        ) from error
