"""Read what a run directory holds, as the plain values that `reconcile` compares with a request."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import NamedTuple

import pyarrow as pa

from ....core.components.user_code.snapshot_files import CODE_FOLDER
from ....core.storage import CommittedIndex, RunDir
from ....core.storage.balance import subtract_stored_rows
from ....core.storage.provenance import StoredSettings, keep_distinct_settings
from ....core.storage.versions import RowVersion, VersionRecord
from ..request import RunRequest
from .stamps import ShardStamps

PATCHED_ORDERS_FILE = f"{CODE_FOLDER}/patched-orders.json"
GROUP_COLUMNS = ("fingerprint", "shard", "order_fingerprint", "dataset", "status")


class RowGroup(NamedTuple):
    """What some stored rows have in common."""

    fingerprint: str
    shard: str
    order_fingerprint: str | None = None
    dataset: str | None = None
    status: str | None = "ok"


@dataclass(frozen=True, kw_only=True)
class StoredState:
    """A summary of the rows and records that a run directory holds, without the rows' values.

    Attributes:
        groups: The number of rows in each group.
        missing: The requested fingerprints that lack a row for a requested image.
        shards: Whether each of the request's shards has changed since its stamp was recorded.
        verified: The reading stamp for which rows are known to fit their samples, by the rows'
            fingerprint and shard.
        versions: The version of the user's code behind the rows of each fingerprint.
        previous: The latest shelved version of each lineage.
        restorable: For a requested fingerprint, a shelved version that its code still reproduces.
        code_parts: The hashes of the functions and values in each known version of some code.
        patched_orders: The order fingerprints whose gradients a patch has falsified.
    """

    out: str = ""
    groups: Mapping[RowGroup, int] = field(default_factory=dict)
    sources: Collection[StoredSettings] = ()
    missing: Collection[str] = ()
    shards: Mapping[str, bool] = field(default_factory=dict)
    verified: Mapping[tuple[str, str], str] = field(default_factory=dict)
    versions: Mapping[str, RowVersion] = field(default_factory=dict)
    previous: Mapping[str, RowVersion] = field(default_factory=dict)
    restorable: Mapping[str, RowVersion] = field(default_factory=dict)
    code_parts: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    patched_orders: frozenset[str] = frozenset()

    def count_rows(self, fingerprints: Collection[str]) -> int:
        """Count the rows that have one of some fingerprints."""
        return sum(n for group, n in self.groups.items() if group.fingerprint in fingerprints)


class StateReader:
    """Reads a locked run directory. A Parquet file never changes, so it is summarised only once."""

    def __init__(self, run: RunDir):
        self.run = run
        self._groups_by_part: dict[str, Counter[RowGroup]] = {}
        self._index: tuple[object, CommittedIndex] | None = None

    def read(self, request: RunRequest) -> StoredState:
        """Return the state of the rows, without comparing them with any samples."""
        names = self.run.list_parts()
        sources = self.run.map_part_paths(self.run.read_part_settings, names)
        state = StoredState(
            out=self.run.out,
            groups=self._count_groups(names),
            sources=keep_distinct_settings(chain.from_iterable(sources)),
        )
        if any(result.uses_gradients for result in request.results):
            orders = self.run.read_optional_json(PATCHED_ORDERS_FILE, list)
            state = replace(state, patched_orders=frozenset(orders))
        if not (request.code or request.trials):
            return state
        record = VersionRecord(self.run)
        versions = (result.version for result in request.results if result.version)
        return replace(
            state,
            versions=record.current,
            previous=record.previous,
            restorable={x.fingerprint: old for x in versions if (old := record.find_shelved(x))},
            code_parts=record.parts,
        )

    def read_for_samples(self, request: RunRequest) -> StoredState:
        """Add what the stored rows lack of the requested images, and whether these have changed."""
        state = self.read(request)
        if not state.groups:
            return replace(state, missing={result.fingerprint for result in request.results})
        stamps = ShardStamps(self.run)
        balance = subtract_stored_rows(self.run, request.requested, self.read_index(request))
        missing = {fingerprint for fingerprint, _ in balance.count_missing()}
        shards = {index.shard: stamps.has_changed(index) for index, _ in request.images}
        readings = {
            (index.shard, row_stamp): reading
            for index, _ in request.images
            for reading, row_stamp in stamps.compute_row_stamps(index, request).items()
        }
        verified = {
            (fingerprint, shard): readings[key]
            for fingerprint, shard, *_ in state.groups
            if (key := (shard, stamps.get_row_stamp(fingerprint, shard) or "")) in readings
        }
        records_inputs = "content" in self.run.kind.schema.names
        return replace(
            state, missing=missing, shards=shards if records_inputs else {}, verified=verified
        )

    def read_index(self, request: RunRequest) -> CommittedIndex:
        """Index the requested rows and their reusable orders, image by image."""
        names = self.run.list_parts()
        orders = [result.order_fingerprint for result, _ in request.rows]
        has_orders = any(orders) and "order_fingerprint" in self.run.kind.schema.names
        arguments = (request.row_types, orders if has_orders else (), names)
        if self._index is None or self._index[0] != arguments:
            self._index = arguments, CommittedIndex.read(self.run, *arguments)
        return self._index[1]

    def _count_groups(self, names: Sequence[str]) -> Counter[RowGroup]:
        labels = [name for name in GROUP_COLUMNS if name in self.run.kind.schema.names]

        def count(_: str, table: pa.Table) -> Counter[RowGroup]:
            groups = table.group_by(labels, use_threads=False).aggregate([([], "count_all")])
            sizes = groups["count_all"].to_pylist()
            keys = (RowGroup(**row) for row in groups.select(labels).to_pylist())
            return Counter(dict(zip(keys, sizes, strict=True)))

        by_part = self._groups_by_part
        new_names = [name for name in names if name not in by_part]
        counts = self.run.map_part_tables(labels, count, new_names)
        by_part.update(zip(new_names, counts, strict=True))
        total: Counter[RowGroup] = Counter()
        for name in names:
            total.update(by_part[name])
        return total
