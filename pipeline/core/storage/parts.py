"""Encode, read and merge the Parquet files that hold rows. Errors name the file at fault."""

import io
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import lru_cache
from itertools import pairwise
from types import MappingProxyType
from typing import Any

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from fsspec.implementations.local import LocalFileSystem

from ...errors import UsageError
from ...migrations import ranked_orders, sampled_curves, version2
from ...migrations.provenance import upgrade_provenance
from ..system.credentials import list_secret_values, redact_secrets
from ..system.error_messages import format_one_line
from .footers import OTHERS_KEY, build_footer, split_footer
from .provenance import StoredSettings, select_provenances

METADATA_KEY = b"pixel_quorum"
MIN_ROWS_PER_GROUP = 128
MAX_ROWS_PER_GROUP = 2048
BYTES_PER_GROUP = 2 * 2**20
"""Reading one image reads its whole row group, and reading a column has a cost for each group."""
MAX_DICTIONARY_BYTES = 8 * BYTES_PER_GROUP
"""Beyond this size of a column's distinct values in a row group, Parquet stores repetitions."""
GROUPS_PER_READ = 8
IMAGE_SORT_KEYS = [("shard", "ascending"), ("key", "ascending")]
"""The order of the rows in a part."""


def build_table(
    rows: Sequence[dict[str, Any]], metadata: Mapping[str, Any], schema: pa.Schema
) -> pa.Table:
    """Convert rows into a table that carries their provenance.

    A missing column becomes null. Credentials are removed from `error`, which may quote URLs.
    """
    columns = {name: [row.get(name) for row in rows] for name in schema.names}
    if "error" in columns:
        columns["error"] = redact_secrets(columns["error"], list_secret_values(in_error=True))
    schema = schema.with_metadata({METADATA_KEY: encode_metadata(metadata)})
    return pa.Table.from_pydict(columns, schema=schema)


def encode_metadata(metadata: Mapping[str, Any]) -> bytes:
    """Encode provenance as JSON with sorted keys, so that equal provenance gives equal bytes."""
    return json.dumps(metadata, sort_keys=True).encode()


def get_provenances(rows: pa.Table) -> list[dict[str, Any]]:
    """Return the provenances that a table carries."""
    return split_footer(json.loads(rows.schema.metadata[METADATA_KEY]))


def parse_settings(rows: pa.Table) -> list[StoredSettings]:
    """Return the typed view of the provenances that a table carries."""
    return list(map(StoredSettings.parse, get_provenances(rows)))


def set_provenances(rows: pa.Table, provenances: Sequence[Mapping[str, Any]]) -> pa.Table:
    """Return the same rows with other provenances."""
    footer = {METADATA_KEY: encode_metadata(build_footer(provenances))}
    return rows.replace_schema_metadata((rows.schema.metadata or {}) | footer)


def drop_unused_provenances(rows: pa.Table) -> pa.Table:
    """Leave out the provenances without any row, whose rows would otherwise count as missing."""
    if OTHERS_KEY.encode() not in (rows.schema.metadata or {}).get(METADATA_KEY, b""):
        return rows
    fingerprints = rows["fingerprint"].unique().to_pylist()
    return set_provenances(rows, select_provenances(get_provenances(rows), fingerprints))


def serialize_table(table: pa.Table) -> bytes:
    """Encode a table as a compressed Parquet file with page checksums.

    The rows of an image stay in one row group, whose dictionary holds each heatmap once.
    """
    table = drop_unused_provenances(table)
    # The numbers in lists rarely repeat singly, and the compression finds whole repeated lists.
    flat_columns = [field.name for field in table.schema if not pa.types.is_nested(field.type)]
    buffer = io.BytesIO()
    with pq.ParquetWriter(
        buffer,
        table.schema,
        compression="zstd",
        write_page_checksum=True,
        use_dictionary=flat_columns,  # type: ignore[arg-type]
        dictionary_pagesize_limit=MAX_DICTIONARY_BYTES,
    ) as writer:
        for start, end in pairwise([0, *_find_group_ends(table)]):
            writer.write_table(table.slice(start, end - start))
    return buffer.getvalue()


def _find_group_ends(table: pa.Table) -> list[int]:
    """Divide a table into row groups, which end where the next image begins."""
    if len(table) <= MIN_ROWS_PER_GROUP:
        return [len(table)]
    fitting_rows = BYTES_PER_GROUP * len(table) // max(1, table.nbytes)
    group_size = min(max(MIN_ROWS_PER_GROUP, fitting_rows), MAX_ROWS_PER_GROUP)
    image_starts = np.arange(len(table))
    if "key" in table.column_names:
        image_starts = np.flatnonzero(np.diff(dictionary_encode(table["key"])[1], prepend=-1))
    boundaries = np.concatenate([image_starts, [len(table)]])
    ends = [0]
    while ends[-1] < len(table):
        ends.append(
            int(boundaries[boundaries.searchsorted(min(ends[-1] + group_size, len(table)))])
        )
    return ends[1:]


def get_part_prefix(rows: pa.Table) -> str:
    """Derive the start of a Parquet file's name from its dataset and its width, as in `pets-w049`.

    DuckDB takes the columns of the first file by name, and fails if a later file lacks any of them.
    The width sorts a dataset's files with fewer columns first. That includes the names without a
    width, which continue with a hexadecimal digit.

    The table must have a row. Without the column `dataset`, the prefix begins with "rows".
    """
    name = str(rows["dataset"][0]) if "dataset" in rows.column_names else "rows"
    safe_name = "".join(char if char.isalnum() or char in "-_" else "_" for char in name)
    return f"{safe_name}-w{rows.num_columns:03d}"


@contextmanager
def open_part(fs: fsspec.AbstractFileSystem, path: str) -> Iterator[pq.ParquetFile]:
    """Open a file of rows, and report any corruption that the `with` block runs into.

    Read it with `use_threads=False`. Arrow's threads may release a Python file or its bytes after
    the read has returned, which aborts the process if Python is exiting by then.

    Raises:
        UsageError: If the file is damaged or was not written by Pixel Quorum.
        OSError: If the file is missing or the storage fails.
    """
    try:
        # Arrow reads its own kind of file without the interpreter, so threads use several cores.
        with pa.OSFile(path) if type(fs) is LocalFileSystem else fs.open(path, "rb") as file:
            parquet = pq.ParquetFile(file, pre_buffer=False, page_checksum_verification=True)
            if METADATA_KEY not in (parquet.metadata.metadata or {}):
                raise UsageError(
                    f"{path} holds no rows of Pixel Quorum (it lacks our metadata). Move it "
                    "out of the run directory."
                )
            yield parquet
    except UsageError:
        raise
    except (pa.ArrowException, OSError, ValueError) as error:  # ValueError: bad UTF-8 or JSON.
        # Arrow raises OSError for a corrupt file too. Storage errors have an errno, except that
        # object stores report a missing file without one.
        if isinstance(error, FileNotFoundError) or (isinstance(error, OSError) and error.errno):
            raise
        raise UsageError(
            f"{path} is not a readable Parquet file ({format_one_line(error)}). Remove it and run "
            "the command again."
        ) from None


def read_table(
    fs: fsspec.AbstractFileSystem,
    path: str,
    columns: Sequence[str] | None = None,
    where: Mapping[str, Any] = MappingProxyType({}),
) -> pa.Table:
    """Read and validate the rows of one file.

    Rows of earlier releases are converted. Columns that the file lacks are skipped, and no row
    matches such a column in `where`. A damaged or foreign file raises `UsageError`.
    """
    with open_part(fs, path) as parquet:
        schema = parquet.schema_arrow
        footer = read_footer(schema)
        if _lacks_columns(schema, footer):
            table = version2.complete_rows(parquet.read(use_threads=False), json.loads(footer))
            table = _select_rows(table, columns, where)
        elif not where.keys() <= set(schema.names):
            table = schema.empty_table()
        elif fingerprints := _list_wrong_orders(schema, columns):
            needed = columns and list(dict.fromkeys([*columns, *ranked_orders.NEEDED_COLUMNS]))
            table = _read_matching_rows(parquet, _keep_present_columns(needed, schema), where)
            table = ranked_orders.withhold_wrong_orders(table, fingerprints)
            table = _select_rows(table, columns, {})
        else:
            table = _read_matching_rows(parquet, _keep_present_columns(columns, schema), where)
        table.validate(full=True)
        table = sampled_curves.hide_biased_areas(table)
        if not table.num_columns:  # It would lose its length if its metadata were replaced.
            return table
        return table.replace_schema_metadata(schema.metadata | {METADATA_KEY: footer})


def _lacks_columns(schema: pa.Schema, footer: bytes) -> bool:
    """Check whether a file needs `version2.complete_rows`, which is rare enough to be slow."""
    return "content" not in schema.names and version2.is_version2(json.loads(footer))


def has_wrong_orders(fs: fsspec.AbstractFileSystem, path: str) -> bool:
    """Check whether `read_table` may withhold orders of a file, whose bytes must not be copied."""
    with open_part(fs, path) as parquet:
        return bool(_list_wrong_orders(parquet.schema_arrow))


def _list_wrong_orders(schema: pa.Schema, columns: Sequence[str] | None = None) -> list[str]:
    """Return the fingerprints whose orders must be withheld, if these columns include orders."""
    reads_orders = columns is None or not ranked_orders.ORDER_COLUMNS.isdisjoint(columns)
    if not (reads_orders and ranked_orders.may_have_wrong_orders(schema)):
        return []
    return ranked_orders.list_ranking_fingerprints(split_footer(json.loads(read_footer(schema))))


def _select_rows(
    table: pa.Table, columns: Sequence[str] | None, where: Mapping[str, Any]
) -> pa.Table:
    """Filter a table in memory, as `read_table` filters a file."""
    for column, value in where.items():
        table = keep_matches(table, column, value) if column in table.column_names else table[:0]
    return table.select(_keep_present_columns(columns, table.schema))


def _read_matching_rows(
    parquet: pq.ParquetFile, columns: list[str], where: Mapping[str, Any]
) -> pa.Table:
    """Read a few row groups at a time, in order, which suits the read-ahead of a remote file."""
    if not where and columns and parquet.num_row_groups <= GROUPS_PER_READ:
        return parquet.read(columns, use_threads=False).select(columns)
    needed_columns = list(dict.fromkeys([*columns, *where]))
    batches = []
    groups = _find_candidate_groups(parquet.metadata, where)
    for start in range(0, len(groups), GROUPS_PER_READ):
        portion = groups[start : start + GROUPS_PER_READ]
        table = parquet.read_row_groups(portion, needed_columns, use_threads=False)
        for column, value in where.items():
            table = keep_matches(table, column, value)
        batches += table.select(columns).to_batches()
    schema = parquet.read_row_groups([], columns, use_threads=False).schema
    return pa.Table.from_batches(batches, schema).combine_chunks()


def _find_candidate_groups(footer: pq.FileMetaData, where: Mapping[str, Any]) -> list[int]:
    """Return the row groups whose minima and maxima do not rule out the values of `where`."""
    if not where:
        return list(range(footer.num_row_groups))
    paths = [footer.schema.column(index).path for index in range(footer.num_columns)]

    def may_hold(group: int, column: str, value: Any) -> bool:
        bounds = footer.row_group(group).column(paths.index(column)).statistics
        if value is None or bounds is None or not bounds.has_min_max:
            return True
        return any(
            bounds.min <= x <= bounds.max for x in (value if isinstance(value, list) else [value])
        )

    return [
        group
        for group in range(footer.num_row_groups)
        if all(may_hold(group, column, value) for column, value in where.items())
    ]


def iter_batches(
    fs: fsspec.AbstractFileSystem,
    path: str,
    rows: int,
    columns: Sequence[str] | None = None,
) -> Iterator[pa.RecordBatch]:
    """Read all rows of one file as `read_table` does, in batches of at most `rows` rows."""
    with open_part(fs, path) as parquet:
        schema = parquet.schema_arrow
        if _lacks_columns(schema, read_footer(schema)) or _list_wrong_orders(schema, columns):
            yield from read_table(fs, path, columns).to_batches(rows)
            return
        present_columns = _keep_present_columns(columns, schema)
        for batch in parquet.iter_batches(rows, columns=present_columns, use_threads=False):
            batch.validate(full=True)
            yield batch


def _keep_present_columns(columns: Sequence[str] | None, schema: pa.Schema) -> list[str]:
    """Return the requested columns that a schema has. None requests all columns."""
    names = schema.names
    return names if columns is None else [name for name in columns if name in names]


def read_metadata(fs: fsspec.AbstractFileSystem, path: str) -> dict[str, Any]:
    """Read the footer of one file."""
    return json.loads(read_encoded_metadata(fs, path))


def read_encoded_metadata(
    fs: fsspec.AbstractFileSystem,
    path: str,
) -> bytes:
    """Read the provenance of one file as JSON in the current format, without reading its rows."""
    with open_part(fs, path) as parquet:
        return read_footer(parquet.schema_arrow)


def read_footer(schema: pa.Schema) -> bytes:
    """Return a file's valid provenance in today's form. Call it within `open_part`."""
    return _upgrade_footer(schema.metadata[METADATA_KEY])


@lru_cache  # The many files that repeat a footer then share one object.
def _upgrade_footer(encoded: bytes) -> bytes:
    if not isinstance(footer := json.loads(encoded), dict):
        raise pa.ArrowInvalid("its metadata is not a mapping")  # `open_part` quotes this.
    try:
        provenances = split_footer(footer)
    except AttributeError, KeyError, TypeError:
        raise pa.ArrowInvalid(f"its {OTHERS_KEY} are damaged") from None
    return encode_metadata(build_footer(list(map(upgrade_provenance, provenances))))


def merge_tables(
    tables: Sequence[tuple[str, pa.Table]], schema: pa.Schema, *, exact_schema: bool = False
) -> pa.Table:
    """Concatenate tables whose columns may differ, because different releases wrote them.

    Each table comes with its path, for error messages. Missing columns become null. Without
    `exact_schema`, additional columns are kept and differing types are widened.
    """
    if tables and all(table.schema.equals(schema) for _, table in tables):
        merged = pa.concat_tables(table for _, table in tables)
        return merged.replace_schema_metadata(schema.metadata)
    common_schema = schema
    for path, table in tables:
        with _translate_schema_conflict(path):
            schemas = [common_schema, table.schema.remove_metadata()]
            common_schema = pa.unify_schemas(schemas, promote_options="permissive")
    empty = common_schema.empty_table()
    widened = [empty]
    for path, table in tables:
        with _translate_schema_conflict(path):
            pair = [empty, table.replace_schema_metadata(None)]
            widened.append(pa.concat_tables(pair, promote_options="permissive"))
    with _translate_schema_conflict(tables[-1][0] if tables else ""):
        merged = pa.concat_tables(widened)
        return merged.select(schema.names).cast(schema) if exact_schema else merged


@contextmanager
def _translate_schema_conflict(path: str) -> Iterator[None]:
    """Turn an Arrow error in the block into a UsageError that blames the file at `path`.

    Such an error means that the file's columns conflict with those of the run's other Parquet
    files.
    """
    try:
        yield
    except pa.ArrowException as error:
        raise UsageError(
            f"{path} does not fit the other parts ({format_one_line(error)}). Move it out of the "
            "run directory, and compute its rows again."
        ) from None


def drop_duplicate_rows(table: pa.Table, identity: Sequence[str]) -> pa.Table:
    """Of rows with equal identity columns, keep the first successful row, or else the first.

    The rows keep their order. A table without duplicates is returned itself.
    """
    keep = mark_preferred_rows(table, identity)
    return table if keep.all() else table.filter(pa.array(keep))


def mark_preferred_rows(table: pa.Table, identity: Sequence[str]) -> np.ndarray:
    """Return a mask of the first successful row, or else the first row, of each identity."""
    identity_code = np.zeros(len(table), np.int64)
    for column in identity:
        values, codes = dictionary_encode(table[column])
        identity_code = identity_code * (len(values) + 1) + codes
    if np.diff(np.sort(identity_code)).all():
        return np.ones(len(table), bool)
    is_failed = np.asarray(pc.fill_null(pc.not_equal(table["status"], "ok"), True))
    order = np.lexsort((is_failed, identity_code))  # The sort is stable, so earlier rows win ties.
    first_of_identity = np.flatnonzero(np.diff(identity_code[order], prepend=-1))
    keep = np.zeros(len(table), bool)
    keep[order[first_of_identity]] = True
    return keep


def to_float_array(column: pa.ChunkedArray) -> np.ndarray:
    """Convert a numeric or boolean column to float64, with NaN in place of null."""
    return pc.cast(column, pa.float64()).to_numpy(zero_copy_only=False).astype(np.float64)


def dictionary_encode(column: pa.ChunkedArray | pa.Array) -> tuple[pa.Array, np.ndarray]:
    """Replace the values of a column by integer codes.

    Returns:
        The distinct values, and for each row the index of its value. A null gets the index after
        the last value.
    """
    if isinstance(column, pa.ChunkedArray):
        column = column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
    if not pa.types.is_dictionary(column.type):
        column = column.dictionary_encode()
    values = column.dictionary
    codes = column.indices
    return values, np.asarray(pc.fill_null(codes, len(values)) if codes.null_count else codes)


def find_distinct_rows(
    table: pa.Table, columns: Sequence[str]
) -> tuple[list[tuple[Any, ...]], np.ndarray]:
    """Return the distinct tuples of some columns, and the index of each row's tuple among them.

    Python code can then decide once for all equal rows. A column that the table lacks is None.
    """
    present = table.column_names
    arrays = [table[x] if x in present else pa.nulls(len(table), pa.string()) for x in columns]
    code_R, n_codes = np.zeros(len(table), np.int64), 1
    for values, value_R in map(dictionary_encode, arrays):
        if n_codes * (len(values) + 1) >= 2**63:
            code_R, n_codes = dictionary_encode(pa.array(code_R))[1].astype(np.int64), len(table)
        code_R *= len(values) + 1
        code_R += value_R
        n_codes *= len(values) + 1
    _, code_R = dictionary_encode(pa.array(code_R))
    # The codes are numbered in the order of their first rows.
    first_rows = pa.array(np.flatnonzero(np.diff(np.maximum.accumulate(code_R), prepend=-1)))
    return list(zip(*(array.take(first_rows).to_pylist() for array in arrays), strict=True)), code_R


def mark_value(column: pa.ChunkedArray, value: Any) -> np.ndarray:
    """Return which entries of a column equal a value, without decoding a dictionary."""
    values, value_R = dictionary_encode(column)
    return value_R == pc.index(values, value).as_py()


def keep_matches(table: pa.Table, name: str, value: Any) -> pa.Table:
    """Keep the rows in which a column equals a value, or any value of a list."""
    column = table[name]
    matches = (
        pc.is_in(column, pa.array(value)) if isinstance(value, list) else pc.equal(column, value)
    )
    return table if pc.all(matches, skip_nulls=False).as_py() else table.filter(matches)
