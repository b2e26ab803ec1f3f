"""Make the rows of a finished run a baseline."""

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from ..analysis.statistics.label_fit import check_stored_labels
from ..core.storage import RunDir, Storage, open_rows
from ..core.storage.gaps import lacks_rows
from ..core.storage.parts import find_distinct_rows
from ..core.storage.scope import was_joined_last
from ..core.storage.selections import SelectionHistory, list_pooled_splits
from ..core.system.counts import join_words
from ..curves.rows import CURVES
from ..errors import UsageError
from ..runtime.config.job_schemas import ReevaluateConfig
from ..runtime.run.errors import translate_write_errors
from ..runtime.run.progress import PROGRESS_FILE
from ..runtime.run.reuse.lock import LOCK_DIRECTORY, Lock
from .baseline_settings import list_baseline_evaluations
from .baselines import (
    Baseline,
    build_baseline,
    build_findings_baseline,
    freeze_baseline,
    read_pointer,
    write_pointer,
)
from .history import HistoryRecord, find_latest_record, read_history
from .optional_findings import has_finished_search
from .verdicts import MIN_IMAGES, WORST_FIRST


def promote_baseline(config: ReevaluateConfig) -> None:
    """Make the name `baseline` point to a copy of the rows in `out`, and print the new pointer.

    `where` selects the rows, which must have a single configuration. Without it, the checkpoint
    that was re-evaluated last in `out` is promoted, or else the whole run. A checkpoint that was
    checked there needs a verdict that `accept` allows.
    """
    with _lock_run(Storage(config.out), config.lock.wait_s):
        _promote(config)


def _lock_run(run: Storage, wait_s: float) -> ExitStack:
    """Wait for a command that still computes, and keep others out if the run can be written."""
    stack = ExitStack()
    if run.list_names(LOCK_DIRECTORY):
        try:
            stack.enter_context(Lock(run, wait_s=wait_s, log=partial(print, flush=True)))
        except UsageError as error:
            if not isinstance(error.__context__, OSError):  # The lock is written after the wait.
                raise
    return stack


def _promote(config: ReevaluateConfig) -> None:
    run = _open_one_selection(config)
    latest = run.read_optional_json("verdict.json", dict)
    if not (config.where and run.list_parts()):
        _require_complete_check(config, latest)
    baseline = None
    if not run.list_parts():
        baseline = build_findings_baseline(config.out, config.baseline, config.plugins)
    if baseline is not None:
        _require_accepted_verdict(config, baseline, latest)
        check_run_is_finished(baseline)
    else:
        where = config.where or select_latest_checkpoint(run)
        baseline = build_baseline(run, where, config.baseline)
        _require_accepted_verdict(config, baseline, latest)
        check_run_is_finished(baseline)
        # Fail now, not at the first re-evaluation, if the baseline cannot be reproduced.
        evaluations = list_baseline_evaluations(baseline, run, config.plugins)
        check_baseline_labels(baseline, run, config.label_check)
        if not config.where:
            _require_same_baseline(config, baseline, run, latest)
        with translate_write_errors(config.baselines):
            baseline = freeze_baseline(config.baselines, baseline, run, evaluations)
    is_plain_path = run.is_local and "://" not in run.out
    run_location = str(Path(run.out).resolve()) if is_plain_path else run.out
    path = write_pointer(config.baselines, baseline, run_location)
    print(
        f"{path}: The baseline {baseline.name} is now {baseline.model} ({baseline.weights}) in "
        f"{run_location}, with {baseline.images} images."
    )
    if baseline.images < MIN_IMAGES:
        print(
            f"warning: With fewer than {MIN_IMAGES} images, even a broken checkpoint is only "
            "inconclusive. Run the baseline's command on more images, and promote it again."
        )


def _open_one_selection(config: ReevaluateConfig) -> RunDir:
    """Open the current rows, or the last command's if earlier commands have chosen other images."""
    run = open_rows(config.out, CURVES)
    if run.scope.entries and not was_joined_last(run):
        last = {x for entry in run.scope.entries for x in entry.settings.fingerprints.values()}
        used = SelectionHistory(run).find_selections(last)
        if len(used.coverages) > 1 and not (used.is_one_command or config.where):
            return run.scope.open(config.out, CURVES)
    if splits := list_pooled_splits(run):
        raise UsageError(
            f"out={config.out}: The rows are from the splits {join_words(splits)}. Repeat the "
            "command that is to be the baseline, and then promote this directory without where=."
        )
    return run


def check_run_is_finished(baseline: Baseline) -> None:
    """Refuse a baseline that lacks requested rows, since a check would pass on only the rest."""
    run = RunDir(baseline.run, CURVES)
    if baseline.fingerprints:
        is_unfinished = lacks_rows(run, set(baseline.fingerprints.values()))
    else:  # A finished search has all predictions, even if an audit's evidence was interrupted.
        state = run.read_optional_json(PROGRESS_FILE, dict).get("state", "finished")
        is_unfinished = state != "finished" and not has_finished_search(baseline.run)
    if is_unfinished:
        raise UsageError(
            f"baseline={baseline.name}: The run {baseline.run} is unfinished, so the baseline "
            "would lack rows. Repeat its command, if necessary with a lower dataset.limit."
        )


def check_baseline_labels(baseline: Baseline, run: RunDir, label_check: str) -> None:
    """Refuse a baseline with wrong labels, whose accuracy any checkpoint would keep."""
    fingerprints = list(baseline.fingerprints.values())
    check_stored_labels(run, f"baseline={baseline.name}", label_check, fingerprints)


def _require_same_baseline(
    config: ReevaluateConfig, new: Baseline, run: RunDir, latest: HistoryRecord
) -> None:
    """Raise UsageError if the check of another baseline would change what a name tests."""

    def list_tested(baseline: Baseline, rows: RunDir) -> set[tuple[str, str]]:
        fingerprints = list(baseline.fingerprints.values())
        table = rows.read(["judge", "method"], fingerprint=fingerprints)
        return set(find_distinct_rows(table, table.column_names)[0])

    checked = latest.get("baseline", {}).get("name")
    old = None if checked in (None, new.name) else read_pointer(config.baselines, new.name)
    if (
        old
        and old.fingerprints
        and list_tested(old, old.open_rows(CURVES)) != list_tested(new, run)
    ):
        raise UsageError(
            f"baseline={new.name}: The latest check in {run.out} was against {checked}, which has "
            f"other metrics or methods. Check the checkpoint against {new.name} again, and then "
            "promote it."
        )


def _require_complete_check(config: ReevaluateConfig, latest: HistoryRecord) -> None:
    """Raise UsageError if the latest check has left no rows, so that no other check is promoted."""
    if reason := latest.get("error"):
        raise UsageError(
            f"out={config.out}: The latest checkpoint was not tested. Check the checkpoint that "
            f"you want to promote again, and then promote it. The cause was: {reason}"
        )
    if latest.get("stopped_early"):
        raise UsageError(
            f"out={config.out}: The latest checkpoint has a regression, so its check has not run "
            "the methods. To make it the baseline anyway, repeat its check with stop_early=false, "
            "and then promote it with accept=regression."
        )


def _require_accepted_verdict(
    config: ReevaluateConfig, baseline: Baseline, latest: HistoryRecord
) -> None:
    """Raise UsageError if the last check of some weights has a worse verdict than `accept`."""

    def is_own(record: HistoryRecord) -> bool:
        return record.get("checkpoint", {}).get("weights") == baseline.weights

    own = latest if is_own(latest) else None
    own = own or find_latest_record(filter(is_own, read_history(config.history)))
    if own and WORST_FIRST.index(own["verdict"]) < WORST_FIRST.index(config.accept):
        raise UsageError(
            f"out={config.out}: The verdict on {baseline.model} ({baseline.weights}) was "
            f"{own['verdict']}, so the baseline {baseline.name} is unchanged. To promote this "
            f"checkpoint anyway, add accept={own['verdict']}."
        )


def select_latest_checkpoint(run: RunDir) -> dict[str, Any]:
    """Return a row filter for the checkpoint that was re-evaluated last in a directory.

    The filter is empty if `verdict.json` is missing.
    """
    path = run.path("verdict.json")
    if not run.fs.exists(path):
        return {}
    content: Any = run.fs.cat_file(path)
    try:
        return {"fingerprint": list(json.loads(content)["checkpoint"]["fingerprints"].values())}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UsageError(
            f"The file {path} is not a valid verdict ({error}). Choose the checkpoint with "
            "+where.model=<name>."
        ) from None
