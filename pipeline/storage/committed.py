"""What parts hold, compactly: for resuming, a few bytes a row, whatever the columns of a kind."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.compat.old_rows import MIGRATED_KEY
from pipeline.storage import parts
from pipeline.storage.directory import RunDir

Pairs = Sequence[tuple[str, Any]]
"""An address and a facet each."""


class PartRef(NamedTuple):
    """A part of a run directory, by their names."""

    out: str
    name: str


@dataclass(frozen=True)
class PartChunk:
    """Rows of one shard in one part; `key_R` points into `keys`, `row_R` and, of rows that are ok,
    `order_R` say which of the wanted rows each is and holds the order of, -1 for none."""

    part: PartRef
    keys: pa.Array
    key_R: np.ndarray
    row_R: np.ndarray
    order_R: np.ndarray
    ok_R: np.ndarray
    earlier: bool = False


@dataclass(frozen=True)
class ShardRowStatus:
    """Rows that parts hold of a shard's n samples, W wanted of each.

    `rows_nW`: how many, so 0 where missing and 2 where one lies in two parts; `failed_nW`: whether
    all of these failed; `holder_nW`: for missing ones, which of `parts` has a row that holds their
    order, -1 for none; `strange`: rows of samples that are not among the n.
    """

    row_counts_nW: np.ndarray
    failed_nW: np.ndarray
    order_part_nW: np.ndarray
    parts: Sequence[PartRef]
    n_unexpected_rows: int


@dataclass(frozen=True)
class CommittedIndex:
    """Which of W wanted rows, distinct pairs of (fingerprint, facet), the parts of a run directory
    hold, by shard. `others`: whether there are rows besides."""

    n_wanted: int
    _chunks: Mapping[str, Sequence[PartChunk]]
    has_other_rows: bool = False

    @classmethod
    def read(
        cls,
        run: RunDir,
        wanted: Sequence[tuple[str, Any]],
        order_fingerprints: Sequence[str] = (),
        part_names: Sequence[str] | None = None,
    ) -> "CommittedIndex":
        """Read the identities in all parts, or in those of `names`.

        `orders`: the order fingerprint of each wanted row. Raises UsageError for a part that is
        damaged or somebody else's.
        """
        held = [
            (order, facet) for order, (_, facet) in zip(order_fingerprints, wanted, strict=False)
        ]
        columns = [*run.kind.identity_columns, "status", *(["order_fingerprint"] if held else [])]
        chunks: dict[str, list[PartChunk]] = defaultdict(list)
        others = False
        for more, by_shard in run.map_part_tables(
            columns, partial(_chunks, run, wanted, held), part_names
        ):
            others |= more
            for shard, chunk in by_shard.items():
                chunks[shard].append(chunk)
        return cls(len(wanted), chunks, has_other_rows=others)

    def with_orders_from(
        self, run: RunDir, wanted: Sequence[tuple[str, Any]], orders: Sequence[str]
    ) -> "CommittedIndex":
        """And the orders that another run's rows hold. Raises as `read` does."""
        none = [("", facet) for _, facet in wanted]  # its rows are not those that are wanted
        held = CommittedIndex.read(run, none, orders)
        both = self._chunks.keys() | held._chunks.keys()
        chunks = {s: [*self._chunks.get(s, ()), *held._chunks.get(s, ())] for s in both}
        return CommittedIndex(len(wanted), chunks, has_other_rows=self.has_other_rows)

    @property
    def shards(self) -> set[str]:
        """Shards that rows are of."""
        return set(self._chunks)

    def get_shard_status(self, shard: str, keys: Sequence[str] | pa.Array) -> ShardRowStatus:
        """What there is of these samples of a shard."""
        names = keys if isinstance(keys, pa.Array) else pa.array(keys, pa.string())
        chunks = sorted(self._chunks.get(shard, ()), key=lambda chunk: chunk.earlier)
        parts = list(dict.fromkeys(chunk.part for chunk in chunks))
        ok_nW, failed_nW = (np.zeros((len(names), self.n_wanted), np.int32) for _ in "12")
        holder_nW = np.full((len(names), self.n_wanted), len(parts), np.int32)
        strange = 0
        for chunk in chunks:
            place_K = np.asarray(pc.fill_null(pc.index_in(chunk.keys, value_set=names), -1))
            place_R = place_K[chunk.key_R]
            there_R, row_R, order_R = place_R >= 0, chunk.row_R, chunk.order_R
            strange += int((~there_R & (row_R >= 0)).sum())
            for count_nW, of_R in ((ok_nW, chunk.ok_R), (failed_nW, ~chunk.ok_R)):
                at = there_R & (row_R >= 0) & of_R
                if chunk.earlier:
                    at[at] = ok_nW[place_R[at], row_R[at]] == 0
                np.add.at(count_nW, (place_R[at], row_R[at]), 1)
            at = there_R & (order_R >= 0)
            np.minimum.at(holder_nW, (place_R[at], order_R[at]), parts.index(chunk.part))
        rows_nW = ok_nW + failed_nW
        holder_nW[(rows_nW > 0) | (holder_nW == len(parts))] = -1
        return ShardRowStatus(rows_nW, (rows_nW > 0) & (ok_nW == 0), holder_nW, parts, strange)


def _places(table: pa.Table, columns: tuple[str, str], pairs: Pairs) -> np.ndarray:
    """Which of distinct pairs each row has in two columns, -1 for none."""
    if not pairs:
        return np.full(len(table), -1, np.int16)
    values = [list(dict.fromkeys(pair[i] for pair in pairs)) for i in (0, 1)]
    place = np.full([len(known) + 1 for known in values], -1, np.int16)
    for number, (text, facet) in enumerate(pairs):
        place[values[0].index(text), values[1].index(facet)] = number
    text_R, facet_R = (
        pc.fill_null(pc.index_in(table[name], pa.array(known, table[name].type)), len(known))
        for name, known in zip(columns, values, strict=True)
    )
    return place[np.asarray(text_R), np.asarray(facet_R)]


def _chunks(
    run: RunDir, wanted: Pairs, held: Pairs, name: str, table: pa.Table
) -> tuple[bool, dict[str, PartChunk]]:
    """Whether a part has other rows than the `wanted` ones; and by shard those that are wanted, or
    hold the order of one."""
    row_R = _places(table, ("fingerprint", run.kind.variant_column), wanted)
    order_R = _places(table, ("order_fingerprint", run.kind.variant_column), held)
    earlier = MIGRATED_KEY in (table.schema.metadata or {})
    ok_R = np.asarray(pc.fill_null(pc.equal(table["status"], "ok"), False))
    order_R = np.where(ok_R, order_R, -1).astype(np.int16)
    named_R = np.asarray(pc.and_(pc.is_valid(table["shard"]), pc.is_valid(table["key"])))
    kept_R = np.flatnonzero(((row_R >= 0) | (order_R >= 0)) & named_R)
    part, chunks = PartRef(run.out, name), dict[str, PartChunk]()
    if len(kept_R):
        shards, shard_R = parts.dictionary_encode(table["shard"].take(pa.array(kept_R)))
        ends = np.cumsum(np.bincount(shard_R, minlength=len(shards)))[:-1]
        of_shards = np.split(kept_R[np.argsort(shard_R, kind="stable")], ends)
        for shard, at in zip(shards.to_pylist(), of_shards, strict=True):
            keys, key_R = parts.dictionary_encode(table["key"].take(pa.array(at)))
            chunks[shard] = PartChunk(part, keys, key_R, row_R[at], order_R[at], ok_R[at], earlier)
    return bool((row_R < 0).any()), chunks
