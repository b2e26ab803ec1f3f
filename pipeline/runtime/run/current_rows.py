"""Decide which stored rows are current. Runs, sweeps and nights do so only here, under the lock.

A row is current for a run if it has one of the run's fingerprints, comes from the present version
of the user's code, by its source and its results (`edits`, `trials`), and was computed from its
sample as that is now (`staleness`). Before the run, all other rows that it could mistake for its
own are shelved or removed. After the run, so are the rows that its rows replace: those of an older
release, incomplete ones, and estimates.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from itertools import product
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.compat.old_settings import upgrade_settings
from ...core.storage import CommittedIndex, RowScope, RunDir, rewrite
from ...core.storage.incomplete import RequiredColumn, discard_completed_rows
from ...core.storage.writer import recover_staging
from ...data.shards import Shards
from ...errors import UsageError
from ...studies.base import registry
from .edits import EditTracker
from .errors import translate_write_errors
from .fingerprint_cache import CachedFingerprints
from .row_counts import RowCounts, count_rows
from .staleness import discard_stale_rows, record_removed_shards
from .stamps import ShardStamps
from .worklist import ShardSelection, Worklist

if TYPE_CHECKING:
    from ...studies.base.work import Work
    from .trials import Trials

MODEL_SOURCE_SETTINGS = ("_target_", "name", "weights", "prototypes", "match")
"""The model settings that are not part of a fingerprint but may decide how the model is loaded."""


class CurrentRows:
    """Applies the rule to one run. Create it before any of the user's code has run."""

    def __init__(self, run: RunDir, settings: Mapping[str, Any], log: Callable[[str], None]):
        self._run = run
        self._log = log
        self._retries = settings.get("retry") == "failed"
        self._edits = EditTracker(run, settings, log)

    def has_new_code(self) -> bool:
        """Check whether rows are certainly missing, because the directory has not seen the code."""
        return self._edits.has_new_code()

    def try_code(self, trials: "Trials", settings: Mapping[str, Any], work: "Work") -> None:
        """Find out what the user's code returns today, or raise UsageError. It needs no lock."""
        self._edits.try_code(trials, settings, work)

    def count_if_complete(
        self, cached: CachedFingerprints, selections: Sequence[ShardSelection]
    ) -> RowCounts | None:
        """Count the rows of a finished run, unless any may be missing or outdated by now."""
        stamps = ShardStamps(self._run)
        pairs = product((index for index, _ in selections), cached.parts)
        if not all(stamps.are_rows_valid(index, part) for index, part in pairs):
            return None
        counts = count_rows(self._run, (cached, selections))
        needs_retry = self._retries and counts.failures
        if not counts.expected or counts.missing_rows_error or counts.duplicates or needs_retry:
            return None
        return counts

    def record_dataset(self, settings: Mapping[str, Any], data: Shards) -> None:
        """Hide the rows of shards that have left the dataset."""
        with translate_write_errors(self._run.out):
            record_removed_shards(self._run, data, settings["dataset"])

    def find_missing(
        self,
        settings: Mapping[str, Any],
        work: "Work",
        selections: Iterable[ShardSelection],
        *,
        complete_rows: bool,
    ) -> tuple[Worklist, ShardStamps]:
        """Leave only current rows of a work, and return its worklist and the stamps of its scan."""
        from .patched_rows import PatchedRows  # This import loads PyTorch.

        self._edits.prepare(settings, work)
        self.record_dataset(settings, work.data)
        stamps = ShardStamps(self._run)
        with translate_write_errors(self._run.out):
            patched = PatchedRows(self._run, work, has_own_code=self._edits.has_code)
            patched.discard_if_unpatched(self._log)
            worklist = prepare_worklist(
                self._run,
                work,
                selections,
                stamps,
                retry=self._retries,
                log=self._log,
                complete_rows=complete_rows,
            )
            patched.record_and_warn(self._log)
        return worklist, stamps

    def drop_replaced(
        self,
        settings: Mapping[str, Any],
        worklist: Worklist,
        cache: dict[str, Mapping[str, str]],
        *,
        is_finished: bool,
    ) -> None:
        """Remove what the new rows replace. `cache` is that of `drop_outdated_rows`."""
        run, work = self._run, worklist.work
        with translate_write_errors(run.out):
            if worklist.counts.incomplete_rows:
                drop_completed_rows(run, work)
            parts = work.parts if is_finished and worklist.committed.has_other_rows else ()
            if n_dropped := sum(drop_outdated_rows(run, settings, part, cache) for part in parts):
                self._log(f"{run.out}: {n_dropped} outdated rows were replaced.")
            self._edits.finish(is_complete=is_finished)


def prepare_worklist(
    run: RunDir,
    work: "Work",
    selections: Iterable[ShardSelection],
    stamps: ShardStamps,
    *,
    retry: bool,
    log: Callable[[str], None],
    complete_rows: bool = True,
) -> Worklist:
    """Recover the rows of an interrupted run, drop invalid rows, and create the worklist.

    The rows of samples that have changed are dropped, so that they are computed again. To find
    these samples, every shard with a changed stamp is read. With `retry`, the work's failed rows
    are dropped too. With `complete_rows`, the rows that lack its `added_column` count as missing.
    The caller must hold the run directory's lock, and must still scan the worklist.
    """
    recover_staging(run)
    row_types = [(work.fingerprints[method], variant) for method, variant in work.expected_rows]
    order_fingerprints = [
        work.order_fingerprints.get(method, "") for method, _ in work.expected_rows
    ]
    has_orders_in_own_rows = work.source_kind in (None, run.kind)
    committed = CommittedIndex(len(row_types), {})
    if run.list_parts():
        drop_completed_rows(run, work)  # An interrupted run may have left some.
        if retry and (n_dropped := drop_failed_rows(run, work)):
            log(f"{run.out}: {n_dropped} failed rows will be computed again.")
        selections = list(selections)
        indexes = [index for index, _ in selections]
        log_once = cache(log)
        for part in work.parts:
            discard_stale_rows(run, part, indexes, stamps, log_once, work.parts)
            for line in part.discard_wrong_rows(run):
                log_once(line)
        reuses_orders = has_orders_in_own_rows and any(order_fingerprints)
        committed = CommittedIndex.read(
            run,
            row_types,
            order_fingerprints if reuses_orders else (),
            required=get_required_column(work) if complete_rows else None,
        )
    else:
        stamps.forget_row_stamps()
    source_run = RunDir(work.source_run, work.source_kind or run.kind)
    if work.source_run and not (has_orders_in_own_rows and source_run.path() == run.path()):
        committed = committed.with_orders_from(source_run, row_types, order_fingerprints)
    return Worklist(work, committed, selections)


def drop_completed_estimates(run: RunDir, scope: RowScope) -> int:
    """Remove the estimates that a whole command has replaced with whole curves, and count them.

    They are kept if the command has requested them too, or if any image lacks its whole curve.
    """
    requested = {
        fingerprint
        for entry in scope.entries
        if "whole_fingerprints" in entry.provenance
        for fingerprint in entry.provenance["fingerprints"].values()
    }
    whole_by_estimate = {
        estimate: whole
        for metadata in (run.read_all_metadata() if requested else ())
        for estimate, whole in metadata.get("whole_fingerprints", {}).items()
        if whole in requested and estimate not in requested
    }
    if not whole_by_estimate:
        return 0
    columns = ["shard", "key", run.kind.variant_column]
    rows = run.read([*columns, "fingerprint"], status="ok")

    def select(fingerprint: str) -> pa.Table:
        return rows.filter(pc.equal(rows["fingerprint"], fingerprint)).select(columns)

    completed = [
        estimate
        for estimate, whole in whole_by_estimate.items()
        if not len(select(estimate).join(select(whole), columns, join_type="left anti"))
    ]
    dropped = pa.array(completed, pa.string())
    return rewrite.discard_rows(
        run, lambda table: np.asarray(pc.is_in(table["fingerprint"], value_set=dropped))
    )


def drop_failed_rows(run: RunDir, work: "Work") -> int:
    """Remove the failed rows of a work, so that they are computed again, and count them."""
    fingerprints = pa.array(sorted(work.fingerprints.values()))

    def mark_failed(table: pa.Table) -> np.ndarray:
        """Return a mask of the rows in one Parquet file that belong to the work and have failed."""
        has_failed = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        is_of_work = pc.is_in(table["fingerprint"], value_set=fingerprints)
        return np.asarray(pc.and_(has_failed, is_of_work))

    return rewrite.discard_rows(run, mark_failed)


def get_required_column(work: "Work") -> RequiredColumn | None:
    """Return the column that a work adds to the rows of earlier releases, if there is one."""
    fingerprints = [work.fingerprints[method] for method in work.completed_methods]
    if work.added_column is None or not fingerprints:
        return None
    return RequiredColumn(work.added_column, fingerprints)


def drop_completed_rows(run: RunDir, work: "Work") -> None:
    """Remove the rows of earlier releases of which a work has stored a completed copy."""
    if required := get_required_column(work):
        discard_completed_rows(run, required)


def drop_outdated_rows(
    run: RunDir,
    settings: Mapping[str, Any],
    work: "Work",
    cache: "dict[str, Mapping[str, str]] | None" = None,
) -> int:
    """Remove rows that an earlier version computed from the same settings as this work.

    The same settings get a new fingerprint when a component's `version` is raised because its
    results have changed, or when a model is loaded differently. The rows with the old fingerprint
    are then wrong. Call this only once all new rows are stored, because until then the orders in
    the old rows may be reused.

    `cache` maps a file's serialised metadata to the fingerprints that its settings have today.
    Calls with the same model can share it. The result is the number of removed rows.
    """
    cache = {} if cache is None else cache
    work_fingerprints = set(work.fingerprints.values())
    distinct_metadata = {
        json.dumps(metadata, sort_keys=True): metadata for metadata in run.read_all_metadata()
    }
    replacements: dict[str, str] = {}
    for cache_key, metadata in distinct_metadata.items():
        stored = metadata.get("fingerprints", {})
        if not metadata.get("config") or work_fingerprints.issuperset(stored.values()):
            continue
        if cache_key not in cache:
            cache[cache_key] = _recompute_fingerprints(run.kind.study, metadata, settings, work)
        for method, old_fingerprint in stored.items():
            new_fingerprint = cache[cache_key].get(method, "")
            if new_fingerprint != old_fingerprint and new_fingerprint in work_fingerprints:
                replacements[old_fingerprint] = new_fingerprint
    return rewrite.supersede_fingerprints(run, replacements) if replacements else 0


def _recompute_fingerprints(
    study: str, metadata: Mapping[str, Any], settings: Mapping[str, Any], work: "Work"
) -> Mapping[str, str]:
    """Return the fingerprint that each method in a Parquet file's settings would get today.

    The result is empty if the file belongs to another model, or if its settings are invalid today.
    """
    stored_model = upgrade_settings(metadata["config"].get("model") or {})
    current_model = upgrade_settings(settings.get("model") or {})
    if metadata.get("weights_hash") != work.model.weights_hash:
        return {}
    if any(stored_model.get(name) != current_model.get(name) for name in MODEL_SOURCE_SETTINGS):
        return {}
    overrides = {"plugins": settings.get("plugins", []), "published": {}, "table": None}
    try:
        stored_work = registry.build_work(study, metadata["config"] | overrides, model=work.model)
        return stored_work.fingerprints
    except (UsageError, KeyError):
        return {}
