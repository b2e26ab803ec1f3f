"""Load the index of a tar from the cache or from a file beside the tar, or else scan the tar."""

import hashlib
import json
import tarfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import fsspec
import pyarrow as pa

from ...core.system.cache_directory import get_cache_directory
from ...core.system.file_stamps import is_lasting
from ...core.system.files import write_atomically
from ..byte_ranges import RangeReader, open_range_reader
from ..cache_files import prepend_checksum, strip_checksum
from ..locations import to_local_path, translate_storage_errors
from ..shard_index import INDEX_SCHEMA, ShardIndex
from .tar_scan import scan_tar

INDEX_FORMAT_VERSION = 5
"""A part of every cache file's name. Increase it when a change alters the result of a scan."""
INDEX_SUFFIX = ".index"
"""The suffix of the index file that `pixel-quorum pack` writes beside each tar."""

IndexContent = tuple[pa.RecordBatch, dict[str, Any]]
"""The stored form of an index: a table with `INDEX_SCHEMA`, and JSON metadata with the keys
`extensions` and `left_out`."""


def load_tar_index(url: str, shard: str, *, by_file: bool = False) -> ShardIndex:
    """Load the index of a tar, scanning the tar only if no stored index is up to date.

    The index is saved in the cache, if the tar has a stamp and the cache is writable.

    With `by_file`, each file is a sample of its own, with its whole path as the key.

    Raises:
        NotSeekableError: If the file is compressed or cannot be read by byte range.
        UsageError: If the file cannot be read, is not an intact tar, or contains a member twice.
    """
    with translate_storage_errors("dataset.shards", url), open_range_reader(url) as file:
        samples, metadata = _load_index_content(url, file, by_file)
    return ShardIndex(
        shard=shard,
        url=url,
        stamp=file.stamp,
        tar_stamp=file.stamp,
        samples=samples,
        extensions=tuple(metadata["extensions"]),
        skipped_files_warning=metadata.get("left_out", ""),
    )


def _load_index_content(url: str, file: RangeReader, by_file: bool) -> IndexContent:
    """Try the cache, then the index file beside the tar, then a scan, and cache the result."""
    cache_path = _get_cache_path(url, file.stamp, by_file) if is_lasting(file.stamp) else None
    if cache_path is not None:
        with suppress(OSError):
            if cached := deserialize_index(cache_path.read_bytes()):
                return cached
    content = None if by_file else _read_index_beside_tar(url, file)
    content = content or scan_index_content(url, file, by_file=by_file)
    if cache_path is not None:
        with suppress(OSError):  # An unwritable cache only makes the next run slower.
            write_atomically(str(cache_path), serialize_index(content))
    return content


def _get_cache_path(url: str, stamp: str, by_file: bool) -> Path:
    """Return the path of the cache file for this version of this tar."""
    identity = json.dumps([INDEX_FORMAT_VERSION, to_local_path(url) or url, stamp]).encode()
    name = hashlib.blake2b(identity, digest_size=16).hexdigest()
    return get_cache_directory() / (f"{name}.files.arrow" if by_file else f"{name}.arrow")


def _read_index_beside_tar(url: str, file: RangeReader) -> IndexContent | None:
    """Read the index file that packing wrote beside a tar.

    The result is None if that file is missing or damaged, or if the tar is newer, has another
    size, or has zeros in place of its last header, as an unfinished download does.
    """
    try:
        fs, path = fsspec.core.url_to_fs(url)
        if fs.modified(path + INDEX_SUFFIX) < fs.modified(path):
            return None
        content = deserialize_index(fs.cat_file(path + INDEX_SUFFIX))
    except Exception:  # Storage clients have their own errors, and some report no times.
        return None
    if content is None or content[1].get("size") != file.size or not len(content[0]):
        return None
    last_offset = max(content[0]["offsets"][-1].as_py())
    return content if any(file.read(last_offset - tarfile.BLOCKSIZE, tarfile.BLOCKSIZE)) else None


def scan_index_content(url: str, file: RangeReader, *, by_file: bool = False) -> IndexContent:
    """Scan a tar, and convert the result into the stored form of an index."""
    scan = scan_tar(url, file, by_file=by_file)
    samples = scan.samples
    extensions = list(dict.fromkeys(name for members in samples.values() for name in members))
    codes = {extension: code for code, extension in enumerate(extensions)}
    columns = {
        "key": list(samples),
        "error": [scan.errors.get(key) for key in samples],
        "label": [scan.labels.get(key) for key in samples],
        "extensions": [[codes[name] for name in members] for members in samples.values()],
        "offsets": [[offset for offset, _ in members.values()] for members in samples.values()],
        "sizes": [[size for _, size in members.values()] for members in samples.values()],
    }
    metadata = {"extensions": extensions, "left_out": ""}
    if scan.skipped_files:
        metadata["left_out"] = (
            f"{len(scan.skipped_files):,} files are left out because their names are hidden or "
            f"have no extension, such as {next(iter(scan.skipped_files))}."
        )
    return pa.RecordBatch.from_pydict(columns, schema=INDEX_SCHEMA), metadata


def serialize_index(content: IndexContent) -> bytes:
    """Encode an index as an Arrow stream that is preceded by a checksum."""
    samples, metadata = content
    sink = pa.BufferOutputStream()
    schema = INDEX_SCHEMA.with_metadata({"index": json.dumps(metadata, sort_keys=True)})
    with pa.ipc.new_stream(sink, schema) as stream:
        stream.write_batch(samples.replace_schema_metadata(schema.metadata))
    return prepend_checksum(sink.getvalue().to_pybytes())


def deserialize_index(raw: bytes) -> IndexContent | None:
    """Decode the bytes that `serialize_index` produced, or return None if they are damaged."""
    stream_bytes = strip_checksum(raw)
    if stream_bytes is None:
        return None
    try:
        with pa.ipc.open_stream(stream_bytes) as stream:
            metadata = json.loads((stream.schema.metadata or {})[b"index"])
            samples = stream.read_next_batch()
    except ValueError, KeyError, TypeError, StopIteration, pa.ArrowException:
        return None
    if not samples.schema.equals(INDEX_SCHEMA) or not isinstance(metadata, dict):
        return None
    return samples, metadata
