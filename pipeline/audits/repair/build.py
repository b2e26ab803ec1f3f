"""Build the work of one step from the settings that `source` sends to the workers."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from ...core.components.options import read_options
from ...core.storage import RunDir
from ...models import Model
from ...studies.base import AggregationOptions
from ...studies.base.work import load_configured_model
from ..findings.base.work import StepWork
from ..findings.build import StepOptions, build_work_arguments, read_step_file
from ..findings.replay import FindingReplay
from ..findings.results import StoredFindings, load_findings
from ..findings.rows import EVIDENCE, ImageRecord
from .plan import Edit, PlannedImage
from .rows import REPAIR, ROWS_VERSION
from .work import FeatureWork, FieldWork, PredictionWork, RetestWork, TrainingImageWork


@dataclass(frozen=True, kw_only=True)
class _RepairStepOptions(StepOptions):
    """The settings of the steps `features`, `field`, `training_images`, `retest`, `predictions`.

    Attributes:
        source: The run directory of the findings. `out` is the run directory of the step's rows.
        moved_shards: The new location of the findings' images, or None if they have not moved.
        moved_files: The new locations of other files of their data set, such as `boxes`.
    """

    source: str
    moved_shards: Any = None
    moved_files: Mapping[str, Any] | None = None


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> StepWork:
    """Build the work of one step of a repair or a retest."""
    options = read_options(_RepairStepOptions, settings)
    model = model or load_configured_model(settings, device)
    arguments = build_work_arguments(settings, options, model, {"repair": ROWS_VERSION})
    if options.step == "predictions":
        return PredictionWork(**arguments)
    if options.step == "field":
        return FieldWork(**arguments)
    source = RunDir(options.source, EVIDENCE)

    @cache
    def load_stored() -> StoredFindings:
        """Read the findings when a worker first needs them."""
        return load_findings(source, AggregationOptions(plugins=options.plugins), with_images=False)

    def open_replay(finding_id: str) -> FindingReplay:
        """Return the replay of a finding for the loaded model."""
        return FindingReplay(
            source,
            load_stored(),
            finding_id,
            model,
            options.plugins,
            options.moved_shards,
            options.moved_files,
        )

    assert options.step_file is not None
    step = read_step_file(RunDir(options.out, REPAIR), options.step_file)
    if options.step == "retest":
        return RetestWork(**arguments, finding_id=step["finding"], open_replay=open_replay)
    plan = [
        PlannedImage(ImageRecord(*record), fold, is_sampled, [Edit(*edit) for edit in edits])
        for record, fold, is_sampled, edits in step["plan"]
    ]
    arguments |= {"plan": plan, "chosen": step["chosen"], "open_replay": open_replay}
    if options.step == "features":
        return FeatureWork(**arguments, n_views=step["views"])
    return TrainingImageWork(**arguments)
