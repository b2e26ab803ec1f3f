"""Find the stored rows that lack a required column, and remove them once replaced.

Such a row stays valid, and keeps its fingerprint. A run computes a completed copy from it, and only
then removes the original. In the meantime, readers see the row twice and count it once.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .directory import RunDir
from .rewrite import discard_rows


class RequiredColumn(NamedTuple):
    """A column in which all successful rows with some fingerprints should have a value."""

    name: str
    fingerprints: Sequence[str]

    @property
    def needed_columns(self) -> list[str]:
        """The columns that `mark_incomplete_rows` reads besides the identity and the status."""
        return [self.name, "order_fingerprint"]

    def mark_incomplete_rows(self, table: pa.Table) -> np.ndarray:
        """Return a mask of the rows that lack the value and have an order that can be reused."""
        is_required = pc.is_in(table["fingerprint"], pa.array(self.fingerprints, pa.string()))
        is_reusable = pc.and_(_mark_ok(table), pc.is_valid(table["order_fingerprint"]))
        return np.asarray(pc.and_(pc.and_(is_required, is_reusable), pc.is_null(table[self.name])))


def discard_completed_rows(run: RunDir, required: RequiredColumn) -> None:
    """Remove each incomplete row that has a completed copy, or else its failed copies.

    The caller must hold the lock of the run directory.
    """
    identity_columns = run.kind.identity_columns
    columns = [*identity_columns, "status", *required.needed_columns]

    def list_identities(table: pa.Table) -> list[tuple[Any, ...]]:
        """Return the identity of each row of a table."""
        return list(zip(*(table[name].to_pylist() for name in identity_columns), strict=True))

    def list_incomplete(_: str, table: pa.Table) -> list[tuple[Any, ...]]:
        """Return the identities of the incomplete rows of one Parquet file."""
        return list_identities(table.filter(required.mark_incomplete_rows(table)))

    incomplete = {row for rows in run.map_part_tables(columns, list_incomplete) for row in rows}
    if not incomplete:
        return

    def list_completed(_: str, table: pa.Table) -> set[tuple[Any, ...]]:
        """Return the incomplete rows for which one Parquet file has a completed copy."""
        is_complete = pc.and_(_mark_ok(table), pc.is_valid(table[required.name]))
        return incomplete.intersection(list_identities(table.filter(is_complete)))

    completed = set().union(*run.map_part_tables(columns, list_completed))

    def mark_surplus(table: pa.Table) -> np.ndarray:
        """Return a mask of the rows of one Parquet file that a better copy makes unnecessary."""
        identities = list_identities(table)
        is_completed_R = np.array([row in completed for row in identities], bool)
        has_original_R = np.array([row in incomplete for row in identities], bool)
        has_failed_R = ~np.asarray(_mark_ok(table))
        is_incomplete_R = required.mark_incomplete_rows(table)
        return (is_incomplete_R & is_completed_R) | (has_failed_R & has_original_R)

    discard_rows(run, mark_surplus, required.needed_columns)


def _mark_ok(table: pa.Table) -> pa.ChunkedArray:
    """Return a mask of the successful rows."""
    return pc.fill_null(pc.equal(table["status"], "ok"), False)
