"""Build the work of one step from the settings that `steps` sends to the workers."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any

from ..components import compute_fingerprint
from ..components.options import read_options
from ..data import build_dataset
from ..errors import UsageError
from ..evaluation.build import build_curves_work
from ..metrics.boxes import Boxes
from ..models import Model
from ..storage import RunDir
from ..studies.work import Work
from .census import CensusWork
from .cures import CureWork
from .evidence import EvidenceWork
from .rows import EVIDENCE, ROWS_VERSION
from .trial_images import TrialImageLoader
from .trials import TrialWork


@dataclass(frozen=True, kw_only=True)
class _StepOptions:
    """The settings that choose a step. Without `trials`, `census` and `cures` it is the evidence.

    Attributes:
        out: The run directory.
        dataset: The settings of the dataset.
        boxes: The `field` and `form` of the samples' bounding boxes.
        trials: For the trial step, the path of its JSON file within the run directory.
        census: For the census step, the path of its JSON file within the run directory.
        cures: True for the cure step.
    """

    out: str
    dataset: dict[str, Any]
    boxes: dict[str, Any]
    trials: str | None = None
    census: str | None = None
    cures: bool = False


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> Work:
    """Build the work of one step of `pixel-quorum findings`: evidence, trials, census or cures.

    The docstring of `pipeline.findings` defines the steps.

    Args:
        settings: The settings of an evaluation with exactly one method, plus `_StepOptions`.
        device: The device onto which the model is loaded.
        model: The model, if it has been loaded already.

    Returns:
        The work that computes the step's rows.

    Raises:
        UsageError: If the settings do not fit together, the method has no insertion order, or the
            step's JSON file is missing.
    """
    options = read_options(_StepOptions, settings)
    curves = build_curves_work(settings, device, model)
    ((method_name, order_fingerprint),) = curves.order_fingerprints.items()
    if "insertion" not in curves.methods[method_name].objectives:
        raise UsageError(
            f"method={method_name}: This method only computes a deletion order, but findings need "
            "an insertion order. Choose another method, such as moxi_fast."
        )
    arguments = {field.name: getattr(curves, field.name) for field in fields(curves)}
    arguments["source_run"] = options.out
    if options.boxes["field"]:
        arguments["judge"] = Boxes(**options.boxes)

    def add_fingerprint(**identity: Any) -> dict[str, Any]:
        """Return the constructor arguments, with a fingerprint of `identity` and of the order."""
        fingerprint = compute_fingerprint(identity | {"order": order_fingerprint})
        return arguments | {"fingerprints": {method_name: fingerprint}}

    if options.cures:
        return CureWork(**add_fingerprint(cures=ROWS_VERSION))
    evidence = EvidenceWork(**add_fingerprint(evidence=ROWS_VERSION, boxes=options.boxes))
    step_file = options.trials or options.census
    if not step_file:
        return evidence

    run = RunDir(options.out, EVIDENCE)
    step = _read_step_file(run, step_file)
    step_dataset = options.dataset | {"keys": run.location(step["images"])}
    refs = build_dataset({**settings, "dataset": step_dataset}).index()
    loader = TrialImageLoader(evidence, {(ref.shard, ref.key): ref for ref in refs}, step["others"])
    # The name of the file is a hash of its content, so it identifies the groups and their images.
    step_arguments = add_fingerprint(trials=ROWS_VERSION, boxes=options.boxes, file=step_file)
    if options.census:
        return CensusWork(**step_arguments, groups=step["groups"], image_loader=loader)
    return TrialWork(
        data=curves.data,
        model=curves.model,
        target=curves.target,
        classes=curves.classes,
        fingerprints=step_arguments["fingerprints"],
        groups={tuple(group["tried"][0][:2]): group for group in step["groups"]},
        image_loader=loader,
        constant_columns={column: curves.names[column] for column in ("model", "weights")},
    )


def _read_step_file(run: RunDir, path: str) -> dict[str, Any]:
    """Return the content of a step's JSON file, or raise UsageError if it cannot be read."""
    try:
        return json.loads(run.fs.cat_file(run.path(path)))
    except (FileNotFoundError, ValueError) as error:
        raise UsageError(
            f"out={run.out}: The file {path} is missing or damaged. Delete it if it exists, and "
            f"run {EVIDENCE.job} again."
        ) from error
