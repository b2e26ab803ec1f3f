"""Subtract the stored rows from requests. A run, `verify` and a join all find missing rows here.

In array names, n is the number of a shard's requested images and W the number of row types.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .committed import CommittedIndex, ShardRowStatus
from .directory import RunDir
from .requests import KeysByShard, RequestedResult

RowType = tuple[str, Any]
"""The fingerprint and the variant, which distinguish the rows of an image."""


class ShardBalance(NamedTuple):
    """The requested images of one shard, the rows that they should have, and those they have."""

    shard: str
    keys: pa.Array
    requested_nW: np.ndarray
    stored: ShardRowStatus

    @property
    def missing_nW(self) -> np.ndarray:
        """A mask of the rows that are still to be computed. Failed rows do not count as missing."""
        return self.requested_nW & (self.stored.row_counts_nW == 0)


class Balance(NamedTuple):
    """The requested rows of each shard, and which of them are stored, missing or duplicated."""

    row_types: Sequence[RowType]
    shards: Sequence[ShardBalance]

    def count_missing(self) -> Counter[RowType]:
        """Count the missing rows of each type that lacks any."""
        missing_W = sum(
            (shard.missing_nW.sum(0) for shard in self.shards), np.zeros(len(self.row_types), int)
        )
        return +Counter(dict(zip(self.row_types, missing_W.tolist(), strict=True)))


def list_row_types(requests: Sequence[RequestedResult]) -> list[RowType]:
    """List the distinct row types of some requests, in their order."""
    return list(dict.fromkeys((x.fingerprint, variant) for x in requests for variant in x.variants))


def subtract_stored_rows(
    run: RunDir, requests: Sequence[RequestedResult], committed: CommittedIndex | None = None
) -> Balance:
    """Compare requests with the stored rows. A row that several of them ask for counts once.

    `committed` is an index of `list_row_types(requests)`, if the caller has already read one. If
    all requests have the same images, the balance has these in the same order.
    """
    row_types = list_row_types(requests)
    committed = committed or CommittedIndex.read(run, row_types)
    columns = {row_type: column for column, row_type in enumerate(row_types)}
    by_images: dict[int, tuple[KeysByShard, np.ndarray]] = {}
    for request in requests:
        empty = request.images or {}, np.zeros(len(row_types), bool)
        _, requested_W = by_images.setdefault(id(request.images), empty)
        requested_W[[columns[request.fingerprint, x] for x in request.variants]] = True
    by_shard: dict[str, list[tuple[pa.Array, np.ndarray]]] = defaultdict(list)
    for images, requested_W in by_images.values():
        for shard, keys in images.items():
            by_shard[shard].append((keys, requested_W))
    shards = []
    for shard, own in by_shard.items():
        keys, requested_nW = _unite_images(own)
        shards.append(
            ShardBalance(shard, keys, requested_nW, committed.get_shard_status(shard, keys))
        )
    return Balance(row_types, shards)


def _unite_images(requests: Sequence[tuple[pa.Array, np.ndarray]]) -> tuple[pa.Array, np.ndarray]:
    """Return the keys of all requests for one shard, and the row types that each key needs."""
    (keys, first_W), *others = requests
    if not others:
        return keys, np.tile(first_W, (len(keys), 1))
    keys = pc.unique(pa.chunked_array([own for own, _ in requests], pa.string()))
    requested_nW = np.zeros((len(keys), len(first_W)), bool)
    for own, requested_W in requests:
        requested_nW[np.asarray(pc.index_in(own, value_set=keys))] |= requested_W
    return keys, requested_nW
