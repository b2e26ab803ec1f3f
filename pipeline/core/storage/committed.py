"""Index which rows a run directory already holds, so that a run can be resumed.

The index takes a few bytes per row, whatever columns the rows have.

Suffixes of array names:
    n: The samples of one shard.
    W: The rows that are wanted for each sample.
    R: The stored rows of a part or chunk.
    K: The distinct keys of a chunk.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import parts
from .directory import RunDir

WantedRows = Sequence[tuple[str, Any]]
"""The fingerprint and the value of the variant column for each row that a sample should have."""


class PartRef(NamedTuple):
    """The file name of a part, with the path or URL of its run directory."""

    out: str
    name: str


@dataclass(frozen=True)
class PartChunk:
    """The relevant rows that one part holds for one shard.

    Attributes:
        keys: The distinct sample keys of the rows.
        key_R: The index in `keys` of each row's sample.
        wanted_R: The index of the wanted row that each row is, or -1.
        order_for_R: The index of the wanted row that can reuse each row's order, or -1. It is -1
            for every failed row.
    """

    part: PartRef
    keys: pa.Array
    key_R: np.ndarray
    wanted_R: np.ndarray
    order_for_R: np.ndarray
    ok_R: np.ndarray


@dataclass(frozen=True)
class ShardRowStatus:
    """The state of the W wanted rows for each of the n samples of a shard.

    Attributes:
        row_counts_nW: How often each row is stored: 0 if it is missing, 2 or more if duplicated.
        failed_nW: Whether the row is stored and all its copies have failed.
        order_part_nW: For a missing row, the index in `parts` of a part with a row whose order can
            be reused. Otherwise -1.
    """

    row_counts_nW: np.ndarray
    failed_nW: np.ndarray
    order_part_nW: np.ndarray
    parts: Sequence[PartRef]


@dataclass(frozen=True)
class CommittedIndex:
    """An index of the wanted rows that the parts of a run directory hold. `read` builds it.

    Attributes:
        order_source_W: For each wanted row, the last wanted row that needs the same order. The
            chunks offer an order only to that row.
    """

    n_wanted: int
    _chunks: Mapping[str, Sequence[PartChunk]]
    order_source_W: Sequence[int] = ()

    @classmethod
    def read(
        cls,
        run: RunDir,
        wanted: WantedRows,
        order_fingerprints: Sequence[str] = (),
        part_names: Sequence[str] | None = None,
    ) -> CommittedIndex:
        """Build the index by reading only the identity and status columns of the Parquet files.

        With the order fingerprint of each wanted row, the index also records stored rows whose
        order a missing row can reuse. Without `part_names`, all files are read.
        """
        variants = [variant for _, variant in wanted]
        wanted_orders = list(zip(order_fingerprints, variants, strict=False))
        variant_column = run.kind.variant_column
        columns = [*run.kind.identity_columns, "status"]
        if wanted_orders:
            columns.append("order_fingerprint")

        def index_part(name: str, table: pa.Table) -> dict[str, PartChunk]:
            """Return the relevant rows of a Parquet file by shard."""
            wanted_R = _find_pairs(table, ["fingerprint", variant_column], wanted)
            order_for_R = _find_pairs(table, ["order_fingerprint", variant_column], wanted_orders)
            return dict(_split_by_shard(PartRef(run.out, name), table, wanted_R, order_for_R))

        chunks: dict[str, list[PartChunk]] = defaultdict(list)
        for chunk_by_shard in run.map_part_tables(columns, index_part, part_names):
            for shard, chunk in chunk_by_shard.items():
                chunks[shard].append(chunk)
        last_by_order = {order: index for index, order in enumerate(wanted_orders)}
        order_source_W = [last_by_order[order] for order in wanted_orders]
        return cls(len(wanted), chunks, order_source_W)

    def with_orders_from(
        self, run: RunDir, wanted: WantedRows, order_fingerprints: Sequence[str]
    ) -> CommittedIndex:
        """Return a new index that also has the orders in the rows of another run.

        Those rows never count as finished. `wanted` must be the same as for this index.
        """
        unmatchable = [("", variant) for _, variant in wanted]  # No row has an empty fingerprint.
        other = CommittedIndex.read(run, unmatchable, order_fingerprints)
        chunks = {
            shard: [*self._chunks.get(shard, ()), *other._chunks.get(shard, ())]
            for shard in self.shards | other.shards
        }
        return CommittedIndex(len(wanted), chunks, other.order_source_W)

    @property
    def shards(self) -> set[str]:
        """The names of the shards for which the index has any row."""
        return set(self._chunks)

    def get_shard_status(self, shard: str, keys: Sequence[str] | pa.Array) -> ShardRowStatus:
        """Work out which wanted rows exist for some samples of a shard."""
        key_array = keys if isinstance(keys, pa.Array) else pa.array(keys, pa.string())
        chunks = self._chunks.get(shard, ())
        part_refs = list(dict.fromkeys(chunk.part for chunk in chunks))
        no_part = len(part_refs)
        shape = (len(key_array), self.n_wanted)
        n_ok_nW = np.zeros(shape, np.int32)
        n_failed_nW = np.zeros(shape, np.int32)
        order_part_nW = np.full(shape, no_part, np.int32)
        part_numbers = {part: np.int32(number) for number, part in enumerate(part_refs)}
        # One lookup serves all chunks, because each lookup hashes all keys of the shard.
        all_keys = pa.chunked_array([chunk.keys for chunk in chunks], pa.string())
        samples = np.asarray(pc.fill_null(pc.index_in(all_keys, value_set=key_array), -1), np.int64)
        ends = np.cumsum([len(chunk.keys) for chunk in chunks], dtype=int)
        for chunk, sample_K in zip(chunks, np.split(samples, ends)[:-1], strict=True):
            sample_R = sample_K[chunk.key_R]
            _add_row_counts(chunk, sample_R, n_ok_nW, n_failed_nW)
            has_order_R = (sample_R >= 0) & (chunk.order_for_R >= 0)
            positions = (sample_R * self.n_wanted + chunk.order_for_R)[has_order_R]
            np.minimum.at(order_part_nW.ravel(), positions, part_numbers[chunk.part])
        if self.order_source_W:
            order_part_nW = order_part_nW[:, self.order_source_W]
        row_counts_nW = n_ok_nW + n_failed_nW
        order_part_nW[(row_counts_nW > 0) | (order_part_nW == no_part)] = -1
        failed_nW = (row_counts_nW > 0) & (n_ok_nW == 0)
        return ShardRowStatus(row_counts_nW, failed_nW, order_part_nW, part_refs)


def _find_pairs(table: pa.Table, columns: Sequence[str], pairs: WantedRows) -> np.ndarray:
    """Return the index in `pairs` of each row's fingerprint and variant, or -1 if it is absent."""
    if not pairs:
        return np.full(len(table), -1, np.int16)
    indices = {(fingerprint, variant): i for i, (fingerprint, variant) in enumerate(pairs)}
    distinct, distinct_R = parts.find_distinct_rows(table, columns)
    return np.array([indices.get(pair, -1) for pair in distinct], np.int16)[distinct_R]


def _split_by_shard(
    part: PartRef, table: pa.Table, wanted_R: np.ndarray, order_for_R: np.ndarray
) -> Iterator[tuple[str, PartChunk]]:
    """Yield, for each shard, the rows of a part that are wanted or have a reusable order.

    A part is one finished Parquet file of rows. An order is a ranking of an image's players.
    """
    ok_R = np.asarray(pc.fill_null(pc.equal(table["status"], "ok"), False))
    order_for_R = np.where(ok_R, order_for_R, -1).astype(np.int16)
    has_sample_R = np.asarray(pc.and_(pc.is_valid(table["shard"]), pc.is_valid(table["key"])))
    relevant = np.flatnonzero(((wanted_R >= 0) | (order_for_R >= 0)) & has_sample_R)
    if not len(relevant):
        return
    shards, shard_codes = parts.dictionary_encode(table["shard"].take(pa.array(relevant)))
    shard_ends = np.cumsum(np.bincount(shard_codes, minlength=len(shards)))[:-1]
    rows_by_shard = np.split(relevant[np.argsort(shard_codes, kind="stable")], shard_ends)
    for shard, rows in zip(shards.to_pylist(), rows_by_shard, strict=True):
        keys, key_R = parts.dictionary_encode(table["key"].take(pa.array(rows)))
        columns = (array_R[rows] for array_R in (wanted_R, order_for_R, ok_R))
        yield shard, PartChunk(part, keys, key_R, *columns)


def _add_row_counts(
    chunk: PartChunk, sample_R: np.ndarray, n_ok_nW: np.ndarray, n_failed_nW: np.ndarray
) -> None:
    """Add a chunk's wanted rows to the counts. `sample_R` is each row's sample index, or -1."""
    is_wanted_R = (sample_R >= 0) & (chunk.wanted_R >= 0)
    for counts_nW, has_status_R in ((n_ok_nW, chunk.ok_R), (n_failed_nW, ~chunk.ok_R)):
        rows = np.flatnonzero(is_wanted_R & has_status_R)
        # NumPy's quick path needs one axis and equal types.
        positions = sample_R[rows] * counts_nW.shape[1] + chunk.wanted_R[rows]
        np.add.at(counts_nW.ravel(), positions, np.int32(1))
