"""Read the members of a sample, whether they lie in a tar, in separate files or in a table."""

import json
from collections.abc import Iterable
from functools import partial
from typing import Any, NamedTuple

import fsspec
import numpy as np

from .array_cache import ArrayCache
from .byte_ranges import read_range, read_with_retries
from .locations import to_local_path
from .samples import SampleRef
from .table_files import is_binary_type, read_cached_group

MAX_MERGED_GAP_BYTES = 4096
"""Members this close share one request, because reading headers and padding is cheaper."""

_downloads = ArrayCache("checked-samples", max_bytes=1 << 28)


class WholeFile(NamedTuple):
    """The location of a member that is a file of its own."""

    url: str


class TableCell(NamedTuple):
    """The location of a member in one row of a table.

    Attributes:
        row: The index of the row within its group.
        columns: Either one binary column, which holds the member's bytes, or other columns, whose
            values form a JSON member.
    """

    url: str
    group: int
    row: int
    columns: tuple[str, ...]


class ExtendedJson(NamedTuple):
    """The location of a JSON member to which annotations from another place are added.

    Attributes:
        original: The `MemberLocation` of the sample's own JSON, or None if it has none.
        fields: A JSON object whose fields are added, and replace fields of the same name.
    """

    original: Any
    fields: bytes


MemberLocation = tuple[int, int] | WholeFile | TableCell | ExtendedJson | bytes
"""Where a member is: (offset, size) in the sample's tar, a file, a table cell, or its bytes."""


def read_sample_members(ref: SampleRef, names: Iterable[str]) -> dict[str, bytes]:
    """Read some members of a sample.

    Raises:
        StorageUnavailableError: If the storage fails for more than about 30 seconds.
        ValueError: If a file has become shorter since it was indexed, or a table cell is empty.
    """
    locations = {name: ref.members[name] for name in names if name in ref.members}
    extended = {name: at for name, at in locations.items() if isinstance(at, ExtendedJson)}
    locations |= {name: at.original or b"{}" for name, at in extended.items()}
    # `isinstance` would also match the named tuples.
    spans = {name: span for name, span in locations.items() if type(span) is tuple}
    from_tar = _read_spans(ref, spans)
    contents = {
        name: from_tar[name] if name in from_tar else read_external_member(location)
        for name, location in locations.items()
    }
    return contents | {
        name: _add_fields(contents[name], at.fields) for name, at in extended.items()
    }


def read_member_start(ref: SampleRef, name: str, n_bytes: int) -> bytes:
    """Read the first bytes of a member. A cell of a table is read whole."""
    location = ref.members[name]
    if type(location) is tuple:
        return read_tar_members(ref.url, [(location[0], min(location[1], n_bytes))])[0]
    if not isinstance(location, WholeFile):
        return read_external_member(location)
    return _read_file(location.url, start=0, end=n_bytes)


def read_tar_members(url: str, spans: list[tuple[int, int]]) -> list[bytes]:
    """Read members of a tar by their offsets, fetching neighbouring members in one request.

    Each span is an offset and a size in bytes. The result has the order of `spans`.

    Raises:
        StorageUnavailableError: If the storage keeps failing.
        ValueError: If the tar is shorter than the spans require.
    """
    chunks = {
        start: read_with_retries(partial(_read_url_range, url, start, end), url)
        for start, end in _merge_nearby_spans(spans)
    }
    contents = []
    for offset, size in spans:
        chunk_start = max(start for start in chunks if start <= offset)
        begin = offset - chunk_start
        contents.append(chunks[chunk_start][begin : begin + size])
    return contents


def read_external_member(location: WholeFile | TableCell | bytes) -> bytes:
    """Read a member that does not lie in a tar.

    Raises:
        StorageUnavailableError: If the storage keeps failing.
        ValueError: If the table cell of an image is empty.
    """
    if isinstance(location, bytes):
        return location
    if isinstance(location, WholeFile):
        return _read_file(location.url)
    return _read_table_cell(location)


def _read_spans(ref: SampleRef, spans: dict[str, Any]) -> dict[str, bytes]:
    """Read members from a sample's tar, or from the cache if an earlier download was kept."""
    keys = {}
    if ref.stamp and to_local_path(ref.url) is None:
        keys = {name: [repr((ref.url, ref.stamp, span)).encode()] for name, span in spans.items()}
    cached = {name: _downloads.read(key) for name, key in keys.items()}
    contents = {name: values.tobytes() for name, values in cached.items() if values is not None}
    missing = {name: span for name, span in spans.items() if name not in contents}
    contents.update(zip(missing, read_tar_members(ref.url, list(missing.values())), strict=True))
    if ref.keeps_download:
        for name in keys.keys() & missing:
            _downloads.write(keys[name], np.frombuffer(contents[name], np.uint8))
    return contents


def _add_fields(content: bytes, fields: bytes) -> bytes:
    """Merge two JSON objects. An earlier `box_error` is dropped, as the boxes are replaced."""
    record = json.loads(content)
    if not isinstance(record, dict):
        raise ValueError("The sample's JSON is not an object. Correct it, or remove it.")
    record.pop("box_error", None)
    return json.dumps(record | json.loads(fields), sort_keys=True, ensure_ascii=False).encode()


def _merge_nearby_spans(spans: list[tuple[int, int]]) -> list[list[int]]:
    """Turn (offset, size) pairs into sorted [start, end] ranges, joining ranges that lie close."""
    ranges: list[list[int]] = []
    for offset, size in sorted(spans):
        if ranges and offset - ranges[-1][1] <= MAX_MERGED_GAP_BYTES:
            ranges[-1][1] = max(ranges[-1][1], offset + size)
        else:
            ranges.append([offset, offset + size])
    return ranges


def _read_url_range(url: str, start: int, end: int) -> bytes:
    """Make one attempt to read a byte range of a file."""
    fs, path = fsspec.core.url_to_fs(url)
    return read_range(fs, path, start, end)


def _read_file(url: str, **span: int) -> bytes:
    """Read a file or a span of it, and retry while the storage fails."""
    fs, path = fsspec.core.url_to_fs(url)
    return read_with_retries(partial(fs.cat_file, path, **span), url)


def _read_table_cell(cell: TableCell) -> bytes:
    """Return the bytes in a table's binary cell, or a row's other values as a JSON object."""
    table = read_cached_group(cell.url, cell.group, cell.columns)
    if len(cell.columns) > 1 or not is_binary_type(table.schema.field(0).type):
        record = table.slice(cell.row, 1).to_pylist()[0]
        return json.dumps(record, default=str).encode()
    content = table.column(0)[cell.row].as_py()
    if content is None:
        raise ValueError(
            "The table has no bytes for this image. Save the table with its images embedded "
            "(embed_external_files in the datasets library)."
        )
    return content
