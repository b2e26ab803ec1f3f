"""The sequence of `pixel-quorum reevaluate`, for a baseline of either job."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, replace
from datetime import datetime
from functools import partial
from typing import Any

import pyarrow as pa

from ..analysis.report import Section
from ..analysis.report.document import Document, Output, Text
from ..analysis.report.templates import render_document
from ..analysis.statistics.units import iter_image_names
from ..core.components import limits
from ..core.components.run_settings import EXECUTION_SETTINGS
from ..core.components.user_code.functions import admit_stored_functions, iter_function_settings
from ..core.storage import RunDir, Storage
from ..core.storage.row_kind import WEIGHTS_DIGITS
from ..core.system.credentials import redact_secrets
from ..core.system.fact_lines import print_facts, withhold_facts
from ..core.system.hidden_settings import restore_settings
from ..curves.rows import CURVES
from ..curves.run import resolve_orders
from ..data.listings import SELECTION_SETTINGS
from ..errors import UsageError
from ..models.saved_program import PROGRAM_PLUGIN
from ..runtime import tracking
from ..runtime.completion import print_failed_rows, print_summary
from ..runtime.config import record_command
from ..runtime.config.job_schemas import CurvesConfig, ReevaluateConfig
from ..runtime.run.errors import translate_write_errors
from ..runtime.run.session import RunSession
from ..runtime.run.stopping import listen_for_stop
from .age import CheckTimes
from .baseline_code import check_baseline_code
from .baseline_settings import list_baseline_evaluations
from .baselines import (
    Baseline,
    format_image_list,
    load_baseline,
)
from .checkpoint_model import match_baseline, override_model
from .comparison import (
    Check,
    CheckInputs,
    build_rule,
    compare_with_baseline,
    compare_with_findings_baseline,
    find_certain_regression,
)
from .corrected_baselines import (
    check_baseline_cells,
    check_baseline_heatmaps,
    check_baseline_logits,
    check_baseline_ranking,
    check_findings_preprocessing,
)
from .first_pass.rows import FIRST_PASS
from .history import (
    HistoryRecord,
    add_to_history,
    build_history_record,
    find_latest_record,
    read_history,
)
from .locations import advise_moved_images, enter_baseline_directory, get_moved_files
from .optional_findings import load_findings
from .predictions import Predictions
from .promotion import check_baseline_labels, check_run_is_finished
from .report import build_verdict_section, write_page
from .result import RegressionCheckResult, save_untested_verdict
from .tolerances import check_metric_tolerances, resolve_tolerances
from .tracked_values import log_history
from .verdicts import PASS

IMAGE_LIST_FILE = "pinned.txt"


def check_checkpoint(config: ReevaluateConfig) -> RegressionCheckResult:
    """Compute a checkpoint's missing rows, compare them with the baseline, and print the result."""
    with ExitStack() as stack:
        facts = stack.enter_context(withhold_facts())  # They repeat those of the baseline.
        with translate_write_errors(config.out):
            stack.enter_context(_withdraw_previous_verdict(config))
        tracking.check_tracker_available(asdict(config))
        baseline = load_baseline(
            config.baselines, config.baseline, CURVES, config.where, config.plugins
        )
        located, baseline = stack.enter_context(enter_baseline_directory(config, baseline))
        stack.enter_context(advise_moved_images())
        baseline = replace(baseline, moved=get_moved_files(located))
        if not baseline.promoted:
            check_run_is_finished(baseline)
        compare = _compare_curves if baseline.fingerprints else _compare_findings
        check = compare(located, baseline)
        check.document["facts"] = Text("\n".join(facts), Output.PAGE)
        earlier = read_history(located.history)
        times = CheckTimes.find(earlier, check.result.checkpoint.weights)
        check = _add_age(located, check, times)
        history, is_new = _save_check(located, check, times.now)
    if is_new:
        log_history(asdict(config), history)
    print(check.result.to_text(find_latest_record(earlier)))
    print(f"report: {config.out.rstrip('/')}/report/reevaluation.html")
    return check.result


def _add_age(config: ReevaluateConfig, check: Check, times: CheckTimes) -> Check:
    """Complete a check. Once its checkpoint is too old, it is a new entry of the history."""
    result, inputs = replace(check.result, times=times), check.inputs
    if config.max_age_days is not None:
        age = times.decide_age(config.model.get("weights"), config.max_age_days)
        result = replace(result, verdicts=[*result.verdicts, age])
        if age.word != PASS:
            inputs = inputs | {"is_too_old": True}
    return check._replace(result=result, inputs=inputs)


def _save_check(
    config: ReevaluateConfig, check: Check, now: datetime
) -> tuple[list[HistoryRecord], bool]:
    """Write the verdict and the report, and add the check to the history, as `add_to_history`."""
    result = check.result
    # The two constants are part of every stored address, so a repeated check still finds its own.
    rule = vars(build_rule(config)) | {"resamples": 2000, "seed": 0}
    inputs = check.inputs | {"tolerance": resolve_tolerances(config.tolerance)[0], "rule": rule}
    record = build_history_record(inputs, result.to_dict(), now.isoformat(timespec="seconds"))
    history, is_new = add_to_history(config.history, record)
    result.save(Storage(config.out))
    _write_report(config, check, history)
    return history, is_new


def _write_report(config: ReevaluateConfig, check: Check, history: list[HistoryRecord]) -> None:
    section = build_verdict_section(check.result, history, check.document)
    title = f"Regression check against {check.result.baseline.name}"
    write_page(config.out, section, title, config.confidence)


@contextmanager
def _withdraw_previous_verdict(config: ReevaluateConfig) -> Iterator[None]:
    """Keep the previous check's verdict from standing for a check that fails or is killed."""
    run = Storage(config.out)

    def withdraw(reason: str) -> None:
        """Replace the verdict and the report, if there are any."""
        if not run.fs.exists(run.path("verdict.json")):
            return
        save_untested_verdict(run, reason)
        html = render_document(
            Document(error=Text(reason, Output.PAGE, style="error")), "Not tested"
        )
        section = Section(html=html, models=[], datasets=[])
        write_page(config.out, section, "Regression check", config.confidence)

    withdraw("The latest check has not finished.")
    try:
        yield
    except Exception as error:
        with suppress(OSError):  # The first error is the one to report.
            withdraw(redact_secrets(str(error) or repr(error)))
        raise


def _compare_curves(config: ReevaluateConfig, baseline: Baseline) -> Check:
    """Evaluate the checkpoint as the baseline was, repeat any findings, and compare the two."""
    evaluations = list_checkpoint_evaluations(config, baseline)
    evaluation = evaluations[0]
    _admit_baseline_functions(evaluations, baseline)
    check_baseline_heatmaps(baseline, config.plugins)
    check_baseline_ranking(baseline, config.plugins)
    check_metric_tolerances(config.tolerance.metrics, baseline.metrics)
    check_baseline_labels(baseline, baseline.open_rows(CURVES), config.label_check)
    before = Predictions.read(baseline.open_rows(CURVES), baseline.fingerprints.values())
    notes: list[str] = []
    tests_shortcuts = config.tolerance.shortcuts is not None
    try:
        findings = load_findings(baseline.run, baseline.weights, config.plugins)
    except UsageError:
        if tests_shortcuts:
            raise
        findings = None
        notes.append("The baseline's findings cannot be read, so error slices may be missing.")
    if tests_shortcuts and findings:
        check_findings_preprocessing(baseline, before.stored, findings)
    # The tests of findings read their own settings of the data set, whose labels cannot be mapped.
    matched, model_notes = match_baseline(
        evaluation,
        before,
        config.model,
        config.label_check,
        may_map_labels=findings is None,
        check_model=partial(check_baseline_logits, baseline, evaluation),
    )
    notes = [*model_notes, *check_baseline_code(baseline, evaluation), *notes]
    evaluations = [dict[str, Any](resolve_orders(entry | matched)) for entry in evaluations]
    evaluation = evaluations[0]
    check_inputs = CheckInputs(
        before=before, dataset=evaluation["dataset"], findings=findings, notes=notes
    )
    with (
        listen_for_stop(evaluation) as stop,
        RunSession("curves", stop, record=record_command) as session,
    ):
        if config.stop_early and _needs_first_pass(session, evaluation, before):
            rows = _classify_images(session, evaluation)
            if check := find_certain_regression(config, baseline, rows, check_inputs):
                return check
        outcome = session.complete_all(evaluations)
    print_summary(outcome)
    if outcome.failure is not None:
        raise outcome.failure
    print_failed_rows(outcome)
    check_baseline_cells(baseline, outcome.scope.open(evaluation["out"], CURVES))
    if tests_shortcuts and findings and findings.reference.list_findings():
        execution = _select_execution_settings(config)
        findings = findings.repeat_tests(
            execution, evaluation["model"], baseline.moved, with_predictions=False
        )
        check_inputs = replace(check_inputs, findings=findings)
    return compare_with_baseline(config, baseline, outcome.scope, check_inputs)


def _needs_first_pass(session: RunSession, evaluation: dict[str, Any], before: Predictions) -> bool:
    """Check whether a classifier's weights lack the rows of an image, so that work can be saved."""
    if not before.are_classes:
        return False
    run = RunDir(evaluation["out"], CURVES)
    if not run.list_parts():
        return True
    weights = session.load_model(evaluation).weights_hash[:WEIGHTS_DIGITS]
    stored = run.read(["shard", "key"], weights=weights)
    return not set(iter_image_names(before.rows)) <= set(iter_image_names(stored))


def _classify_images(session: RunSession, evaluation: dict[str, Any]) -> pa.Table:
    """Return the predictions that the main job would store, which are in fp32 in any precision."""
    settings = evaluation | {"engine": {**evaluation["engine"], "precision": "fp32"}}
    step = session.complete_step(settings, stage="Predictions", helper_study=FIRST_PASS.study)
    return step.scope.open(evaluation["out"], FIRST_PASS).read(status="ok")


def _admit_baseline_functions(evaluations: list[dict[str, Any]], baseline: Baseline) -> None:
    """Let the evaluation run the baseline's copies of the user's functions, if they are trusted."""
    names = dict.fromkeys(node["name"] for _, node in iter_function_settings(evaluations))
    if names and PROGRAM_PLUGIN not in evaluations[0]["plugins"]:
        plugins = ",".join([*evaluations[0]["plugins"], PROGRAM_PLUGIN])
        raise UsageError(
            f"baseline={baseline.name}: The check has to run the code of {', '.join(names)} that "
            f"{baseline.run} stores. If you trust it, allow it with plugins=[{plugins}]."
        )
    admit_stored_functions(evaluations, baseline.open_rows(CURVES))


def _compare_findings(config: ReevaluateConfig, baseline: Baseline) -> Check:
    """Compare the shortcuts and the predictions with those of a baseline that has no curves."""
    findings = load_findings(baseline.run, baseline.weights, config.plugins)
    if findings is None:
        raise UsageError(
            f"baseline={baseline.name}: {baseline.run} no longer has the findings of "
            f"{baseline.model}. Restore that directory, or promote another run."
        )
    before = findings.read_baseline_predictions()
    if config.tolerance.shortcuts is not None:
        check_findings_preprocessing(baseline, before.stored, findings)
    stored_settings = findings.reference.sources[-1].settings
    dataset = baseline.moved.update_dataset(stored_settings["dataset"])
    model = override_model(findings.reference.checkpoint.settings, config.model)
    table_notes = []
    if table := findings.import_table(config, dataset, model):
        print_facts(table.reading)
        model, table_notes = table.model, table.warnings
        if table.images is not None:  # Leaving rows out must not give a regression the status 0.
            config = replace(config, strict=True)
    matched, notes = match_baseline(
        {**stored_settings, "dataset": dataset, "model": model},
        before,
        config.model,
        config.label_check,
    )
    if table_notes:  # An image without a prediction is reported as not compared.
        config = replace(config, max_failed=1.0)
    execution = _select_execution_settings(config)
    check_inputs = CheckInputs(
        before=before,
        dataset=dataset,
        findings=findings.repeat_tests(
            execution, matched["model"], baseline.moved, with_predictions=True
        ),
        notes=[*table_notes, *notes],
    )
    return compare_with_findings_baseline(config, baseline, check_inputs)


def _select_execution_settings(config: ReevaluateConfig) -> dict[str, Any]:
    """Return the settings that say where and how the rows of a check are computed."""
    return {name: value for name, value in asdict(config).items() if name in EXECUTION_SETTINGS}


def list_checkpoint_evaluations(
    config: ReevaluateConfig, baseline: Baseline
) -> list[dict[str, Any]]:
    """Derive the settings that evaluate the new checkpoint in the same way as the baseline.

    This also writes the list of the baseline's images to `<out>/pinned.txt`.
    """
    stored = list_baseline_evaluations(baseline, baseline.open_rows(CURVES), config.plugins)
    run = Storage(config.out)
    run.write(run.path(IMAGE_LIST_FILE), format_image_list(baseline, CURVES).encode())
    dataset = dict(stored[0]["dataset"])
    dataset |= dict.fromkeys(dataset.keys() & set(SELECTION_SETTINGS))
    dataset["keys"] = f"{config.out.rstrip('/')}/{IMAGE_LIST_FILE}"
    # The defaults fill in the settings that the baseline's release did not have yet.
    defaults = asdict(CurvesConfig())
    changes = _select_execution_settings(config) | {
        "label_check": "skip",  # `match_baseline` runs the check.
        "until": defaults["until"],
        "model": override_model(stored[0]["model"], config.model),
        "dataset": dataset,
    }
    evaluations = [restore_settings(defaults | evaluation | changes) for evaluation in stored]
    for evaluation in evaluations:
        limits.check_limits(evaluation, schema=CurvesConfig)
    return evaluations
