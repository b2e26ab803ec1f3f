"""Count how many of the requested rows a run directory holds, and why some of them failed."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ....core.storage import RunDir
from ....core.storage.balance import Balance, subtract_stored_rows
from ....core.storage.writer import RowIdentity
from ....errors import RunError
from ..request import RunRequest

UNKNOWN_ERROR = "No error message was stored."


class MethodFailures(NamedTuple):
    """The number of images on which one method has failed, under one metric and objective."""

    name: str = ""
    failed: int = 0
    images: int = 0

    @property
    def share(self) -> float:
        """The fraction of its images."""
        return self.failed / max(1, self.images)


@dataclass(frozen=True, kw_only=True)
class RowCounts:
    """The state of the requested rows in a run directory, whichever run computed them.

    Attributes:
        expected: The number of requested rows.
        present: The number of requested rows that are stored, including failed rows.
        duplicates: The number of surplus copies of those rows.
        failures: The number of stored rows that failed, for each error message.
        worst: The method with the largest share of failures.
    """

    expected: int = 0
    present: int = 0
    duplicates: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    worst: MethodFailures = field(default=MethodFailures(), compare=False)

    def __str__(self) -> str:
        return f"{self.expected} expected, {self.present} rows, {self.duplicates} duplicates"

    def __add__(self, other: RowCounts) -> RowCounts:
        return RowCounts(
            expected=self.expected + other.expected,
            present=self.present + other.present,
            duplicates=self.duplicates + other.duplicates,
            failures=self.failures + other.failures,
            worst=max(self.worst, other.worst, key=lambda method: method.share),
        )

    @property
    def missing_rows_error(self) -> RunError | None:
        """An error that reports the missing rows, or None if all expected rows are stored."""
        n_missing = self.expected - self.present
        if not n_missing:
            return None
        return RunError(
            f"{n_missing} of {self.expected} rows are missing. Run the same command again to "
            "compute them."
        )


def count_rows(
    run: RunDir, requests: Sequence[RunRequest], balance: Balance | None = None
) -> RowCounts:
    """Count the requested rows that are stored, from their `balance` or else as they are now."""
    balance = balance or subtract_stored_rows(run, [x for own in requests for x in own.requested])
    row_types = balance.row_types
    failed_rows: list[RowIdentity] = []
    expected = duplicates = 0
    present_W, failed_W = np.zeros((2, len(row_types)), int)
    for shard, keys, requested_nW, stored in balance.shards:
        expected += int(requested_nW.sum())
        present_W += ((stored.row_counts_nW > 0) & requested_nW).sum(0)
        failed_W += (stored.failed_nW & requested_nW).sum(0)
        duplicates += int(np.maximum(stored.row_counts_nW - 1, 0)[requested_nW].sum())
        for number, column in np.argwhere(stored.failed_nW & requested_nW).tolist():
            failed_rows.append((shard, keys[number].as_py(), *row_types[column]))
    fingerprints = {fingerprint for fingerprint, _ in row_types}
    errors = _read_error_messages(run, fingerprints) if failed_rows else {}
    names = {x.fingerprint: x.name for request in requests for x in request.results}
    methods = (
        MethodFailures(names[fingerprint], int(failed), int(images))
        for (fingerprint, _), failed, images in zip(row_types, failed_W, present_W, strict=True)
    )
    return RowCounts(
        expected=expected,
        present=int(present_W.sum()),
        duplicates=duplicates,
        failures=Counter(errors.get(row, UNKNOWN_ERROR) for row in failed_rows),
        worst=max(methods, key=lambda method: method.share, default=MethodFailures()),
    )


def _read_error_messages(run: RunDir, fingerprints: Collection[str]) -> dict[RowIdentity, str]:
    """Return the error message of each failed row that has one of these fingerprints."""
    value_set = pa.array(sorted(fingerprints), pa.string())

    def read_part_errors(name: str, table: pa.Table) -> list[tuple[RowIdentity, str]]:
        """Return the identity and the error message of each such row in one Parquet file."""
        has_failed = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        is_requested = pc.is_in(table["fingerprint"], value_set=value_set)
        failed = table.filter(pc.and_(has_failed, is_requested))
        identity_values = (failed[column].to_pylist() for column in run.kind.identity_columns)
        identities = zip(*identity_values, strict=True)
        errors = (error or UNKNOWN_ERROR for error in failed["error"].to_pylist())
        return list(zip(identities, errors, strict=True))

    columns = [*run.kind.identity_columns, "status", "error"]
    errors_by_part = run.map_part_tables(columns, read_part_errors)
    return {identity: error for errors in errors_by_part for identity, error in errors}
