"""Carry out what `reconcile` decides, so that a locked run directory holds only current rows.

Nothing is decided here. After the steps of each decision, the directory is read again. Every step
can therefore be repeated after a crash.
"""

import json
import uuid
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import chain, groupby
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....core.storage import CommittedIndex, OutdatedRows, RunDir, rewrite
from ....core.storage.balance import Balance, subtract_stored_rows
from ....core.storage.heatmap_folders import remove_heatmaps, remove_unfinished_files
from ....core.storage.versions import RowVersion, VersionRecord
from ....core.storage.writer import recover_staging
from ....errors import RunError, UsageError
from ..errors import translate_write_errors
from ..request import RunRequest
from . import steps
from .reconcile import Moment, reconcile
from .stamps import ShardStamps
from .steps import Evidence, Step
from .stored_state import PATCHED_ORDERS_FILE, StateReader, StoredState

if TYPE_CHECKING:
    from ....studies.base.work import Work
    from .inspection import Inspector

UNKNOWN_VERSION = "unknown"


class CurrentRows:
    """Reconciles one request with a run directory, whose lock the caller must hold."""

    def __init__(self, reader: StateReader, request: RunRequest, log: Callable[[str], None]):
        self.request = request
        self._reader = reader
        self._run = reader.run
        self._log = cache(log)  # Several metrics give the same message.
        self._missing: Collection[str] = ()

    def is_finished(self) -> bool:
        """Check whether nothing has to be changed, asked or computed."""
        with translate_write_errors(self._run.out):
            stored = self._reader.read_for_samples(self.request)
        if any(reconcile(self.request, stored, Evidence(), "before_run")):
            return False
        counts = [shard.stored.row_counts_nW for shard in self.subtract().shards]
        return bool(self.request.n_images) and all((x <= 1).all() for x in counts)

    def subtract(self, work: Work | None = None) -> Balance:
        """Subtract the stored rows from the request. A work adds the orders that it borrows."""
        with translate_write_errors(self._run.out):
            committed = self._index_rows(work) if work else self._reader.read_index(self.request)
        return subtract_stored_rows(self._run, self.request.requested, committed)

    def drop_invalid(self, inspector: Inspector) -> None:
        """Leave only rows that are valid for the request, and record the stamps of its shards."""
        with translate_write_errors(self._run.out):
            recover_staging(self._run)
            remove_unfinished_files(self._run)
            stored = self._settle("before_run", inspector, Evidence())
            self._missing = stored.missing
            # What was recorded about removed rows must not apply to their successors.
            outdated, stamps = OutdatedRows(self._run), ShardStamps(self._run)
            outdated.keep_groups({(group.fingerprint, group.shard) for group in stored.groups})
            outdated.save()
            if not stored.groups:
                stamps.forget_row_stamps()
            stamps.record(self.request)

    def drop_replaced(
        self, inspector: Inspector, known: dict[str, Mapping[str, str]], *, is_finished: bool
    ) -> None:
        """Remove what the run's rows replace, and raise RunError if a plugin was edited meanwhile.

        `known` collects `Evidence.fingerprints`, which all runs with one model can share.
        """
        edited = inspector.code.find_edited_files()
        evidence = Evidence(fingerprints=known, edited_plugins=edited.keys())
        self._settle("after_run" if is_finished else "after_stop", inspector, evidence)
        for name, file in edited.items():
            raise RunError(
                f"{file} was edited during the run, so the workers may have used different "
                f"versions of {name}. Run the same command again."
            )

    def refuse_patches(self, patches: Sequence[str]) -> None:
        """Drop the new rows whose gradients these patches have falsified, and raise UsageError."""
        self._settle("after_patch", None, Evidence(patches=patches, computed=self._missing))

    def drop_estimates(self) -> None:
        """Remove the estimates that the request of a whole command has replaced."""
        self._settle("after_command", None, Evidence())

    def _settle(
        self, moment: Moment, inspector: Inspector | None, evidence: Evidence
    ) -> StoredState:
        """Ask `reconcile` for steps, and carry them out, until there are none."""
        with translate_write_errors(self._run.out):
            while True:
                if moment == "before_run":
                    stored = self._reader.read_for_samples(self.request)
                else:
                    stored = self._reader.read(self.request)
                if not (next_steps := reconcile(self.request, stored, evidence, moment).steps):
                    return stored
                for batch in _batch_steps(next_steps):
                    for line in chain.from_iterable(step.message.splitlines() for step in batch):
                        self._log(line)
                    self._carry_out(batch, inspector, evidence)
                    evidence.done.extend(batch)

    def _carry_out(
        self, batch: Sequence[Step], inspector: Inspector | None, evidence: Evidence
    ) -> None:
        run = self._run
        match step := batch[0]:
            case steps.Shelve():
                shelved = [x for x in batch if isinstance(x, steps.Shelve)]
                self._drop_heatmaps({x.version.fingerprint for x in shelved if not x.is_verified})
                VersionRecord(run).shelve(
                    *(x.version if x.is_verified else _mark_unknown(x.version) for x in shelved)
                )
            case steps.Restore(version):
                self._restore(version)
            case steps.RecordVersion(version, lender):
                record = self._record_version(version)
                if lender:
                    record.lend_orders(lender)
            case steps.WithdrawOrders(lender):
                VersionRecord(run).withdraw_orders(lender)
            case steps.Drop():
                _drop_rows(run, step)
            case steps.DropOrders(orders):
                self._drop_heatmaps(orders)
                _drop_orders(run, orders)
            case steps.DropStale():
                self._drop_stale_rows(step)
            case steps.Supersede(successors):
                rewrite.supersede_fingerprints(run, successors)
            case steps.RecordPatched(orders):
                run.write(run.path(PATCHED_ORDERS_FILE), json.dumps(sorted(orders)).encode())
            case steps.Refuse(reason):
                raise UsageError(reason)
            case steps.AskCoverage(estimate, whole):
                evidence.is_covered[estimate] = _has_all_images(run, whole, of=estimate)
            case _:
                assert inspector is not None
                inspector.answer(step, self.request, evidence)

    def _drop_heatmaps(self, fingerprints: Collection[str]) -> None:
        """Remove the kept heatmaps behind some rows or orders that cannot be trusted."""
        heatmaps = {
            result.heatmap_fingerprint
            for result in self.request.results
            if result.fingerprint in fingerprints or result.order_fingerprint in fingerprints
        }
        remove_heatmaps(self._run, heatmaps)

    def _record_version(self, version: RowVersion) -> VersionRecord:
        record = VersionRecord(self._run)
        for code in self.request.code.values():
            record.parts.setdefault(code.version, code.parts)
        record.current[version.fingerprint] = version
        record.save()
        return record

    def _restore(self, version: RowVersion) -> None:
        stamps = ShardStamps(self._run)
        shelf = VersionRecord(self._run).open_shelf(version)
        for shard in shelf.read(["shard"])["shard"].unique().to_pylist():
            stamps.mark_changed(version.fingerprint, shard)  # Its images may have changed.
        stamps.save()
        self._record_version(version).restore(version)

    def _drop_stale_rows(self, step: steps.DropStale) -> None:
        comparison = step.comparison
        if comparison.stale_rows:
            rewrite.discard_rows(self._run, comparison.mark_stale_rows)
        outdated = OutdatedRows(self._run)
        outdated.replace_keys(comparison.outdated_keys)
        outdated.save()
        # The stamps come last, so that an interrupted comparison is repeated.
        stamps = ShardStamps(self._run)
        for (fingerprint, shard), keys in comparison.outdated_keys.items():
            if keys or shard in comparison.changed_shards:
                stamps.mark_changed(fingerprint, shard)
        stamps.record(self.request)

    def _index_rows(self, work: Work) -> CommittedIndex:
        """Index the requested rows, and their orders here and in the directory that lends them."""
        run, request = self._run, self.request
        source = RunDir(work.source_run, work.source_kind or run.kind)
        if source.kind == run.kind:
            committed = self._reader.read_index(request)
        else:
            committed = CommittedIndex.read(run, request.row_types)
        if not work.source_run or (source.kind == run.kind and source.path() == run.path()):
            return committed
        orders = [result.order_fingerprint for result, _ in request.rows]
        return committed.with_orders_from(source, request.row_types, orders)


def _batch_steps(all_steps: Iterable[Step]) -> Iterator[list[Step]]:
    """Yield the steps singly, but adjacent shelvings together, because their rows share files."""
    for is_shelving, adjacent in groupby(all_steps, lambda step: isinstance(step, steps.Shelve)):
        batch = list(adjacent)
        yield from [batch] if is_shelving else ([step] for step in batch)


def _drop_rows(run: RunDir, step: steps.Drop) -> None:
    fingerprints = pa.array(step.fingerprints, pa.string())

    def mark_rows(table: pa.Table) -> np.ndarray:
        drop_R = np.asarray(pc.is_in(table["fingerprint"], value_set=fingerprints))
        if step.rows == "failed":
            return drop_R & np.asarray(pc.fill_null(pc.not_equal(table["status"], "ok"), True))
        return drop_R

    rewrite.discard_rows(run, mark_rows)


def _drop_orders(run: RunDir, orders: Iterable[str]) -> None:
    record, dropped, column = VersionRecord(run), pa.array(orders), "order_fingerprint"
    for directory in (run, *map(record.open_shelf, record.shelved.values())):
        rewrite.discard_rows(
            directory, lambda table: np.asarray(pc.is_in(table[column], dropped)), [column]
        )


def _has_all_images(run: RunDir, fingerprint: str, *, of: str) -> bool:
    """Check whether a fingerprint has a successful row wherever another fingerprint has one."""
    columns = ["shard", "key", run.kind.variant_column]
    rows, others = (run.read(columns, fingerprint=x, status="ok") for x in (fingerprint, of))
    return not len(others.join(rows, columns, join_type="left anti"))


def _mark_unknown(version: RowVersion) -> RowVersion:
    unknown = f"{UNKNOWN_VERSION}-{uuid.uuid4().hex[:8]}"
    return replace(
        version,
        order_code=dict.fromkeys(version.order_code or [UNKNOWN_VERSION], unknown),
        metric_code=dict.fromkeys(version.metric_code, unknown),
    )
