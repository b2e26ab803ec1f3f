"""Log finished results: an aggregation, a cell of a sweep, a repair, or a regression check.

Each result has a content ID. A result that W&B has already received is not logged again. Errors
are logged as warnings and never raised.
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ...core.components import compute_fingerprint
from ...core.storage import RunView, Storage
from ...core.system.credentials import redact_secrets
from ...studies.base import StudySummary
from . import metadata, records
from .guarded import GuardedTracker
from .options import TrackingOptions
from .private import select_anonymous_settings
from .records import RunRecord
from .tracker import close_without_raising, open_tracker

logger = logging.getLogger(__name__)

VERDICT_FIELDS_BY_SUFFIX = {"": "mean", "_low": "low", "_high": "high", "_verdict": "word"}
"""The logged fields of a quantity's verdict, by the suffix of their name in the tracker."""


def log_aggregation(settings: Mapping[str, Any], summaries: Sequence[StudySummary]) -> None:
    """Log each study's charts, table, images and values, and a reference to the report."""
    options = TrackingOptions.from_settings(settings)
    if options.mode == "disabled":
        return
    with _warn_on_error():
        content_id = metadata.compute_aggregation_id(settings, summaries)
        if _is_already_logged(options, content_id):
            return
        storage = Storage(options.out)
        evaluations = [
            record for record in records.read_records(storage) if record.job == "evaluate"
        ]
        tables = [name for name in storage.list_names() if name.endswith((".parquet", ".csv"))]
        if all(
            isinstance(summary.run, RunView) and summary.run.is_restricted for summary in summaries
        ):
            evaluations, tables = _drop_other_commands(summaries, evaluations, tables)
        config = metadata.merge_evaluation_settings(summaries) | {
            "aggregate": metadata.select_logged_settings(settings),
            "evaluation_runs": [record.id for record in evaluations],
        }
        directory_name = metadata.get_directory_name(options.out)
        artifact_name = metadata.sanitize_artifact_name(f"report-{directory_name}-{content_id[:8]}")
        record = _choose_aggregation_run(options.mode, evaluations, content_id, artifact_name)
        with _open_run(options, "aggregate", record, content_id, config) as tracker:
            for summary in summaries:
                tracker.log_study(summary, options.samples)
            paths = ["report", "tables", *tables]
            tracker.log_artifact(artifact_name, "report", paths, list(record.uses))


def has_logged_aggregation(settings: Mapping[str, Any], summaries: Sequence[StudySummary]) -> bool:
    """Return whether `log_aggregation` has nothing left to do for these results."""
    options = TrackingOptions.from_settings(settings)
    if options.mode == "disabled":
        return True
    logged = {
        (record.content, record.mode) for record in records.read_records(Storage(options.out))
    }
    return (metadata.compute_aggregation_id(settings, summaries), options.mode) in logged


def _drop_other_commands(
    summaries: Sequence[StudySummary], evaluations: Sequence[RunRecord], tables: Sequence[str]
) -> tuple[list[RunRecord], list[str]]:
    """Return the evaluations and the table files that belong to the summarised command."""
    evaluation_ids = {
        metadata.compute_evaluation_id(entry.settings.command_settings)
        for summary in summaries
        if isinstance(summary.run, RunView)
        for entry in summary.run.scope.entries
    }
    stems = {stem for summary in summaries for stem in (summary.name, *summary.extra_files)}
    return (
        [record for record in evaluations if record.base in evaluation_ids],
        [name for name in tables if name.rpartition(".")[0] in stems],
    )


def _choose_aggregation_run(
    mode: str, evaluations: Sequence[RunRecord], content_id: str, artifact_name: str
) -> RunRecord:
    """Return the record of the tracker's run to which an aggregation is logged.

    In online mode, this is the evaluation's run if there is exactly one online evaluation and it
    has no aggregation yet. Otherwise it is a new record.
    """
    online_runs = [record for record in evaluations if record.mode == "online"]
    if mode == "online" and len(online_runs) == 1 and not online_runs[0].content:
        return online_runs[0]
    return RunRecord(
        id=records.create_run_id(content_id, mode),
        base=content_id,
        job="aggregate",
        mode=mode,
        artifact=artifact_name,
        uses=list(dict.fromkeys(record.artifact for record in evaluations if record.artifact)),
    )


def log_sweep_cell(
    settings: Mapping[str, Any], swept_options: Mapping[str, str], scores: Mapping[str, float]
) -> None:
    """Log one cell of a sweep as its own run, in the same group as the other cells."""
    options = TrackingOptions.from_settings(settings)
    config = {"sweep": dict(swept_options)}
    content_id = compute_fingerprint([metadata.resolve_location(options.out), config, dict(scores)])
    shown = select_anonymous_settings(config)["sweep"] if options.private else swept_options
    words = [f"{x.rpartition('.')[2]}={value}" for x, value in redact_secrets(shown).items()]
    if len(shown) < len(swept_options):  # The hidden values may be all that tells cells apart.
        words.append(content_id[:8])
    options = replace(options, run_label=", ".join(words))
    _log_values(options, "cell", content_id, config, scores)


def log_verdict(
    settings: Mapping[str, Any], verdict: Mapping[str, Any], lines: Sequence[str]
) -> None:
    """Log the content of a re-evaluation's `verdict.json`, and send an alert unless it passed.

    The first of the `lines` is the alert's title, and the rest are its text.
    """
    options = TrackingOptions.from_settings(settings)
    values = {name: verdict[name] for name in ("verdict", "images", "needed")}
    for quantity in verdict["quantities"]:
        is_about_data = quantity["subject"] and not quantity.get("method")
        if options.private and is_about_data:  # The subject can be a class or a group.
            continue
        # A chart of `orders` holds rank correlations, and must not continue with other values.
        kind = "changed_orders" if quantity.get("is_only_change") else quantity["kind"]
        name = "/".join(filter(None, (kind, quantity["subject"])))
        for suffix, field in VERDICT_FIELDS_BY_SUFFIX.items():
            values[f"{name}{suffix}"] = quantity[field]
    config = {
        "baseline": verdict["baseline"],
        "checkpoint": verdict["checkpoint"],
        "reevaluate": metadata.select_logged_settings(settings),
    }
    if verdict.get("notes"):
        values["notes"] = " ".join(verdict["notes"])
    alert = None
    if verdict["verdict"] != "pass":
        level = "ERROR" if verdict["verdict"] == "regression" else "WARN"
        alert = (lines[0], "\n".join(lines[1:]), level)
    location = metadata.resolve_location(options.out)
    content_id = compute_fingerprint([location, repr(config), repr(values)])
    _log_values(options, "reevaluate", content_id, config, values, alert)


def log_repair(settings: Mapping[str, Any], fingerprint: str, values: Mapping[str, Any]) -> None:
    """Log a repair's rates before and after, and its sentences, as a run of its own."""
    options = TrackingOptions.from_settings(settings)
    content_id = compute_fingerprint([metadata.resolve_location(options.out), fingerprint])
    config = {"repair": metadata.select_logged_settings(settings)}
    if options.private:  # The longer keys name classes and groups.
        values = {name: value for name, value in values.items() if name.count("/") < 2}
    _log_values(options, "repair", content_id, config, values)


def _log_values(
    options: TrackingOptions,
    job: str,
    content_id: str,
    config: Mapping[str, Any],
    values: Mapping[str, Any],
    alert: tuple[str, str, str] | None = None,
) -> None:
    """Log final values, and an optional (title, text, level) alert, as a run of their own.

    Nothing happens if tracking is disabled or the run is already logged. Errors become warnings.
    """
    if options.mode == "disabled":
        return
    with _warn_on_error():
        if _is_already_logged(options, content_id):
            return
        run_id = records.create_run_id(content_id, options.mode)
        record = RunRecord(id=run_id, base=content_id, job=job, mode=options.mode)
        with _open_run(options, job, record, content_id, config) as tracker:
            tracker.numbers(values)
            if alert is not None:
                tracker.send_alert(*alert)


def _is_already_logged(options: TrackingOptions, content_id: str) -> bool:
    """Return whether a run in the current mode already contains this result."""
    for record in records.read_records(Storage(options.out)):
        if record.content == content_id and record.mode == options.mode:
            logger.info("tracking: The run %s already contains these results.", record.id)
            return True
    return False


@contextmanager
def _open_run(
    options: TrackingOptions,
    job: str,
    record: RunRecord,
    content_id: str,
    config: Mapping[str, Any],
) -> Iterator[GuardedTracker]:
    """Open a run for a block. If the block succeeds, record that the run contains `content_id`.

    A TensorBoard run is not recorded. If the block raises an exception, the run is closed as failed
    and the exception is raised again.
    """
    tracker = open_tracker(options, job, record.id, config)
    try:
        yield tracker
    except Exception:
        close_without_raising(tracker, failed=True)
        raise
    tracker.close()
    if options.mode != "tensorboard":
        records.write_record(Storage(options.out), replace(record, content=content_id))


@contextmanager
def _warn_on_error() -> Iterator[None]:
    """Turn any exception of a block into a warning, because tracking must not fail a command."""
    try:
        yield
    except Exception as error:
        logger.error("tracking: Logging failed, but the results are on disk: %s", error)
