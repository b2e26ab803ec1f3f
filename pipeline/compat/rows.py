"""Parts that an earlier release wrote, read in today's words; the files stay as they are.

A kind of rows says what has been renamed since, by a part's schema and metadata. Where today's code
finds the same, rows stand under today's address, so that a run which is continued keeps them.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

METADATA_KEY = b"pixel_quorum"
MARK = b"earlier"
"""Metadata of tables whose rows give way to today's of the same address."""


@dataclass(frozen=True, kw_only=True)
class Renamed:
    """`made`: a part's metadata as it would be today; `prints`: today's fingerprint by the earlier
    one; `columns`: values that all of its rows share; `copies`: columns that hold what another does
    """

    made: Mapping[str, Any]
    prints: Mapping[str, str]
    columns: Mapping[str, Any] = field(default_factory=dict)
    copies: Mapping[str, str] = field(default_factory=dict)


Earlier = Callable[[pa.Schema], Renamed | None]
"""What has been renamed since a part was written; None where nothing was."""


def never(schema: pa.Schema) -> None:
    """Of a kind whose rows are what they always were."""


def today(table: pa.Table, renamed: Renamed, metadata: Mapping[bytes, bytes]) -> pa.Table:
    """Rows of a whole part in today's words."""
    for name, value in renamed.columns.items():
        table = _with(table, name, pa.array([value] * len(table), pa.string()))
    for name, source in renamed.copies.items():
        table = _with(table, name, table[source])
    prints = table["fingerprint"].to_pylist()
    found = pa.array([renamed.prints.get(print_, print_) for print_ in prints], pa.string())
    return _with(table, "fingerprint", found).replace_schema_metadata({**metadata, MARK: b"1"})


def chosen(table: pa.Table, columns: Sequence[str] | None, where: Mapping[str, Any]) -> pa.Table:
    """Of a part's rows those that are `where`, and of `columns` those that it has."""
    kept = [
        all(row[name] == value for name, value in where.items())
        for row in table.select(list(where)).to_pylist()
    ]
    table = table.filter(pa.array(kept, pa.bool_())) if where else table
    return (
        table if columns is None else table.select([c for c in columns if c in table.schema.names])
    )


def _with(table: pa.Table, name: str, values: Any) -> pa.Table:
    if name in table.column_names:
        return table.set_column(table.column_names.index(name), name, values)
    return table.append_column(name, values)
