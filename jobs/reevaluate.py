"""Test whether a new checkpoint is worse than a baseline, on the baseline's images.

    pixel-quorum evaluate dataset=... model.label=v1 out=runs/v1
    pixel-quorum reevaluate promote=true baseline=main out=runs/v1
    pixel-quorum reevaluate baseline=main out=runs/nightly model.weights=new.pth model.label=v2

The last command is meant to run every night. It computes the missing rows in `out` with the
baseline's settings, and compares them with the baseline image by image. The verdict is pass (exit
status 0), regression (exit status 3) or inconclusive (exit status 0, or 4 with strict=true).
The accuracy is tested overall, for each class or label and for each failure group, and so are the
verdict's other metrics. The findings of a baseline are tested again, and a shortcut that returns or
grows is a regression. The baseline may also be the directory of an audit. If that audit has judged
a table of predictions, model.weights names the new table. See docs/regression-checks.md.
"""

import dataclasses
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field, is_dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING
from pixel_quorum.core.components import limits
from pixel_quorum.core.components.limits import above, at_least, between, inside, one_of, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import (
    LABEL_CHECK_MODE,
    WRITABLE_DIRECTORY,
    ClusterConfig,
    LockConfig,
    TrackingConfig,
)

from .evaluate import EvaluateConfig, complete_study

if TYPE_CHECKING:
    from pixel_quorum.audits.repair.retests import Checkpoint, Reference
    from pixel_quorum.reevaluation.baselines import Baseline
    from pixel_quorum.reevaluation.nightly import NightlyOptions
    from pixel_quorum.reevaluation.result import NightlyResult

EXIT_STATUS_BY_VERDICT = {"pass": 0, "regression": 3, "inconclusive": 0}
STRICT_INCONCLUSIVE_EXIT_STATUS = 4
EXECUTION_SETTINGS = ("out", "cluster", "lock", "tracking", "retry", "max_failed")
"""The settings of the evaluation that come from this command instead of from the baseline."""
IMAGE_LIST_FILE = "pinned.txt"
AUTO, AUTO_FLIPS = "auto", 0.05
FRACTION_OR_AUTO = limits.Limit(
    f"{AUTO}, or a number between 0 and 1",
    lambda value: value == AUTO or (isinstance(value, float) and 0 < value < 1),
)


@dataclass
class ToleranceConfig:
    """The tolerated mean deterioration of each quantity. `conf/reevaluate.yaml` explains them."""

    auc: float | None = setting(0.02, above(0))
    orders: float | None = setting(0.2, above(0))
    flips: float | str | None = setting(AUTO, FRACTION_OR_AUTO)
    moved: float | None = setting(0.05, above(0))
    shortcuts: float | None = setting(0.03, above(0))
    accuracy: float | None = setting(0.02, inside(0, 1))
    group_accuracy: float | None = setting(0.1, inside(0, 1))


@dataclass
class BoxesConfig:
    """Where to find the bounding boxes of a sample's object.

    Attributes:
        field: The field of the sample's JSON that holds the boxes, or None to ignore boxes.
        form: "xyxy" for (left, top, right, bottom), or "xywh" for (left, top, width, height).
    """

    field: str | None = "boxes"
    form: str = setting("xyxy", one_of("xyxy", "xywh"))


@dataclass
class ReevaluateConfig:
    """The settings of `pixel-quorum reevaluate`. `conf/reevaluate.yaml` explains each field."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    baseline: str = MISSING
    baselines: str = setting("baselines", WRITABLE_DIRECTORY)
    promote: bool = False
    where: dict[str, Any] = field(default_factory=dict)
    model: dict[str, Any] = field(default_factory=dict)
    threshold: float | None = setting(None, inside(0, 1))
    shards: Any = None
    tolerance: ToleranceConfig = field(default_factory=ToleranceConfig)
    boxes: BoxesConfig = field(default_factory=BoxesConfig)
    strict: bool = False
    confidence: float = setting(0.95, inside(0, 1))
    power: float = setting(0.8, inside(0, 1))
    resamples: int = setting(2000, at_least(1))
    seed: int = setting(0, at_least(0))
    top: float = setting(0.1, between(0, 1))
    gallery: int = setting(12, at_least(0))
    history: str = MISSING
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    retry: str = setting("none", one_of("none", "failed"))
    max_failed: float = setting(0.05, between(0, 1))
    cluster: ClusterConfig = field(default_factory=ClusterConfig)
    lock: LockConfig = field(default_factory=LockConfig)
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)


@entry_point("reevaluate", ReevaluateConfig)
def main(settings: dict[str, Any]) -> None:
    """Promote a run to a baseline, or evaluate a checkpoint and compare it with a baseline.

    The exit status is 3 for a regression, and 4 for an inconclusive result with `strict`.
    """
    config = read_options(ReevaluateConfig, settings)
    if config.promote:
        promote_baseline(settings)
        return
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.reevaluation.baselines import load_baseline
    from pixel_quorum.reevaluation.nightly import withdraw_previous_verdict
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.run.errors import translate_write_errors

    with ExitStack() as stack:
        with translate_write_errors(config.out):
            stack.enter_context(withdraw_previous_verdict(_build_nightly_options(config)))
        tracking.check_tracker_available(settings)
        baseline = load_baseline(
            config.baselines, config.baseline, CURVES, config.where, config.plugins
        )
        compare = _compare_curves if baseline.fingerprints else _compare_findings
        result, is_new = compare(settings, baseline)
    if is_new:
        lines = [*result.format_summary(), *result.changes]
        tracking.log_verdict(settings, result.to_dict(), lines)
    print(result.to_text())
    print(f"report: {config.out.rstrip('/')}/report/reevaluation.html")
    if config.strict and result.verdict == "inconclusive":
        sys.exit(STRICT_INCONCLUSIVE_EXIT_STATUS)
    sys.exit(EXIT_STATUS_BY_VERDICT[result.verdict])


def _compare_curves(settings: dict[str, Any], baseline: "Baseline") -> "tuple[NightlyResult, bool]":
    """Evaluate the checkpoint as the baseline was, repeat any findings, and compare the two."""
    from pixel_quorum.audits.repair.retests import Reference
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.curves.report.image_figure import build_panels
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.curves.stored_orders import resolve_stored_orders
    from pixel_quorum.reevaluation.checkpoint_model import match_baseline
    from pixel_quorum.reevaluation.nightly import NightInputs, compare_with_baseline
    from pixel_quorum.reevaluation.predictions import Predictions

    config = read_options(ReevaluateConfig, settings)
    evaluation = build_evaluation_settings(settings, baseline)
    before = Predictions.read(RunDir(baseline.run, CURVES), baseline.fingerprints.values())
    evaluation["model"], notes = match_baseline(
        evaluation, before, config.model, config.label_check
    )
    tests_shortcuts = config.tolerance.shortcuts is not None
    try:
        reference = Reference.load(baseline.run, baseline.weights, config.plugins)
    except UsageError:
        if tests_shortcuts:
            raise
        reference = None
        notes.append("The baseline's findings cannot be read, so failure groups may be missing.")
    outcome = complete_study("evaluate", resolve_stored_orders(evaluation))
    retest = None
    if tests_shortcuts and reference and reference.list_findings():
        retest = _retest(settings, reference, evaluation["model"], with_predictions=False)
    dataset = evaluation["dataset"]
    night = NightInputs(
        before=before, dataset=dataset, reference=reference, retest=retest, notes=notes
    )
    return compare_with_baseline(
        _build_nightly_options(config),
        baseline,
        dict(outcome.fingerprints),
        CURVES,
        build_panels,
        outcome.scope,
        night,
    )


def _compare_findings(
    settings: dict[str, Any], baseline: "Baseline"
) -> "tuple[NightlyResult, bool]":
    """Compare the shortcuts and the predictions with those of a baseline that has no curves."""
    from pixel_quorum.audits.repair.retests import Reference
    from pixel_quorum.audits.verdict.prediction_import import import_predictions
    from pixel_quorum.data.moving import relocate_dataset
    from pixel_quorum.models.prediction_table import is_prediction_table
    from pixel_quorum.reevaluation.checkpoint_model import match_baseline, override_model
    from pixel_quorum.reevaluation.nightly import (
        NightInputs,
        compare_with_findings_baseline,
    )
    from pixel_quorum.reevaluation.predictions import Predictions

    config = read_options(ReevaluateConfig, settings)
    reference = Reference.load(baseline.run, baseline.weights, config.plugins)
    if reference is None:
        raise UsageError(
            f"baseline={baseline.name}: {baseline.run} no longer has the findings of "
            f"{baseline.model}. Restore that directory, or promote another run."
        )
    before = Predictions.from_reference(reference)
    stored_settings = reference.sources[-1].settings
    dataset = relocate_dataset(stored_settings["dataset"], config.shards)
    model = override_model(reference.checkpoint.settings, config.model)
    table_notes = []
    if is_prediction_table(model):
        model, _, table_notes = import_predictions({**settings, "dataset": dataset, "model": model})
    model, notes = match_baseline(
        {**stored_settings, "dataset": dataset, "model": model},
        before,
        config.model,
        config.label_check,
    )
    if table_notes:  # An image without a prediction is reported as not compared.
        settings = {**settings, "max_failed": 1.0}
    retest = _retest(settings, reference, model, with_predictions=True)
    night = NightInputs(
        before=before,
        dataset=dataset,
        reference=reference,
        retest=retest,
        notes=[*table_notes, *notes],
    )
    return compare_with_findings_baseline(_build_nightly_options(config), baseline, night)


def _retest(
    settings: dict[str, Any],
    reference: "Reference",
    model_settings: Mapping[str, Any],
    *,
    with_predictions: bool,
) -> "Checkpoint | None":
    """Let the workers repeat the tests of the baseline's findings on the checkpoint."""
    from pixel_quorum.audits.repair.retests import retest_checkpoint
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.stopping import listen_for_stop

    with (
        listen_for_stop(settings) as stop,
        RunSession("repair", stop, record=lambda *_: None, record_scope=False) as session,
    ):
        return retest_checkpoint(
            reference, session, settings, model_settings, with_predictions=with_predictions
        )


def promote_baseline(settings: dict[str, Any]) -> None:
    """Make the name `baseline` point to the rows in `out`, and print the new pointer.

    `where` selects the rows, which must have a single configuration. Without it, the checkpoint
    that was re-evaluated last in `out` is promoted, or else the whole run.
    """
    from pixel_quorum.core.storage import open_rows
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.reevaluation import baselines, nightly

    config = read_options(ReevaluateConfig, settings)
    run = open_rows(config.out, CURVES)
    if not (config.where and run.list_parts()):
        nightly.check_latest_night_was_tested(config.out)
    baseline = None
    if not run.list_parts():
        baseline = baselines.build_findings_baseline(config.out, config.baseline, config.plugins)
    if baseline is None:
        where = config.where or nightly.select_latest_checkpoint(run)
        baseline = baselines.build_baseline(run, where, config.baseline)
        # Fail now, not at the first re-evaluation, if the baseline cannot be reproduced.
        baselines.load_baseline_settings(baseline, CURVES, config.plugins)
    is_plain_path = run.is_local and "://" not in run.out
    run_location = str(Path(run.out).resolve()) if is_plain_path else run.out
    path = baselines.write_pointer(config.baselines, baseline, run_location)
    print(
        f"{path}: The baseline {baseline.name} is now {baseline.model} ({baseline.weights}) in "
        f"{run_location}, with {baseline.images} images."
    )


def build_evaluation_settings(settings: dict[str, Any], baseline: "Baseline") -> dict[str, Any]:
    """Derive the settings that evaluate the new checkpoint in the same way as the baseline.

    This also writes the list of the baseline's images to `<out>/pinned.txt`.
    """
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data.moving import relocate_dataset
    from pixel_quorum.reevaluation import baselines
    from pixel_quorum.reevaluation.checkpoint_model import override_model

    config = read_options(ReevaluateConfig, settings)
    # The defaults fill in the settings that the baseline's release did not have yet.
    evaluation = {entry.name: _get_default(entry) for entry in dataclasses.fields(EvaluateConfig)}
    evaluation |= baselines.load_baseline_settings(baseline, CURVES, config.plugins)
    evaluation |= {name: settings[name] for name in EXECUTION_SETTINGS}
    evaluation["label_check"] = "skip"  # `match_baseline` runs the check.
    evaluation["model"] = override_model(evaluation["model"], config.model)

    run = Storage(config.out)
    run.write(run.path(IMAGE_LIST_FILE), baselines.format_image_list(baseline, CURVES).encode())
    dataset = relocate_dataset(evaluation["dataset"], config.shards)
    dataset |= {"keys": f"{config.out.rstrip('/')}/{IMAGE_LIST_FILE}", "limit": None, "seed": None}
    evaluation["dataset"] = dataset
    limits.check_limits(evaluation, schema=EvaluateConfig)
    return evaluation


def _get_default(schema_field: Any) -> Any:
    """Return the default of a dataclass field, with a nested dataclass as a dictionary."""
    has_plain_default = schema_field.default is not dataclasses.MISSING
    value = schema_field.default if has_plain_default else schema_field.default_factory()
    return asdict(value) if is_dataclass(value) and not isinstance(value, type) else value


def _build_nightly_options(config: ReevaluateConfig) -> "NightlyOptions":
    """Select the settings that the comparison with the baseline needs."""
    from pixel_quorum.reevaluation.nightly import NightlyOptions
    from pixel_quorum.reevaluation.verdicts import DecisionRule

    rule = DecisionRule(
        confidence=config.confidence,
        resamples=config.resamples,
        seed=config.seed,
        power=config.power,
    )
    has_auto_flips = config.tolerance.flips == AUTO
    return NightlyOptions(
        out=config.out,
        history=config.history,
        tolerance=asdict(config.tolerance) | ({"flips": AUTO_FLIPS} if has_auto_flips else {}),
        counts_labelled_flips=not has_auto_flips,
        rule=rule,
        strict=config.strict,
        top=config.top,
        box_field=config.boxes.field,
        box_form=config.boxes.form,
        gallery=config.gallery,
        plugins=config.plugins,
        threshold=config.threshold,
    )


if __name__ == "__main__":
    main()
