"""Record which stored rows no longer describe the data, in `<out>/scope/outdated-<kind>.json`.

These are rows of images that have left the dataset, and rows that other settings computed from an
earlier version of an image or its annotations. They stay stored, but summaries leave them out.
"""

import json
from collections.abc import Collection, Container, Mapping

import numpy as np
import pyarrow as pa

from .directory import RunDir
from .parts import find_distinct_rows

SCOPE_FOLDER = "scope"


class OutdatedRows:
    """The outdated rows of one kind. Only the holder of the directory's lock may save changes."""

    def __init__(self, run: RunDir):
        self._run = run
        self._file_name = f"{SCOPE_FOLDER}/outdated-{run.kind.folder}.json"
        stored = run.read_optional_json(self._file_name, dict, rebuilt_by="the runs")
        self._keys: dict[tuple[str, str], set[str]] = {
            (fingerprint, shard): set(keys) for fingerprint, shard, keys in stored.get("rows", ())
        }
        self._removed_shards: set[tuple[str, str]] = set(map(tuple, stored.get("shards", ())))
        self._shards_by_location: dict[str, list[str]] = stored.get("locations", {})
        self._saved = self._encode()

    def __bool__(self) -> bool:
        return bool(self._keys or self._removed_shards)

    def includes(self, dataset: str, shard: str, key: str, fingerprint: str) -> bool:
        """Check whether a row is outdated."""
        is_shard_removed = (dataset, shard) in self._removed_shards
        return is_shard_removed or key in self.get_keys(fingerprint, shard)

    def get_keys(self, fingerprint: str, shard: str) -> Collection[str]:
        """Return the keys of the outdated rows in a shard that has not been removed."""
        return self._keys.get((fingerprint, shard), ())

    def replace_keys(self, keys: Mapping[tuple[str, str], set[str]]) -> None:
        """Store the result of comparing some rows with their samples.

        `keys` holds the keys of the outdated rows for each compared (fingerprint, shard). An empty
        set means that all those rows are valid.
        """
        self._keys = {group: stale for group, stale in {**self._keys, **keys}.items() if stale}

    def set_keys(
        self, dataset: str, shard: str, fingerprint: str, keys: set[str], *, is_outdated: bool
    ) -> None:
        """Hide some rows, or show them again together with their shard."""
        known = self._keys.get((fingerprint, shard), set())
        self.replace_keys({(fingerprint, shard): known | keys if is_outdated else known - keys})
        if not is_outdated:
            self._removed_shards.discard((dataset, shard))

    def mark_rows(self, table: pa.Table) -> np.ndarray:
        """Return whether each row of a table is outdated."""
        is_outdated_R = np.zeros(len(table), bool)
        if not self:
            return is_outdated_R
        groups, group_R = find_distinct_rows(table, ["dataset", "shard", "fingerprint"])
        keys, key_R = find_distinct_rows(table, ["key"])
        for group, (dataset, shard, fingerprint) in enumerate(groups):
            if (dataset, shard) in self._removed_shards or (fingerprint, shard) in self._keys:
                has_key = np.array([self.includes(dataset, shard, x, fingerprint) for (x,) in keys])
                is_outdated_R |= (group_R == group) & has_key[key_R]
        return is_outdated_R

    def adopt_locations(self, other: OutdatedRows) -> None:
        """Learn which shards another directory has seen, so that a run notices their removal."""
        for location, shards in other._shards_by_location.items():
            known = self._shards_by_location.get(location, ())
            self._shards_by_location[location] = sorted({*known, *shards})

    def keep_groups(self, stored: Container[tuple[str, str]]) -> None:
        """Forget the keys of each (fingerprint, shard) that no longer has any row."""
        self._keys = {group: keys for group, keys in self._keys.items() if group in stored}

    def record_shards(self, dataset: str, location: str, shards: Collection[str]) -> None:
        """Mark the rows of the shards that have disappeared from a location as outdated.

        `location` identifies the settings that find the shards, and `shards` is what they find now.
        """
        earlier_shards = self._shards_by_location.get(location, ())
        self._removed_shards |= {(dataset, shard) for shard in earlier_shards}
        self._removed_shards -= {(dataset, shard) for shard in shards}
        self._shards_by_location[location] = sorted(shards)

    def clear(self) -> None:
        """Forget all outdated rows, because the directory has no rows."""
        self._keys = {}
        self._removed_shards = set()

    def save(self) -> None:
        """Write the record to the run directory if it has changed."""
        content = self._encode()
        if content != self._saved:
            self._run.write_with_retries(self._run.path(self._file_name), content)
            self._saved = content

    def _encode(self) -> bytes:
        """Return the content of the file."""
        record = {
            "rows": sorted([*group, sorted(keys)] for group, keys in self._keys.items()),
            "shards": sorted(self._removed_shards),
            "locations": self._shards_by_location,
        }
        return json.dumps(record, sort_keys=True).encode()
