"""The index of an export: `<to>/index/<shard>.parquet`, with one row for each map.

Users can join the index with other tables, and an interrupted export uses it to resume. A map is
up to date if its file exists and it was drawn from the row that the run contains now.
"""

import posixpath
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import Storage, parts
from ...core.system.csv_text import format_csv
from ...core.system.file_names import shard_to_name
from ...errors import UsageError
from .write_errors import write_file

INDEX_DIRECTORY = "index"
SAVE_INTERVAL_S = 10.0
"""A killed export repeats at most this many seconds of work."""
OTHER_DESTINATION_HINT = "choose another to=<directory or URL>, or remove the existing export"


class IndexEntry(NamedTuple):
    """One row of the index. The field names are its columns, and only masks have the optional ones.

    Attributes:
        objective: "insertion" or "deletion", or None if both objectives have the same map.
        target: The explained class.
        prediction: The model's top-1 class for the whole image.
        fingerprint: The fingerprint of the row that the map was drawn from.
        content: The row's hash of the image and its label.
        path: The map's file, tar or Zarr group, relative to the destination.
        place: The map's index in its tar or Zarr array, or None for a file.
        size: The size of the map in bytes.
    """

    dataset: str
    shard: str
    key: str
    model: str
    method: str
    objective: str | None
    target: int | None
    prediction: int | None
    fingerprint: str
    content: str | None
    path: str
    place: int | None
    size: int
    label: int | None = None
    class_name: str | None = None
    target_name: str | None = None
    players: str | None = None
    masking: str | None = None
    metric: str | None = None
    curve_masking: str | None = None
    variant: str | None = None
    n_patches: int | None = None
    area: float | None = None
    probability: float | None = None
    confidence: float | None = None
    blank_probability: float | None = None


FILE_COLUMNS = ("path", "place", "size")
DRAWN_COLUMNS = ("n_patches", "area", "probability", "confidence", "blank_probability")
"""The columns that a `Drawing` gives. All others but the `FILE_COLUMNS` come from the row."""
_INTEGER_COLUMNS = ("target", "prediction", "place", "size", "label", "n_patches")
_TYPES: dict[str, pa.DataType] = {
    name: pa.int64() if name in _INTEGER_COLUMNS else pa.float64()
    for name in (*_INTEGER_COLUMNS, *DRAWN_COLUMNS)
}
MASK_SCHEMA = pa.schema((name, _TYPES.get(name, pa.string())) for name in IndexEntry._fields)
MAP_SCHEMA = pa.schema(x for x in MASK_SCHEMA if x.name not in IndexEntry._field_defaults)


class MapIndex:
    """Reads and updates the index of an export, holding one shard in memory at a time.

    `description` holds the settings that identify the export. Every index file stores them.

    Raises:
        UsageError: If the destination contains an export with another description.
    """

    def __init__(
        self, destination: Storage, description: Mapping[str, str], schema: pa.Schema = MAP_SCHEMA
    ):
        self._schema = schema
        self._destination = destination
        self._description = dict(description)
        self._shard: str | None = None
        self._entries: dict[tuple[str, str], IndexEntry] = {}
        self._last_save_time = time.monotonic()
        self._has_unsaved_changes = False
        self._check_description()

    def _check_description(self) -> None:
        """Raise `UsageError` if the first index file belongs to another export."""
        destination = self._destination
        names = destination.list_names(INDEX_DIRECTORY)
        if not names:
            return
        stored = parts.read_metadata(destination.fs, destination.path(INDEX_DIRECTORY, names[0]))
        if stored != self._description:
            stored_settings = " ".join(f"{key}={value}" for key, value in stored.items())
            raise UsageError(
                f"to={destination.out}: The destination contains the maps of {stored_settings}. "
                f"Either {OTHER_DESTINATION_HINT}."
            )

    def prune_and_count_slots(self) -> dict[str, int]:
        """Drop the entries of deleted Zarr arrays, and return each array's number of used slots.

        The keys are the arrays' paths. An unknown path gives 0.
        """
        destination = self._destination
        n_slots = defaultdict[str, int](int)
        existing_arrays = pa.array(destination.list_names(), pa.string())
        for name in destination.list_names(INDEX_DIRECTORY):
            path = destination.path(INDEX_DIRECTORY, name)
            entries = parts.read_table(destination.fs, path)
            valid_entries = entries.filter(pc.is_in(entries["path"], value_set=existing_arrays))
            if len(valid_entries) < len(entries):
                write_file(destination, path, parts.serialize_table(valid_entries))
            for array in valid_entries.group_by("path").aggregate([("place", "max")]).to_pylist():
                n_slots[array["path"]] = max(n_slots[array["path"]], array["place_max"] + 1)
        return n_slots

    def open_shard(self, shard: str) -> None:
        """Save the current shard, and load those entries of another shard whose files exist."""
        if shard == self._shard:
            return
        self.save()
        self._shard = shard
        self._entries = {}
        destination = self._destination
        name = f"{shard_to_name(shard)}.parquet"
        if name not in destination.list_names(INDEX_DIRECTORY):
            return
        table = parts.read_table(destination.fs, destination.path(INDEX_DIRECTORY, name))
        entries = [IndexEntry(**row) for row in table.to_pylist()]
        names_by_directory = {
            directory: set(destination.list_names(*directory.split("/")))
            for directory in {posixpath.dirname(entry.path) for entry in entries}
        }
        self._entries = {
            (entry.path, entry.key): entry
            for entry in entries
            if posixpath.basename(entry.path) in names_by_directory[posixpath.dirname(entry.path)]
        }

    def iter_entries(self) -> Iterator[IndexEntry]:
        """Yield the entry of every map. Its shard is the current shard while it is handled."""
        destination = self._destination
        for name in destination.list_names(INDEX_DIRECTORY):
            path = destination.path(INDEX_DIRECTORY, name)
            for shard in parts.read_table(destination.fs, path, ["shard"])["shard"].unique():
                self.open_shard(shard.as_py())
                yield from list(self._entries.values())

    def get_entry(self, path: str, key: str) -> IndexEntry | None:
        """Look up a map of the current shard. `path` is relative to the destination."""
        return self._entries.get((path, key))

    def add(self, entry: IndexEntry) -> None:
        """Record a completely written map of the current shard, and save the index when due."""
        self._entries[entry.path, entry.key] = entry
        self._has_unsaved_changes = True
        if time.monotonic() - self._last_save_time > SAVE_INTERVAL_S:
            self.save()

    def remove(self, entry: IndexEntry) -> None:
        """Remove a map's entry from the current shard. The index file changes at the next save."""
        del self._entries[entry.path, entry.key]
        self._has_unsaved_changes = True

    def save(self) -> None:
        """Write the index file of the current shard if its entries have changed."""
        if self._shard is None or not self._has_unsaved_changes:
            return
        rows = [entry._asdict() for entry in self._entries.values()]
        content = parts.serialize_table(parts.build_table(rows, self._description, self._schema))
        path = self._destination.path(INDEX_DIRECTORY, f"{shard_to_name(self._shard)}.parquet")
        write_file(self._destination, path, content)
        self._last_save_time = time.monotonic()
        self._has_unsaved_changes = False

    def save_as_csv(self) -> None:
        """Write the entries of all shards to `<to>/index.csv`, for spreadsheets."""
        text = format_csv(self._schema.names, (entry._asdict() for entry in self.iter_entries()))
        write_file(self._destination, self._destination.path("index.csv"), text.encode())
