"""One Parquet file of rows: written with its metadata, read and fitted to others with one-line
errors that name the file."""

import io
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import MappingProxyType
from typing import Any

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from pipeline.compat.old_rows import (
    METADATA_KEY,
    MigrationFinder,
    find_no_migration,
    migrate_table,
    select_rows,
)
from pipeline.errors import UsageError
from pipeline.system.credentials import redact_secrets
from pipeline.system.error_messages import format_one_line

ROWS_PER_GROUP = 128
"""Few enough that reading one image's rows of a part reads little else."""


def build_table(
    rows: Sequence[dict[str, Any]], metadata: Mapping[str, Any], schema: pa.Schema
) -> pa.Table:
    """Rows with their metadata; columns that a row lacks are null. Errors may quote URLs, and go
    without their credentials."""
    columns = {name: [row.get(name) for row in rows] for name in schema.names}
    if "error" in columns:
        columns["error"] = redact_secrets(columns["error"])
    schema = schema.with_metadata({METADATA_KEY: encode_metadata(metadata)})
    return pa.Table.from_pydict(columns, schema=schema)


def serialize_table(table: pa.Table) -> bytes:
    """A table as a Parquet file."""
    buffer = io.BytesIO()
    pq.write_table(
        table,
        buffer,
        compression="zstd",
        row_group_size=ROWS_PER_GROUP,
        write_page_checksum=True,
    )
    return buffer.getvalue()


@contextmanager
def open_part(fs: fsspec.AbstractFileSystem, path: str) -> Iterator[tuple[Any, pq.ParquetFile]]:
    """A file of ours, and what Arrow makes of it.

    Raises UsageError for one that is damaged or somebody else's; OSError where a store fails.
    """
    try:
        with fs.open(path, "rb") as file:
            parquet = pq.ParquetFile(file, page_checksum_verification=True)
            if METADATA_KEY not in (parquet.schema_arrow.metadata or {}):
                raise UsageError(
                    f"{path} holds no rows of Pixel Quorum (no metadata); move it elsewhere"
                )
            yield file, parquet
    except (pa.ArrowException, OSError, ValueError) as error:  # ValueError: bad UTF-8, bad JSON
        gone = isinstance(error, FileNotFoundError)  # which stores say without an errno
        if isinstance(error, UsageError) or gone or (isinstance(error, OSError) and error.errno):
            raise  # a store's own failure has an errno, and passes; what Arrow says is of the file
        raise UsageError(
            f"{path} is no readable Parquet file ({format_one_line(error)}); remove it and run again"
        ) from None


def read_table(
    fs: fsspec.AbstractFileSystem,
    path: str,
    columns: Sequence[str] | None = None,
    where: Mapping[str, Any] = MappingProxyType({}),
    detect_legacy_format: MigrationFinder = find_no_migration,
) -> pa.Table:
    """Rows whose columns equal `where`, and of `columns` those that the file has; those of an
    `earlier` release in today's words. Raises as `opened` does."""
    with open_part(fs, path) as (file, parquet):
        schema = parquet.schema_arrow
        if (renamed := detect_legacy_format(schema)) is not None:
            found = migrate_table(
                parquet.read(), renamed, {METADATA_KEY: encode_metadata(renamed.metadata)}
            )
            return select_rows(found, columns, where)
        if not where.keys() <= set(schema.names):
            return schema.empty_table()
        known = None if columns is None else [c for c in columns if c in schema.names]
        if where:
            wanted = [(column, "==", value) for column, value in where.items()]
            table = pq.read_table(file, columns=known, filters=wanted)
        else:
            table = parquet.read(known)
        table.validate(full=True)
        return table


def iter_batches(
    fs: fsspec.AbstractFileSystem,
    path: str,
    rows: int,
    columns: Sequence[str] | None = None,
    detect_legacy_format: MigrationFinder = find_no_migration,
) -> Iterator[pa.RecordBatch]:
    """Every byte of a file, or of those of `columns` that it has, so many rows at a time. Raises as
    `opened` does."""
    with open_part(fs, path) as (_, parquet):
        if detect_legacy_format(parquet.schema_arrow) is not None:
            yield from read_table(
                fs, path, columns, detect_legacy_format=detect_legacy_format
            ).to_batches(rows)
            return
        names = parquet.schema_arrow.names
        known = None if columns is None else [c for c in columns if c in names]
        for batch in parquet.iter_batches(rows, columns=known):
            batch.validate(full=True)
            yield batch


def read_metadata(
    fs: fsspec.AbstractFileSystem,
    path: str,
    detect_legacy_format: MigrationFinder = find_no_migration,
) -> dict[str, Any]:
    """What a file says of how it was made, as `read` reads its rows. Raises as `opened` does."""
    with open_part(fs, path) as (_, parquet):
        said = json.loads(parquet.schema_arrow.metadata[METADATA_KEY])
        if (renamed := detect_legacy_format(parquet.schema_arrow)) is not None:
            return dict(renamed.metadata)
        if not isinstance(said, dict):
            raise pa.ArrowInvalid("its metadata is no mapping")
        return said


def merge_tables(
    tables: Sequence[tuple[str, pa.Table]], schema: pa.Schema, *, exact_schema: bool = False
) -> pa.Table:
    """Tables of (file, rows) as one that has every column of `schema` and of theirs, widened where
    they differ, null where a file lacks it; `only` the columns of `schema`, just as it has them.
    Raises UsageError that names a file that cannot fit."""
    merged, fits, path = schema, [], ""
    try:
        for file, table in tables:
            path = file
            both = [merged, table.schema.remove_metadata()]
            merged = pa.unify_schemas(both, promote_options="permissive")
        for file, table in tables:
            path = file
            both = [merged.empty_table(), table.replace_schema_metadata(None)]
            fits.append(pa.concat_tables(both, promote_options="permissive"))
        every = pa.concat_tables([merged.empty_table(), *fits])
        return every.select(schema.names).cast(schema) if exact_schema else every
    except pa.ArrowException as error:
        raise UsageError(
            f"{path} does not fit the other parts ({format_one_line(error)}); move it away or make it anew"
        ) from None


def drop_duplicate_rows(table: pa.Table, identity: Sequence[str]) -> pa.Table:
    """The first of all rows that share an identity, or the first that is ok."""
    kept = mark_preferred_rows(table, identity)
    return table if kept.all() else table.filter(pa.array(kept))


def mark_preferred_rows(table: pa.Table, identity: Sequence[str]) -> np.ndarray:
    """Whether each row is the one that counts of those that share its identity: an ok one wins
    over failed ones, then the first."""
    code = np.zeros(len(table), np.int64)
    for column in identity:
        values, place = dictionary_encode(table[column])
        code = code * (len(values) + 1) + place
    failed = np.asarray(pc.fill_null(pc.not_equal(table["status"], "ok"), True))
    order = np.lexsort((failed, code))  # stable
    kept = np.zeros(len(table), bool)
    kept[order[np.flatnonzero(np.diff(code[order], prepend=-1))]] = True
    return kept


def dictionary_encode(column: pa.ChunkedArray | pa.Array) -> tuple[pa.Array, np.ndarray]:
    """Distinct values and the place of each row's among them, which ends with that of null."""
    if isinstance(column, pa.ChunkedArray):
        column = column.combine_chunks()
    if not pa.types.is_dictionary(column.type):
        column = column.dictionary_encode()
    values = column.dictionary
    return values, np.asarray(pc.fill_null(column.indices, len(values)))


def encode_metadata(metadata: Mapping[str, Any]) -> bytes:
    """What a file says of how it was made."""
    return json.dumps(metadata, sort_keys=True).encode()
