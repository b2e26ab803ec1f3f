"""Log finished results: an aggregation, a cell of a sweep, a repair, or a regression check.

Each result has a content ID. A result that W&B has already received is not logged again. A cell
and a history of checks keep their run when they grow. Errors are logged and never raised.
"""

import logging
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ...core.components import compute_fingerprint
from ...core.storage import RunView, Storage
from ...core.storage.provenance import StoredSettings
from ...core.system.credentials import redact_secrets
from ...studies.base import StudySummary
from . import metadata, records
from .guarded import GuardedTracker
from .options import TrackingOptions
from .private import select_anonymous_settings
from .records import RunRecord
from .tracker import close_without_raising, open_tracker

logger = logging.getLogger(__name__)

Alert = tuple[str, str, str]
"""The title, the text and the level of an alert."""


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
        artifact_name = metadata.sanitize_name(
            "artifact", f"report-{directory_name}-{content_id[:8]}"
        )
        record = _choose_aggregation_run(options.mode, evaluations, content_id, artifact_name)
        with _open_run(
            options, replace(record, content=content_id), config, "aggregate"
        ) as tracker:
            tracker.numbers(metadata.name_checkpoints(_list_stored_settings(summaries)))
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
    settings: Mapping[str, Any],
    swept_options: Mapping[str, str],
    scores: Mapping[str, float],
    summaries: Sequence[StudySummary] = (),
    fingerprints: Collection[str] = (),
) -> None:
    """Log one cell of a sweep as its own run. `fingerprints` are its rows among the `summaries`."""
    options = TrackingOptions.from_settings(settings)
    if options.mode == "disabled":
        return
    config, location = {"sweep": dict(swept_options)}, metadata.resolve_location(options.out)
    checkpoint = metadata.name_checkpoints(_list_stored_settings(summaries, fingerprints))
    record = RunRecord(
        job="cell",
        base=compute_fingerprint([location, config]),
        content=compute_fingerprint([location, config, dict(scores)]),
        fingerprints=sorted(fingerprints),
    )
    shown = select_anonymous_settings(config)["sweep"] if options.private else swept_options
    words = [f"{x.rpartition('.')[2]}={value}" for x, value in redact_secrets(shown).items()]
    if len(shown) < len(swept_options):  # The hidden values may be all that tells cells apart.
        has_other_model = any(x.startswith("model") for x in swept_options.keys() - shown.keys())
        words.append((has_other_model and checkpoint.get("weights")) or record.base[:8])
    options = replace(options, run_label=", ".join(words))
    _log_values(options, record, config, checkpoint | dict(scores))


def log_checks(
    settings: Mapping[str, Any],
    config: Mapping[str, Any],
    steps: Sequence[Mapping[str, Any]],
    alert: Alert | None,
) -> None:
    """Log the values of all regression checks of a history as the steps of one run."""
    options = TrackingOptions.from_settings(settings)
    base = compute_fingerprint([metadata.resolve_location(options.out), "reevaluate"])
    record = RunRecord(job="reevaluate", base=base, content=compute_fingerprint(repr(steps)))
    config = {**config, "reevaluate": metadata.select_logged_settings(settings)}
    _log_values(options, record, config, steps, alert)


def log_repair(settings: Mapping[str, Any], fingerprint: str, values: Mapping[str, Any]) -> None:
    """Log a repair's rates before and after, and its sentences, as a run of its own."""
    options = TrackingOptions.from_settings(settings)
    content_id = compute_fingerprint([metadata.resolve_location(options.out), fingerprint])
    config = {"repair": metadata.select_logged_settings(settings)}
    if options.private:  # The longer keys name classes and groups.
        values = {name: value for name, value in values.items() if name.count("/") < 2}
    record = RunRecord(job="repair", base=content_id, content=content_id)
    _log_values(options, record, config, values)


def _list_stored_settings(
    summaries: Sequence[StudySummary], fingerprints: Collection[str] | None = None
) -> list[StoredSettings]:
    return [x for summary in summaries for x in summary.run.read_stored_settings(fingerprints)]


def _log_values(
    options: TrackingOptions,
    record: RunRecord,
    config: Mapping[str, Any],
    values: Mapping[str, Any] | Sequence[Mapping[str, Any]],
    alert: Alert | None = None,
) -> None:
    """Log final values or their steps to the run of a record, whose ID and mode are chosen here.

    Nothing happens if tracking is disabled or the content is already logged.
    """
    if options.mode == "disabled":
        return
    with _warn_on_error():
        if _is_already_logged(options, record.content):
            return
        record = replace(record, id=_claim_run(options, record), mode=options.mode)
        with _open_run(options, record, config) as tracker:
            if isinstance(values, Mapping):
                tracker.numbers(values)
            else:
                tracker.log_history(values)
            if alert is not None:
                tracker.send_alert(*alert)


def _claim_run(options: TrackingOptions, record: RunRecord) -> str:
    """Return the ID of the earlier run that a result extends, or else a new ID.

    The folder of an earlier offline run is removed, because the new one repeats all steps.
    """
    storage = Storage(options.out)
    for earlier in records.read_records(storage):
        is_alike = (earlier.base, earlier.mode) == (record.base, options.mode)
        if is_alike and set(earlier.fingerprints) <= set(record.fingerprints):
            for name in storage.list_names("wandb") if options.mode == "offline" else ():
                if name.startswith("offline-run-") and name.endswith(earlier.id):
                    storage.fs.rm(storage.path("wandb", name), recursive=True)
            return earlier.id
    return records.create_run_id(
        record.content if record.fingerprints else record.base, options.mode
    )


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
    record: RunRecord,
    config: Mapping[str, Any],
    job: str = "",
) -> Iterator[GuardedTracker]:
    """Open a run for a block. If the block succeeds, store its record. `job` replaces its type.

    A TensorBoard run is not recorded. If the block raises an exception, the run is closed as failed
    and the exception is raised again.
    """
    tracker = open_tracker(options, job or record.job, record.id, config)
    try:
        yield tracker
    except Exception:
        close_without_raising(tracker, failed=True)
        raise
    tracker.close()
    if options.mode != "tensorboard":
        records.write_record(Storage(options.out), replace(record, id=tracker.run_id))


@contextmanager
def _warn_on_error() -> Iterator[None]:
    """Turn any exception of a block into a warning, because tracking must not fail a command."""
    try:
        yield
    except Exception as error:
        logger.error("tracking: Logging failed, but the results are on disk: %s", error)
