"""The index of a shard: the key, label and location of every sample, held in a few arrays."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .samples import SampleRef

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
"""One row per sample. The three lists have one entry per member."""


@dataclass(frozen=True)
class ShardIndex:
    """The samples of one shard, in the order in which the shard stores them.

    Attributes:
        shard: The name of the shard in result rows.
        stamp: A text that changes when the shard changes.
        samples: A table with `INDEX_SCHEMA`. Its column `extensions` indexes `extensions`.
        extensions: The distinct extensions of the shard's members.
        skipped_files_warning: A message about files that belong to no sample, or an empty string.
        get_members: For a shard that is not a tar, returns the `members.MemberLocation` of each
            member of the sample at a position, by extension.
        source: If `url` is a copy in the cache, the archive from which it was made.
        tar_stamp: The stamp of a tar's bytes alone, without its annotations and how it is read.
    """

    shard: str
    url: str
    stamp: str
    samples: pa.RecordBatch = field(repr=False)
    extensions: tuple[str, ...] = field(repr=False)
    skipped_files_warning: str = ""
    get_members: Callable[[int], Mapping[str, Any]] | None = field(default=None, repr=False)
    source: str = ""
    tar_stamp: str = ""

    @property
    def keys(self) -> pa.StringArray:
        """The key of each sample."""
        return self.samples.column("key")

    @property
    def labels(self) -> np.ndarray:
        """The class index in each sample's `cls` member as int64, or -1 if there is none."""
        return self.samples.column("label").fill_null(-1).to_numpy().astype(np.int64)

    def __len__(self) -> int:
        return self.samples.num_rows

    def mark_failed(self, positions: np.ndarray, error: str) -> ShardIndex:
        """Return a copy in which some samples cannot be read, for the given reason."""
        errors = self.samples.column("error").to_numpy(zero_copy_only=False).copy()
        errors[positions] = error
        number = self.samples.schema.get_field_index("error")
        column = pa.array(errors, pa.string())
        return replace(self, samples=self.samples.set_column(number, "error", column))

    def find_positions(self, keys: Sequence[str]) -> np.ndarray:
        """Return the ascending positions of those keys that the shard has."""
        return np.flatnonzero(np.asarray(pc.is_in(self.keys, pa.array(keys, pa.string()))))

    def get_ref(self, position: int) -> SampleRef:
        """Locate one sample."""
        return next(iter(self.iter_refs(np.array([position]))))

    def iter_refs(self, positions: np.ndarray) -> Iterable[SampleRef]:
        """Locate many samples, which is faster than calling `get_ref` for each sample."""
        selected = self.samples.take(pa.array(positions, pa.int64()))
        rows = zip(positions.tolist(), *(column.to_pylist() for column in selected), strict=True)
        for position, key, error, _label, extension_codes, offsets, sizes in rows:
            if self.get_members:
                members = dict(self.get_members(position))
            else:
                extensions = (self.extensions[code] for code in extension_codes)
                members = dict(zip(extensions, zip(offsets, sizes, strict=True), strict=True))
            yield SampleRef(
                shard=self.shard,
                url=self.url,
                key=key,
                members=members,
                error=error,
                source=self.source,
                stamp=self.tar_stamp,
            )


def build_index_from_locations(
    shard: str,
    url: str,
    stamp: str,
    keys: Sequence[str],
    labels: np.ndarray,
    extensions: Sequence[str],
    get_members: Callable[[int], Mapping[str, Any]],
    errors: Mapping[int, str] | None = None,
) -> ShardIndex:
    """Build the index of a shard that is not a tar, such as a table or a directory of files.

    `keys`, `labels` and `extensions` have one entry per sample, and a missing label is -1. `errors`
    says by position why a sample cannot be read. `ShardIndex` describes the other arguments.
    """
    errors = errors or {}
    codes = {extension: code for code, extension in enumerate(dict.fromkeys(extensions))}
    columns = {
        "key": keys,
        "error": [errors.get(position) for position in range(len(keys))],
        "label": [None if label < 0 else label for label in labels.tolist()],
        "extensions": [[codes[extension]] for extension in extensions],
        "offsets": [None] * len(keys),
        "sizes": [None] * len(keys),
    }
    samples = pa.RecordBatch.from_pydict(columns, schema=INDEX_SCHEMA)
    return ShardIndex(shard, url, stamp, samples, tuple(codes), get_members=get_members)
