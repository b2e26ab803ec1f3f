"""Where the members of a sample lie, and their bytes: in a tar, in files of their own, in tables.

Storage that fails for a moment is asked again.
"""

import datetime
import json
import os
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import lru_cache
from threading import Lock
from typing import Any, NamedTuple, TypeVar

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq

from pipeline.data import SampleRef, StorageUnavailableError
from pipeline.data.shard_listing import to_local_path
from pipeline.errors import UsageError
from pipeline.system.error_messages import format_one_line
from pipeline.system.retry import call_with_retries

Result = TypeVar("Result")
RETRY_DELAYS_S: tuple[float, ...] = (0.5, 1, 2, 4, 8, 15)
"""Seconds between tries, some 30 in all: a remount, a renamed file, a busy store come back."""
MAX_MERGED_GAP_BYTES = 4096
"""Bytes between two members, headers and padding, that cost less than another request."""
READ_AHEAD_BYTES = 1536
"""Bytes read at a header: it, the data of a small member, the next header."""
MAX_CACHED_ROW_GROUPS = 6
"""Row groups of a column that a process keeps: neighbours are read one after the other."""
TABLE_SUFFIXES = (".parquet", ".arrow")
_LASTING = (ValueError, PermissionError, IsADirectoryError, NotADirectoryError)
_STAMPS = ("ETag", "etag", "md5Hash", "LastModified", "Last-Modified", "last_modified", "mtime")
_STAMPS += ("blob_id", "xet_hash")  # of hf://


class WholeFile(NamedTuple):
    """A file that is the member."""

    url: str


class TableCell(NamedTuple):
    """A value in a table: a member with the bytes of an image, or, of several columns, their values
    as JSON."""

    url: str
    group: int
    row: int
    columns: tuple[str, ...]


MemberLocation = tuple[int, int] | WholeFile | TableCell | bytes
"""Offset and size in the sample's tar, a file, a cell of a table, or the content itself."""


def read_sample_members(ref: SampleRef, names: Iterable[str]) -> dict[str, bytes]:
    """The bytes of those of a sample's members that it has.

    Raises Unreadable where the storage fails for longer than some 30 seconds, ValueError where a
    file is shorter than it was, or a cell empty.
    """
    places = {name: ref.members[name] for name in dict.fromkeys(names) if name in ref.members}
    spans = {name: place for name, place in places.items() if type(place) is tuple}
    found = dict(zip(spans, read_tar_members(ref.url, list(spans.values())), strict=True))
    return {
        name: found[name] if name in found else read_external_member(place)
        for name, place in places.items()
    }


def read_tar_members(url: str, places: list[tuple[int, int]]) -> list[bytes]:
    """Members of a tar by (offset, size): just their bytes, neighbours in one request."""
    spans: list[list[int]] = []
    for offset, size in sorted(places):
        if spans and offset - spans[-1][1] <= MAX_MERGED_GAP_BYTES:
            spans[-1][1] = max(spans[-1][1], offset + size)
        else:
            spans.append([offset, offset + size])
    fetched = {
        span[0]: read_with_retries(
            lambda of=span: read_range(*fsspec.core.url_to_fs(url), *of), url
        )
        for span in spans
    }
    starts = [max(start for start in fetched if start <= offset) for offset, _ in places]
    return [
        fetched[start][offset - start : offset - start + size]
        for start, (offset, size) in zip(starts, places, strict=True)
    ]


def read_range(fs: fsspec.AbstractFileSystem, path: str, start: int, end: int) -> bytes:
    """A range of a file; a server that ignores ranges, or a file cut short, raises ValueError."""
    if start == end:  # no store answers an empty range
        return b""
    # hf:// reads through a file, which would fetch 5 MB ahead
    exact = {"cache_type": "none"} if fs.protocol == "hf" else {}
    content: Any = fs.cat_file(path, start=start, end=end, **exact)
    if len(content) != end - start:
        raise ValueError(f"{path}: asked for {end - start} bytes at {start}, got {len(content)}")
    return content


def read_external_member(place: WholeFile | TableCell | bytes) -> bytes:
    """What is not in the sample's tar."""
    if isinstance(place, bytes):
        return place
    if isinstance(place, WholeFile):
        return read_with_retries(lambda: _whole(place.url), place.url)
    table = _group(place.url, place.group, place.columns).read()
    if len(place.columns) > 1 or not is_binary_type(table.schema.field(0).type):
        return json.dumps(table.slice(place.row, 1).to_pylist()[0], default=str).encode()
    found = table.column(0)[place.row].as_py()
    if found is None:
        raise ValueError("the table has no bytes of this image (embed them: embed_external_files)")
    return found


def _whole(url: str) -> bytes:
    fs, path = fsspec.core.url_to_fs(url)
    content: Any = fs.cat_file(path)
    return content


def read_with_retries(action: Callable[[], Result], url: str) -> Result:
    """Do it, again after each of PAUSES_S where the storage fails.

    Raises Unreadable when it still fails; ValueError, which is said of the bytes, passes at once.
    """
    lasting = (*_LASTING, *(() if to_local_path(url) else (FileNotFoundError,)))
    try:
        return call_with_retries(
            action, delays_s=RETRY_DELAYS_S, is_transient=lambda e: not isinstance(e, lasting)
        )
    except ValueError:
        raise
    except Exception as error:  # stores' clients have errors of their own
        said = f"{type(error).__name__}: {format_one_line(error)}"
        raise StorageUnavailableError(f"{url} cannot be read now: {said}") from error


@dataclass
class RangeReader:
    """A file of `size` bytes read in pieces; `stamp` changes when the file does, None if unknown.

    `fetch(start, end)` reads bytes; `stride`: how much to read at once where all is read.
    """

    size: int
    stamp: str | None
    fetch: Callable[[int, int], bytes]
    stride: int
    _start: int = field(default=0, init=False)
    _held: bytes = field(default=b"", init=False)

    def read(self, place: int, length: int) -> bytes:
        """Up to `length` bytes from `place`, fewer at the file's end."""
        length = max(0, min(length, self.size - place))
        first = place - self._start
        if first < 0 or first + length > len(self._held):
            end = min(place + max(length, READ_AHEAD_BYTES), self.size)
            self._start, first = place, 0
            self._held = self.fetch(place, end) if end > place else b""
            if len(self._held) < length:
                raise ValueError(f"got {len(self._held)} of {length} bytes at byte {place}")
        return self._held[first : first + length]


@contextmanager
def open_range_reader(url: str) -> Iterator[RangeReader]:
    """Open a shard; raises whatever its storage does, UsageError where it is no regular file."""
    path = to_local_path(url)
    if path is None:
        fs, name = fsspec.core.url_to_fs(url)
        info = fs.info(name)
        if info.get("type") == "directory":
            raise IsADirectoryError(21, "Is a directory")
        if info.get("size") is None:
            raise UsageError(f"dataset.shards: {url} does not tell its size; copy it to a disk")

        def from_store(start: int, end: int) -> bytes:
            return read_with_retries(lambda: read_range(fs, name, start, end), url)

        yield RangeReader(info["size"], get_file_stamp(info), from_store, 4 << 20)
        return
    mode = os.stat(path).st_mode
    if not stat.S_ISREG(mode) and not stat.S_ISDIR(mode):  # opening a FIFO would block
        raise UsageError(f"dataset.shards: {url} is no regular file; name a tar")
    with open(path, "rb", buffering=0) as file:
        handle = file.fileno()
        found = os.fstat(handle)
        stamp = f"{found.st_size}-{found.st_mtime_ns}"
        yield RangeReader(
            found.st_size, stamp, lambda start, end: os.pread(handle, end - start, start), 1 << 20
        )


def get_file_stamp(info: Mapping[str, Any]) -> str | None:
    """What changes when a store's file does, by its listing; None where that does not tell."""
    known = [info[name] for name in _STAMPS if info.get(name)]
    if not known and isinstance(info.get("created"), datetime.datetime):
        known = [info["created"].isoformat()]
    return "-".join(map(str, [info["size"], *known])) if known else None


def is_binary_type(kind: pa.DataType) -> bool:
    """Whether values are strings of bytes, as encoded images are."""
    return pa.types.is_binary(kind) or pa.types.is_large_binary(kind)


def is_string_type(kind: pa.DataType) -> bool:
    """Whether values are text, also where each is kept once."""
    if pa.types.is_dictionary(kind):
        kind = kind.value_type
    return pa.types.is_string(kind) or pa.types.is_large_string(kind)


class TableFile:
    """A Parquet file, or an Arrow file as `datasets` saves it: rows in groups."""

    def __init__(self, url: str):
        self.url = url
        if url.endswith(".arrow"):
            batches = self._batches()
            self.schema: pa.Schema = batches[0].schema
            self.group_sizes: Sequence[int] = [len(batch) for batch in batches]
        else:
            meta = _metadata(url)
            self.schema = meta.schema.to_arrow_schema()
            self.group_sizes = [meta.row_group(i).num_rows for i in range(meta.num_row_groups)]

    def read_group(self, group: int, columns: Sequence[str]) -> pa.Table:
        """Columns, or fields such as image.bytes, of a row group, flat."""
        if self.url.endswith(".arrow"):
            table = pa.Table.from_batches([self._batches()[group]])
        else:
            with fsspec.open(self.url, "rb") as file:
                found = pq.ParquetFile(file, metadata=_metadata(self.url))
                table = found.read_row_group(group, columns=list(columns))
        return pa.table([_field(table, name) for name in columns], list(columns))

    def _batches(self) -> list[pa.RecordBatch]:
        """Of a stream, as `datasets` writes it, or of a file."""
        path = to_local_path(self.url)
        if path is None:
            with fsspec.open(self.url, "rb") as file:
                source = pa.py_buffer(file.read())  # type: ignore[union-attr]
        else:
            source = pa.memory_map(path)
        try:
            return list(pa.ipc.open_stream(source))
        except pa.ArrowInvalid:
            found = pa.ipc.open_file(source)
            return [found.get_batch(i) for i in range(found.num_record_batches)]


def _field(table: pa.Table, name: str) -> pa.ChunkedArray:
    """A column by its name, or a field of a struct by both."""
    if name in table.column_names:
        return table.column(name)
    name, _, part = name.partition(".")
    column = table.column(name)
    return column.flatten()[column.type.get_field_index(part)]  # null where the struct is


@lru_cache(maxsize=256)
def _metadata(url: str) -> pq.FileMetaData:
    def read() -> pq.FileMetaData:
        with fsspec.open(url, "rb") as file:
            return pq.read_metadata(file)

    return read_with_retries(read, url)


class _Group:
    """Columns of a row group, read once, whichever threads want them; where it fails, all who wait
    are told, and whoever comes later tries again."""

    def __init__(self, url: str, group: int, columns: tuple[str, ...]):
        self._asked, self._lock = (url, group, columns), Lock()
        self._found: Future[pa.Table] | None = None

    def read(self) -> pa.Table:
        url, group, columns = self._asked
        with self._lock:
            mine = self._found is None
            found = self._found = self._found or Future()
        if mine:
            try:
                found.set_result(
                    read_with_retries(lambda: TableFile(url).read_group(group, columns), url)
                )
            except BaseException as error:
                self._found = None
                found.set_exception(error)
        return found.result()


_group = lru_cache(maxsize=MAX_CACHED_ROW_GROUPS)(_Group)
