"""Write a table as Parquet files, with a series of files for each result."""

import io
from collections import Counter
from collections.abc import Iterable, Sequence
from fnmatch import filter as match_names
from tempfile import SpooledTemporaryFile
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from ...core.storage import Storage
from .folders import name_folder
from .selection import RowSelection
from .write_errors import wrap_write_errors, write_file

BYTES_PER_FILE = 100_000_000
MAX_BUFFERED_BYTES = 4_000_000
"""A larger file waits on the local disk until it is complete."""


class TableWriter:
    """Replaces the rows that a selection covers in `<folder>/<what>-<result>-<number>.parquet`.

    `folder` holds the parts of a path within `storage`.
    """

    def __init__(self, what: str, selection: RowSelection, storage: Storage, folder: Sequence[str]):
        self._what = what
        self._selection = selection
        self._storage = storage
        self._folder = folder
        self._open_files: dict[str, tuple[Any, pq.ParquetWriter]] = {}
        self._n_files = Counter[str]()
        self.n_rows = self.total_bytes = 0

    def run(self, batches: Iterable[pa.Table]) -> None:
        """Write the parts of a table, after removing the earlier rows that they replace."""
        pattern = f"{self._what}-*{'[0-9]' * 5}.parquet"
        self._storage.written_files.check_replaceable(["/".join([*self._folder, pattern])])
        for name in match_names(self._storage.list_names(*self._folder), pattern):
            with wrap_write_errors(self._storage, name):
                self._remove_covered_rows(self._storage.path(*self._folder, name))
        for batch in batches:
            for fingerprint in pc.unique(batch["fingerprint"]).to_pylist():
                self._append(batch.filter(pc.equal(batch["fingerprint"], fingerprint)))
            self.n_rows += len(batch)
        for series in list(self._open_files):
            self._close_file(series)

    def _remove_covered_rows(self, path: str) -> None:
        """Remove a file, or some of its rows if it has several results, as in earlier releases."""
        columns = ["method", "fingerprint"]
        with self._storage.fs.open(path, "rb") as file:
            names = pq.read_table(file, columns=columns, read_dictionary=columns)
            results = names.unify_dictionaries().group_by(columns).aggregate([]).to_pylist()
            kept = [row["fingerprint"] for row in results if not self._selection.covers(**row)]
            if len(kept) == len(results):
                return
            content = io.BytesIO()
            if kept:
                rows = pq.read_table(file, filters=[("fingerprint", "in", kept)])
                with _open_parquet(content, rows.schema) as writer:
                    writer.write_table(rows)
        if kept:
            write_file(self._storage, path, content.getvalue())
        else:
            self._storage.remove(path)

    def _append(self, rows: pa.Table) -> None:
        """Add rows of one result to its current file."""
        series = name_folder(rows["method"][0].as_py(), None, rows["fingerprint"][0].as_py())
        if series not in self._open_files:
            file = SpooledTemporaryFile(MAX_BUFFERED_BYTES)  # noqa: SIM115
            self._open_files[series] = file, _open_parquet(file, rows.schema)
        file, writer = self._open_files[series]
        writer.write_table(rows)
        if file.tell() > BYTES_PER_FILE:
            self._close_file(series)

    def _close_file(self, series: str) -> None:
        file, writer = self._open_files.pop(series)
        with file:
            writer.close()
            file.seek(0)
            content = file.read()
        name = f"{self._what}-{series}-{self._n_files[series]:05}.parquet"
        write_file(self._storage, self._storage.path(*self._folder, name), content)
        self._n_files[series] += 1
        self.total_bytes += len(content)


def _open_parquet(file: Any, schema: pa.Schema) -> pq.ParquetWriter:
    """Open a writer that leaves out Arrow's schema, so that readers get plain texts."""
    repeating = [column.name for column in schema if column.type != pa.float32()]
    return pq.ParquetWriter(
        file,
        schema,
        compression="zstd",
        use_dictionary=repeating,  # type: ignore[arg-type]
        store_schema=False,
    )
