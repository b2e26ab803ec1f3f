"""A run directory: its files, what its parts hold, read by everybody, and the kinds of rows that
they are."""

import json
import logging
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import import_module
from types import MappingProxyType
from typing import Any, TypeVar

import fsspec
import pyarrow as pa

from pipeline.compat.old_rows import METADATA_KEY, MIGRATED_KEY, RowMigration
from pipeline.errors import UsageError
from pipeline.storage import parts
from pipeline.system.files import write_atomically
from pipeline.system.retry import call_with_retries

logger = logging.getLogger(__name__)

Result = TypeVar("Result")

THREADS = 16
"""Parts read at once: an object store answers slowly, but many."""
RELISTINGS = 5
IMAGE_SORT_KEYS = [("shard", "ascending"), ("key", "ascending")]
TEMPORARY_NAME_PATTERN = re.compile(r"\.(.+)\.[0-9a-f]{32}")
"""What a file that is to have the name in it is called while it is written."""
AZURE = {"abfs", "abfss", "az"}
TAKEN = {"412", "PreconditionFailed", "ConditionalRequestConflict", "BlobAlreadyExists"}


@dataclass(frozen=True)
class Storage:
    """A folder by its path or fsspec URL, and files in it that are whole or absent, never half:
    locally `disk` writes them, in an object store each is one put.

    `fs`: the file system that holds it; `is_local`: whether that is a mounted one.
    """

    out: str
    fs: fsspec.AbstractFileSystem = field(init=False, repr=False, compare=False)
    is_local: bool = field(init=False, repr=False, compare=False)
    _folder: str = field(init=False, repr=False, compare=False)
    _new: Mapping[str, Any] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        fs, folder = fsspec.core.url_to_fs(self.out)
        protocols = {fs.protocol} if isinstance(fs.protocol, str) else {*fs.protocol}
        # Azure's file system takes no `mode`, and would write over what is there
        new = {"overwrite": False} if AZURE & protocols else {"mode": "create"}
        found = {"fs": fs, "is_local": "file" in protocols, "_folder": folder, "_new": new}
        for name, value in found.items():
            object.__setattr__(self, name, value)

    def path(self, *parts: str) -> str:
        """A path below the folder, as `fs` knows it."""
        return posixpath.join(self._folder, *parts)

    def location(self, *parts: str) -> str:
        """Where a file below the folder is, as people and other commands take it."""
        return self.path(*parts) if self.is_local else posixpath.join(self.out.rstrip("/"), *parts)

    def list_names(self, *parts: str, include_temporary: bool = False) -> list[str]:
        """Names in a folder below, sorted; none where there is no such folder. `unfinished`: those
        too that files have while they are written, or have kept since that was interrupted."""
        self.fs.invalidate_cache()
        try:
            found = sorted(map(posixpath.basename, self.fs.ls(self.path(*parts), detail=False)))
        except FileNotFoundError:
            return []
        return (
            found
            if include_temporary
            else [name for name in found if not TEMPORARY_NAME_PATTERN.fullmatch(name)]
        )

    def read_optional_json(self, name: str, kind: Callable[[], Result]) -> Result:
        """What a small JSON file of the folder says that one can do without: an empty `kind` where
        there is none, or nothing is to be made of it."""
        path, none = self.path(name), kind()
        try:
            found = json.loads(call_with_retries(lambda: self.fs.cat_file(path)))  # type: ignore[arg-type]
            if isinstance(found, type(none)):
                return found
            logger.warning("%s is damaged: taken as not there", path)
        except FileNotFoundError:
            pass
        except ValueError as error:
            logger.warning("%s is damaged (%s): taken as not there", path, error)
        return none

    def write(self, path: str, content: bytes) -> None:
        """Write a whole file or nothing, durably."""
        if self.is_local:
            write_atomically(path, content)
        else:
            self.fs.pipe_file(path, content)

    def create(self, path: str, content: bytes) -> None:
        """Write a file that nobody has written; of many at once, one succeeds.

        Raises FileExistsError for the others.
        """
        if self.is_local:
            write_atomically(path, content, exclusive=True)
            return
        try:
            self.fs.pipe_file(path, content, **self._new)
        except Exception as error:
            if not isinstance(error, FileExistsError) and _taken(error):
                raise FileExistsError(path) from error
            raise

    def remove(self, path: str) -> None:
        """Remove a file, unless another, or an earlier try, already has."""
        with suppress(FileNotFoundError):
            call_with_retries(lambda: self.fs.rm_file(path))


def _taken(error: BaseException | None) -> bool:
    """Whether a store has refused to create what is there, whatever it calls that: AWS names the
    condition that failed, others only answer with a status, and each client has its own error."""
    while error is not None:
        response = getattr(error, "response", None)
        said = response if isinstance(response, dict) else {}
        codes = {getattr(error, name, None) for name in ("code", "status", "status_code")}
        codes |= {said.get("ResponseMetadata", {}).get("HTTPStatusCode")}
        codes |= {said.get("Error", {}).get("Code"), getattr(error, "error_code", None)}
        if {str(code) for code in codes} & TAKEN:
            return True
        error = error.__cause__
    return False


@dataclass(frozen=True)
class RowKind:
    """A kind of rows: the study that they belong to, the folder of their parts, their columns, the
    one that tells apart the rows of one image and fingerprint, and the job that makes them."""

    study: str
    folder: str
    schema: pa.Schema
    variant_column: str
    job: str

    @property
    def identity_columns(self) -> list[str]:
        """Columns that make a row one and the same."""
        return ["shard", "key", "fingerprint", self.variant_column]

    def detect_legacy_format(self, schema: pa.Schema) -> RowMigration | None:
        """What has been renamed since a file of this schema was written; None where nothing was.

        Parts of version 2 lack `content`; their study knows what they mean today.
        """
        said = (schema.metadata or {}).get(METADATA_KEY, b"")
        if "content" in schema.names or not re.search(rb'"schema_version": [12]\b', said):
            return None
        return import_module(f"..compat.version2_{self.study}", __package__).build_migration(said)


@dataclass(frozen=True)
class RunDir(Storage):
    """A run directory, a local path or an fsspec URL, and the kind of rows wanted of it."""

    kind: RowKind

    def list_parts(self) -> list[str]:
        """Names of parts."""
        names = self.list_names(self.kind.folder)
        return [name for name in names if name.endswith(".parquet") and name[0] != "."]

    def read(self, columns: list[str] | None = None, **where: Any) -> pa.Table:
        """Rows of all parts that are `where`, each identity once. Raises UsageError without parts.

        Columns of the kind that a part lacks, since it is older, are null there.
        """
        wanted = columns and list(dict.fromkeys([*columns, *self.kind.identity_columns, "status"]))
        known = [f for f in self.kind.schema if wanted is None or f.name in wanted]
        tables = self.map_part_paths(lambda path: (path, self.read_part(path, wanted, where)))
        if not tables:
            folder, job = self.kind.folder, self.kind.job
            raise UsageError(f"out={self.out}: no {folder} there; run {job} first")
        every = parts.merge_tables(tables, pa.schema(known))
        if columns and (lacking := [c for c in columns if c not in every.column_names]):
            raise UsageError(f"out={self.out}: no row has the columns {', '.join(lacking)}")
        rows = parts.drop_duplicate_rows(every, self.kind.identity_columns)
        if repeated := len(every) - len(rows):
            logger.warning("out=%s: %d rows occur twice; each counts once", self.out, repeated)
        return rows.select(columns) if columns else rows

    def map_part_tables(
        self,
        columns: Sequence[str],
        function: Callable[[str, pa.Table], Result],
        part_names: Sequence[str] | None = None,
    ) -> list[Result]:
        """What `look` makes of each part, given its name and just these columns of the kind, null
        where it is older; of all parts, or those of `names`."""
        return self.map_part_paths(
            lambda path: function(posixpath.basename(path), self._columns(path, columns)),
            part_names,
        )

    def _columns(self, path: str, columns: Sequence[str]) -> pa.Table:
        schema = pa.schema([self.kind.schema.field(name) for name in columns])
        table = parts.read_table(
            self.fs, path, columns, detect_legacy_format=self.kind.detect_legacy_format
        )
        mark = {MIGRATED_KEY: b"1"} if MIGRATED_KEY in (table.schema.metadata or {}) else None
        return parts.merge_tables(
            [(path, table)], schema, exact_schema=True
        ).replace_schema_metadata(mark)

    def iter_part_batches(self, part: str, columns: Sequence[str], rows: int) -> Iterator[pa.Table]:
        """Just these columns of a part, null where it is older, so many rows at a time."""
        path = self.path(self.kind.folder, part)
        schema = pa.schema([self.kind.schema.field(name) for name in columns])
        for batch in parts.iter_batches(
            self.fs, path, rows, columns, self.kind.detect_legacy_format
        ):
            yield parts.merge_tables(
                [(path, pa.Table.from_batches([batch]))], schema, exact_schema=True
            )

    def read_rows(self, part: str, **where: Any) -> list[dict[str, Any]]:
        """Whole rows of one part whose columns equal `where`, such as shard= and key=."""
        path = self.path(self.kind.folder, part)
        table = self.read_part(path, where=where)
        return parts.merge_tables([(path, table)], self.kind.schema).to_pylist()

    def read_all_metadata(self) -> list[dict[str, Any]]:
        """What the parts say of how they were made, one entry a part."""
        return self.map_part_paths(self.read_part_metadata)

    def read_part_metadata(self, path: str) -> dict[str, Any]:
        """What a part says of how it was made."""
        return parts.read_metadata(self.fs, path, self.kind.detect_legacy_format)

    def read_part(
        self,
        path: str,
        columns: Sequence[str] | None = None,
        where: Mapping[str, Any] = MappingProxyType({}),
    ) -> pa.Table:
        """A part's rows that are `where`, of `columns` those that it has."""
        return parts.read_table(self.fs, path, columns, where, self.kind.detect_legacy_format)

    def map_part_paths(
        self, function: Callable[[str], Result], part_names: Sequence[str] | None = None
    ) -> list[Result]:
        """What `look` makes of each part's path, some at a time, in the order of names. One that
        a rewrite has removed meanwhile is in others, so all are listed anew."""
        attempts = RELISTINGS
        while True:
            attempts -= 1
            found = self.list_parts() if part_names is None else part_names
            paths = [self.path(self.kind.folder, name) for name in found]
            with ThreadPoolExecutor(THREADS) as pool:
                try:
                    return list(pool.map(function, paths))
                except FileNotFoundError:
                    if part_names is not None or not attempts:
                        raise


def get_part_prefix(rows: pa.Table) -> str:
    """Of a part's name: the data set's, as far as it is one for a file."""
    name = str(rows["dataset"][0]) if "dataset" in rows.column_names else "rows"
    return "".join(c if c.isalnum() or c in "-_" else "_" for c in name)
