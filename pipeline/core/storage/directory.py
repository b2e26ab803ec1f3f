"""Read the rows of a run directory, from all parts together or from a single part."""

import json
import logging
import posixpath
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, cast

import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from ..system.allocation import count_usable_cores
from . import parts
from .files import Storage
from .footers import split_footer
from .joined import JoinedDatasets
from .provenance import Provenance, StoredSettings
from .row_kind import RowKind

logger = logging.getLogger(__name__)


READ_THREADS = 16
"""The number of parts that are read in parallel. An object store is slow but very concurrent."""
STREAMED_PARTS = 4
"""Streaming is bound by decoding, and each reader needs memory for its wide columns."""
ROWS_PER_BATCH = 512
MAX_LISTING_ATTEMPTS = 5
"""How often the parts are listed and read if a concurrent rewrite keeps removing some of them."""


@dataclass(frozen=True)
class RunDir(Storage):
    """One table of rows in a run directory, which is a local path or an fsspec URL.

    Parts from earlier releases are converted to the current format while they are read. A damaged
    or foreign part raises UsageError.
    """

    kind: RowKind
    _metadata_by_path: dict[str, bytes] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )
    _settings_by_metadata: dict[bytes, list[StoredSettings]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def list_parts(self) -> list[str]:
        """Return the sorted names of the finished Parquet files, which may be an empty list."""
        names = self.list_names(self.kind.folder)
        return [name for name in names if name.endswith(".parquet") and not name.startswith(".")]

    def get_part_path(self, part: str) -> str:
        """Build the path of a part, which is one finished Parquet file of rows."""
        return self.path(self.kind.folder, part)

    def _name_protected_file(self, path: str) -> str | None:
        """Leave out the parts, which are checked when they are read."""
        is_part = path.startswith(self.get_part_path("")) and path.endswith(".parquet")
        return None if is_part else super()._name_protected_file(path)

    def read(self, columns: list[str] | None = None, **where: Any) -> pa.Table:
        """Read the rows of all parts as one table, without duplicates.

        A part is one finished Parquet file of rows. `where` filters by value, as in
        `method="gradcam"`. A successful row wins over its duplicates, and a column that an older
        part lacks is null. A directory without parts or an unknown column raises `UsageError`.
        """
        needed = columns and list(dict.fromkeys([*columns, *self.kind.identity_columns, "status"]))
        fields = [column for column in self.kind.schema if needed is None or column.name in needed]
        tables = self.map_part_paths(lambda path: (path, self.read_part(path, needed, where)))
        if not tables:
            raise UsageError(
                f"out={self.out}: The directory has no {self.kind.folder}. Run `{self.kind.job}` "
                "first."
            )
        all_rows = parts.merge_tables(tables, pa.schema(fields))
        if missing := [name for name in columns or () if name not in all_rows.column_names]:
            raise UsageError(
                f"out={self.out}: No row has the columns {', '.join(missing)}. Check the spelling "
                "of the column names. The standard columns are: "
                f"{', '.join(self.kind.schema.names)}."
            )
        rows = parts.drop_duplicate_rows(all_rows, self.kind.identity_columns)
        if n_duplicates := len(all_rows) - len(rows):
            logger.info(
                "out=%s: %d rows occur twice, and each counts only once. `pixel-quorum compact` "
                "removes the duplicates.",
                self.out,
                n_duplicates,
            )
        return rows.select(columns) if columns else rows

    def read_part(
        self,
        path: str,
        columns: Sequence[str] | None = None,
        where: Mapping[str, Any] = MappingProxyType({}),
    ) -> pa.Table:
        """Read the rows of one Parquet file, without adding the columns that it lacks.

        `path` comes from `get_part_path`, and `where` holds column values that the rows must have,
        or lists of such values.
        """
        table = parts.read_table(self.fs, path, columns, where)
        self._metadata_by_path[path] = parts.read_footer(table.schema)
        return table

    def read_rows(self, part: str, **where: Any) -> list[dict[str, Any]]:
        """Read some complete rows of one part (a Parquet file) as dictionaries.

        `part` is a file name, and `where` filters by value. Each row has all columns of the kind.
        """
        path = self.get_part_path(part)
        table = self.read_part(path, where=where)
        return parts.merge_tables([(path, table)], self.kind.schema).to_pylist()

    def iter_part_batches(self, part: str, columns: Sequence[str], rows: int) -> Iterator[pa.Table]:
        """Read one part (a Parquet file) in batches, to limit the memory in use.

        A batch has at most `rows` rows. A column that the part lacks is null.
        """
        path = self.get_part_path(part)
        schema = self._select_schema(columns)
        batches = parts.iter_batches(self.fs, path, rows, columns)
        for batch in batches:
            table = pa.Table.from_batches([batch])
            yield parts.merge_tables([(path, table)], schema, exact_schema=True)

    def read_all_metadata(self) -> list[Provenance]:
        """Return the provenances of every part, in the order of `list_parts`.

        A part has a provenance for each of its metrics, which records the settings that produced
        the rows. Equal footers share their dictionaries.
        """
        encoded = [
            self._metadata_by_path.get(self.get_part_path(x), b"") for x in self.list_parts()
        ]
        if not all(encoded):
            encoded = self.map_part_paths(self._read_encoded_metadata)
        joined = JoinedDatasets.load(self)

        def update(stored: Mapping[str, Any]) -> Mapping[str, Any]:
            provenance = joined.update_provenance(stored)
            if config := provenance.get("config"):
                return {**provenance, "config": self.update_command_settings(config)}
            return provenance

        decoded = {text: list(map(update, split_footer(json.loads(text)))) for text in set(encoded)}
        return cast(list[Provenance], [x for text in encoded for x in decoded[text]])

    def update_command_settings(self, settings: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return some stored settings as readers get them. A subclass may correct their paths."""
        return settings

    def read_stored_settings(
        self, fingerprints: Collection[str] | None = None
    ) -> list[StoredSettings]:
        """Return the typed view of each provenance, or of those that list some fingerprints.

        They have the order of `read_all_metadata`, and equal ones are one object.
        """
        provenances = self.read_all_metadata()
        distinct = {id(provenance): provenance for provenance in provenances}
        parsed = {key: StoredSettings.parse(provenance) for key, provenance in distinct.items()}
        return [
            stored
            for stored in (parsed[id(provenance)] for provenance in provenances)
            if fingerprints is None or any(x in fingerprints for x in stored.fingerprints.values())
        ]

    def index_stored_settings(self) -> dict[str, StoredSettings]:
        """Return, for each fingerprint, the last metadata that lists it."""
        return {
            fingerprint: stored
            for stored in self.read_stored_settings()
            for fingerprint in stored.fingerprints.values()
        }

    def read_part_settings(self, path: str) -> list[StoredSettings]:
        """Return the typed view of what one Parquet file stores. Equal files share it."""
        encoded = self._read_encoded_metadata(path)
        if encoded not in self._settings_by_metadata:
            provenances = self.read_part_provenances(path)
            self._settings_by_metadata[encoded] = list(map(StoredSettings.parse, provenances))
        return self._settings_by_metadata[encoded]

    def read_provenance(self, fingerprint: str) -> Provenance:
        """Return the last provenance that lists a fingerprint."""
        return cast(Provenance, self.index_stored_settings()[fingerprint].provenance)

    def read_settings(self, fingerprint: str) -> dict[str, Any]:
        """Return the settings of the rows with a fingerprint."""
        return self.read_provenance(fingerprint)["config"]

    def list_settings(self) -> list[dict[str, Any]]:
        """Return the settings of every provenance that has any."""
        return [stored["config"] for stored in self.read_all_metadata() if stored.get("config")]

    def read_part_provenances(self, path: str) -> list[dict[str, Any]]:
        """Read the provenances that are stored in one part, one for each of its metrics."""
        return split_footer(json.loads(self._read_encoded_metadata(path)))

    def _read_encoded_metadata(self, path: str) -> bytes:
        """Read a part's footer only once, because a part never changes."""
        if path not in self._metadata_by_path:
            encoded = parts.read_encoded_metadata(self.fs, path)
            self._metadata_by_path[path] = encoded
        return self._metadata_by_path[path]

    def map_part_tables[Result](
        self,
        columns: Sequence[str],
        function: Callable[[str, pa.Table], Result],
        part_names: Sequence[str] | None = None,
    ) -> list[Result]:
        """Read some columns of each part, and apply a function to them in parallel threads.

        `function` takes a part's file name and its table, in which missing columns are null. The
        results are in the order of the parts.
        """
        schema = self._select_schema(columns)

        def read_and_apply(path: str) -> Result:
            """Read one Parquet file, and pass its name and table to `function`."""
            table = self.read_part(path, schema.names)
            table = parts.merge_tables([(path, table)], schema, exact_schema=True)
            return function(posixpath.basename(path), table)

        return self.map_part_paths(read_and_apply, part_names)

    def map_batches[Result](
        self, columns: Sequence[str], function: Callable[[pa.Table], Result], fingerprint: str
    ) -> list[Result]:
        """Apply a function to the successful rows with a fingerprint, a few hundred at a time.

        Only the results are kept. Several threads call `function`, which may see a row twice.
        """
        needed = list(dict.fromkeys([*columns, "fingerprint", "status"]))

        readers = threading.Semaphore(STREAMED_PARTS)

        def apply(path: str) -> list[Result]:
            with readers:
                if not len(self.read_part(path, ["status"], {"fingerprint": fingerprint})):
                    return []
                batches = self.iter_part_batches(posixpath.basename(path), needed, ROWS_PER_BATCH)
                return [function(_keep_wanted(batch, fingerprint, columns)) for batch in batches]

        return [result for results in self.map_part_paths(apply) for result in results]

    def map_part_paths[Result](
        self, function: Callable[[str], Result], part_names: Sequence[str] | None = None
    ) -> list[Result]:
        """Apply a function to the path of each part (a Parquet file) in parallel threads.

        A concurrent rewrite may move the rows of a listed part into a new part. If a part has
        vanished, all parts are therefore listed and processed again. So `function` may see a part
        twice. If one of `part_names` is missing, or parts keep vanishing, `FileNotFoundError` is
        raised.
        """
        attempts_left = MAX_LISTING_ATTEMPTS
        while True:
            attempts_left -= 1
            names = self.list_parts() if part_names is None else part_names
            with ThreadPoolExecutor(self.count_read_threads()) as pool:
                try:
                    return list(pool.map(function, map(self.get_part_path, names)))
                except FileNotFoundError:
                    if part_names is not None or not attempts_left:
                        raise

    def count_read_threads(self) -> int:
        """Return how many parts to read at once. A mounted disk is mostly limited by the cores."""
        return min(READ_THREADS, 2 * count_usable_cores()) if self.is_local else READ_THREADS

    def _select_schema(self, columns: Sequence[str]) -> pa.Schema:
        """Return the kind's schema reduced to some columns."""
        return pa.schema([self.kind.schema.field(name) for name in columns])


def _keep_wanted(batch: pa.Table, fingerprint: str, columns: Sequence[str]) -> pa.Table:
    """Return some columns of the successful rows with a fingerprint, without a needless copy."""
    is_wanted = pc.and_(
        pc.equal(batch["fingerprint"], fingerprint), pc.equal(batch["status"], "ok")
    )
    batch = batch.select(list(columns))
    return batch if pc.all(is_wanted, skip_nulls=False).as_py() else batch.filter(is_wanted)
