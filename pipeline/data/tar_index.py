"""Where every sample of a shard lies: found once, kept in a cache file, a few arrays in memory."""

import hashlib
import json
import logging
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import fsspec
import numpy as np
import pyarrow as pa

from pipeline.data import SampleRef
from pipeline.data.members import RangeReader, open_range_reader
from pipeline.data.shard_listing import to_local_path, translate_storage_errors
from pipeline.data.tar_scan import scan_tar
from pipeline.system import files as system

logger = logging.getLogger(__name__)

INDEX_FORMAT_VERSION = 3
"""Part of every cache file's name: raise it when a change alters what is found in a tar."""
INDEX_SUFFIX = ".index"
"""Ending of the file beside a packed shard that says where its samples lie."""
INDEX_SCHEMA = pa.schema(
    {
        "key": pa.string(),
        "error": pa.string(),
        "label": pa.int32(),
        "extensions": pa.list_(pa.int32()),
        "offsets": pa.list_(pa.int64()),
        "sizes": pa.list_(pa.int64()),
    }
)
_DIGEST = 16
"""Bytes of the hash before a file's content."""


@dataclass(frozen=True)
class ShardIndex:
    """The samples of one shard, in its order.

    `shard`: its name in rows; `stamp` changes when the file does (empty where the store does not
    tell); `problems`: what is wrong with the tar, one line each; `samples`: COLUMNS, where
    `extensions` are numbers of the words in `extensions`; `left_out`: which files are of no sample,
    empty where none is; `placed`: of samples in no tar, by place, a `pipeline.data.members.MemberLocation`
    by extension.
    """

    shard: str
    url: str
    stamp: str
    problems: tuple[str, ...]
    samples: pa.RecordBatch = field(repr=False)
    extensions: tuple[str, ...] = field(repr=False)
    skipped_files_warning: str = ""
    get_members: Callable[[int], Mapping[str, Any]] | None = field(default=None, repr=False)

    @property
    def keys(self) -> pa.StringArray:
        """The keys of the n samples."""
        return self.samples.column(0)

    @property
    def labels(self) -> np.ndarray:
        """Class indices that the members `cls` state, int64 (n,); -1 where there is none."""
        return self.samples.column(2).fill_null(-1).to_numpy().astype(np.int64)

    def __len__(self) -> int:
        return self.samples.num_rows

    def get_ref(self, place: int) -> SampleRef:
        """The sample at a place, 0 to n - 1."""
        return next(iter(self.iter_refs(np.array([place]))))

    def iter_refs(self, places: np.ndarray) -> Iterable[SampleRef]:
        """The samples at many places."""
        columns = [column.to_pylist() for column in self.samples.take(pa.array(places, pa.int64()))]
        for place, key, error, _, kinds, *spans in zip(places.tolist(), *columns, strict=True):
            if self.get_members:
                members = dict(self.get_members(place))
            else:
                names = (self.extensions[kind] for kind in kinds)
                members = dict(zip(names, zip(*spans, strict=True), strict=True))
            yield SampleRef(shard=self.shard, url=self.url, key=key, members=members, error=error)


def build_index_from_locations(
    shard: str,
    url: str,
    stamp: str,
    keys: Sequence[str],
    labels: np.ndarray,
    kinds: Sequence[str],
    members: Callable[[int], Mapping[str, Any]],
    errors: Mapping[int, str] | None = None,
) -> ShardIndex:
    """Of samples in no tar. `kinds`: the extension of each image; `labels`: class indices, -1 where
    there is none; `errors`: why a sample cannot be read, by its place."""
    words = {kind: i for i, kind in enumerate(dict.fromkeys(kinds))}
    columns = {
        "key": keys,
        "error": [(errors or {}).get(i) for i in range(len(keys))],
        "label": [None if label < 0 else label for label in labels.tolist()],
        "extensions": [[words[kind]] for kind in kinds],
        "offsets": [None] * len(keys),
        "sizes": [None] * len(keys),
    }
    samples = pa.RecordBatch.from_pydict(columns, schema=INDEX_SCHEMA)
    return ShardIndex(shard, url, stamp, (), samples, tuple(words), get_members=members)


def load_tar_index(url: str, shard: str) -> ShardIndex:
    """The index of one shard, from the cache or beside it where the file has not changed since.

    Raises UsageError where the shard cannot be read, is no plain tar or holds a member twice.
    """
    with translate_storage_errors("dataset.shards", url), open_range_reader(url) as file:
        known = json.dumps([INDEX_FORMAT_VERSION, to_local_path(url) or url, file.stamp]).encode()
        name = hashlib.blake2b(known, digest_size=16).hexdigest()
        place, content = get_cache_directory() / f"{name}.arrow", None
        with suppress(OSError):
            content = deserialize_index(place.read_bytes()) if file.stamp else None
        if content is None:
            content = _beside(url, file.size) or scan_index_content(url, file)
            if file.stamp:
                with suppress(OSError):  # the next run is slower
                    system.write_atomically(str(place), serialize_index(content))
    samples, meta = content
    for problem in meta["problems"]:
        logger.warning("%s: %s", url, problem)
    problems, extensions = tuple(meta["problems"]), tuple(meta["extensions"])
    left_out = meta.get("left_out", "")
    return ShardIndex(shard, url, file.stamp or "", problems, samples, extensions, left_out)


IndexContent = tuple[pa.RecordBatch, dict[str, Any]]
"""A row a sample; and problems, files left out, and the words that `extensions` count."""


def scan_index_content(url: str, file: RangeReader) -> IndexContent:
    """What lies in a tar. Raises UsageError where it is none, or holds a member twice."""
    tar = scan_tar(url, file)
    words: dict[str, int] = {}
    columns = {
        "key": list(tar.samples),
        "error": [tar.errors.get(key) for key in tar.samples],
        "label": [tar.labels.get(key) for key in tar.samples],
        "extensions": [
            [words.setdefault(e, len(words)) for e in held] for held in tar.samples.values()
        ],
        "offsets": [[offset for offset, _ in held.values()] for held in tar.samples.values()],
        "sizes": [[size for _, size in held.values()] for held in tar.samples.values()],
    }
    left_out = ""
    if tar.others:
        left_out = (
            f"{len(tar.others):,} files are left out, whose names are hidden or have no extension, "
            f"such as {next(iter(tar.others))}"
        )
    meta = {"problems": tar.problems, "extensions": [*words], "left_out": left_out}
    return pa.RecordBatch.from_pydict(columns, schema=INDEX_SCHEMA), meta


def _beside(url: str, size: int) -> IndexContent | None:
    """What the packer has put beside a shard, None where the shard is newer, or of another size."""
    try:
        fs, path = fsspec.core.url_to_fs(url)
        if fs.modified(path + INDEX_SUFFIX) < fs.modified(path):
            return None
        content = deserialize_index(fs.cat_file(path + INDEX_SUFFIX))
    except Exception:  # stores' clients have errors of their own; some tell no times
        return None
    return content if content and content[1].get("size") == size else None


def serialize_index(content: IndexContent) -> bytes:
    """An index as the bytes of a file that knows whether it is whole."""
    samples, meta = content
    sink = pa.BufferOutputStream()
    schema = INDEX_SCHEMA.with_metadata({"index": json.dumps(meta, sort_keys=True)})
    with pa.ipc.new_stream(sink, schema) as stream:
        stream.write_batch(samples.replace_schema_metadata(schema.metadata))
    return prepend_checksum(sink.getvalue().to_pybytes())


def deserialize_index(raw: bytes) -> IndexContent | None:
    """What `dumped` has written, None for other bytes."""
    content = strip_checksum(raw)
    if content is None:
        return None
    try:
        with pa.ipc.open_stream(content) as stream:
            meta = json.loads((stream.schema.metadata or {})[b"index"])
            samples = stream.read_next_batch()
    except (ValueError, KeyError, TypeError, StopIteration, pa.ArrowException):
        return None
    return (
        (samples, meta) if samples.schema.equals(INDEX_SCHEMA) and isinstance(meta, dict) else None
    )


def get_cache_directory(kind: str = "index") -> Path:
    """Where files of a kind are kept: in $PIXEL_QUORUM_CACHE, else in the user's cache folder."""
    if named := os.environ.get("PIXEL_QUORUM_CACHE"):
        return Path(named) / kind
    home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return Path(system.get_writable_directory(home)) / "pixel-quorum" / kind


def prepend_checksum(content: bytes) -> bytes:
    """Bytes behind a hash of theirs."""
    return hashlib.blake2b(content, digest_size=_DIGEST).digest() + content


def strip_checksum(raw: bytes) -> memoryview | None:
    """What `sealed` was given, None where it is not what came back."""
    content = memoryview(raw)[_DIGEST:]
    whole = hashlib.blake2b(content, digest_size=_DIGEST).digest() == raw[:_DIGEST]
    return content if whole else None
