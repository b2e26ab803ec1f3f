"""Present Parquet files of earlier releases in today's format, without changing the files.

Rows that today's code would compute identically get today's fingerprint, so a resumed run keeps
them.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

METADATA_KEY = b"pixel_quorum"
MIGRATED_KEY = b"earlier"
"""The metadata key of a migrated table. Newer rows with the same fingerprint replace its rows."""


@dataclass(frozen=True, kw_only=True)
class RowMigration:
    """The changes that bring the rows of one old file up to date.

    Attributes:
        metadata: The file's metadata as it would be written today.
        fingerprints: Today's fingerprint for each old fingerprint.
        columns: The text columns to set, each to one value for all rows.
        copies: The columns to add, each with the name of the column that it copies.
    """

    metadata: Mapping[str, Any]
    fingerprints: Mapping[str, str]
    columns: Mapping[str, Any] = field(default_factory=dict)
    copies: Mapping[str, str] = field(default_factory=dict)


MigrationFinder = Callable[[pa.Schema], RowMigration | None]
"""A function that returns the migration for a file's schema, or None if the file is up to date."""


def find_no_migration(schema: pa.Schema) -> None:
    """Serve as the `MigrationFinder` of files whose format has never changed."""


def migrate_table(
    table: pa.Table, migration: RowMigration, metadata: Mapping[bytes, bytes]
) -> pa.Table:
    """Migrate all rows of an old file, and give the result `metadata` and `MIGRATED_KEY`."""
    for name, value in migration.columns.items():
        table = _set_column(table, name, pa.array([value] * len(table), pa.string()))
    for name, source in migration.copies.items():
        table = _set_column(table, name, table[source])
    fingerprints = [
        migration.fingerprints.get(old, old) for old in table["fingerprint"].to_pylist()
    ]
    table = _set_column(table, "fingerprint", pa.array(fingerprints, pa.string()))
    return table.replace_schema_metadata({**metadata, MIGRATED_KEY: b"1"})


def select_rows(
    table: pa.Table, columns: Sequence[str] | None, where: Mapping[str, Any]
) -> pa.Table:
    """Filter a migrated table in memory, as the Parquet reader would filter a current file.

    `where` gives a value or a list of values by column. `columns` that the table lacks are ignored.
    """
    if where:
        allowed = {name: x if isinstance(x, list) else [x] for name, x in where.items()}
        matches = [
            all(row[name] in values for name, values in allowed.items())
            for row in table.select(list(where)).to_pylist()
        ]
        table = table.filter(pa.array(matches, pa.bool_()))
    if columns is None:
        return table
    return table.select([name for name in columns if name in table.schema.names])


def _set_column(table: pa.Table, name: str, values: Any) -> pa.Table:
    """Replace a column, or append it if the table has no column of that name."""
    if name in table.column_names:
        return table.set_column(table.column_names.index(name), name, values)
    return table.append_column(name, values)
