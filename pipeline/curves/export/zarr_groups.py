"""Store the maps of each folder as one Zarr array, in the order of their shards and keys."""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

import numpy as np

from ...core.storage import Storage
from ...errors import UsageError
from .destination import find_existing
from .drawing import Drawing
from .index import OTHER_DESTINATION_HINT, IndexEntry, get_slot
from .sinks import Sink, Slot
from .write_errors import wrap_write_errors

CHUNK_BYTES = 4_000_000
"""The target size of a Zarr chunk. A chunk always contains at least one map."""
IMAGE_ARRAYS = ("shard", "key")
"""The arrays of a Zarr group that identify the image of each map."""

PendingMap = tuple[IndexEntry, np.ndarray]


class ZarrSink(Sink):
    """Buffers maps and writes them in chunks to `<to>/<folder>.zarr`.

    Each Zarr group has an array of maps with shape (images, H, W), and the `IMAGE_ARRAYS`.
    `folders` are the folders that the export may write. The group of any other folder is deleted
    with its first map.
    """

    def __init__(self, destination: Storage, array_name: str, folders: Collection[str]):
        super().__init__(destination)
        self._array_name = array_name
        self._paths = {f"{folder}.zarr" for folder in folders}
        self._n_slots = Counter[str]()
        self._emptied: set[str] = set()
        self._groups: dict[str, Any] = {}
        self._pending = defaultdict[str, list[PendingMap]](list)

    def plan(
        self, entries: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> list[IndexEntry]:
        """Give each entry the next slot of its folder's array."""
        planned = []
        for entry in entries:
            path = f"{entry.path}.zarr"
            planned.append(entry._replace(path=path, place=self._n_slots[path]))
            self._n_slots[path] += 1
        return planned

    def select_present(self, entries: Sequence[IndexEntry]) -> list[IndexEntry]:
        """Return the index entries whose array positions no other image has since overwritten."""
        entries_by_path = defaultdict[str, list[IndexEntry]](list)
        for entry in super().select_present(entries):
            entries_by_path[entry.path].append(entry)
        present = []
        for path, own in entries_by_path.items():
            if self._array_name not in (group := self._open_group(path)):
                continue
            places = [entry.place or 0 for entry in own]
            span = slice(min(places), max(places) + 1)
            images = zip(group["shard"][span], group["key"][span], strict=False)
            image_by_place = dict(enumerate(images, span.start))
            present += [
                entry
                for entry, place in zip(own, places, strict=True)
                if image_by_place.get(place) == (entry.shard, entry.key)
            ]
        return present

    def claim(self, missing: Sequence[IndexEntry], unchecked: Sequence[IndexEntry]) -> set[Slot]:
        """Return all missing maps, because their slots are overwritten."""
        return set(map(get_slot, missing))

    def prepare(self, entry: IndexEntry, drawing: Drawing) -> np.ndarray:
        """Return the map, because only whole chunks are written."""
        return drawing.values

    def put(self, entry: IndexEntry, prepared: np.ndarray | None) -> list[IndexEntry]:
        """Buffer one map, and write the buffer if it fills a chunk.

        Raises:
            UsageError: If the maps of one group have different shapes.
        """
        if prepared is None:
            self._clear_slot(entry)
            return []
        self._pending[entry.path].append((entry._replace(size=prepared.nbytes), prepared))
        if len(self._pending[entry.path]) < _count_maps_per_chunk(prepared):
            return []
        return self._write_pending(entry.path)

    def flush(self) -> list[IndexEntry]:
        """Write all buffered maps, and return their entries."""
        return [entry for path in list(self._pending) for entry in self._write_pending(path)]

    def remove(self, paths: Collection[str]) -> None:
        """Delete the groups that get no maps. The slots of the others are used again or cut off."""
        self._emptied.update(paths)
        self._delete_groups(set(paths) - self._paths)

    def discard(self, paths: Collection[str]) -> None:
        """Leave the groups, which other shards share, until `finish` knows their slots."""
        self._emptied.update(paths)

    def finish(self) -> None:
        """Cut the arrays to their planned slots, and delete the groups without any."""
        self._delete_groups((self._emptied & self._paths) - set(self._n_slots))
        for path in find_existing(self._destination, self._n_slots):
            group = self._open_group(path)
            for name in (self._array_name, *IMAGE_ARRAYS) if self._array_name in group else ():
                array = group[name]
                array.resize((self._n_slots[path], *array.shape[1:]))

    def _delete_groups(self, paths: Collection[str]) -> None:
        for path in paths:
            self._groups.pop(path, None)
            if path.endswith(".zarr") and "/" not in path:  # Anyone may have written the index.
                with wrap_write_errors(self._destination, path), suppress(FileNotFoundError):
                    self._destination.fs.rm(self._destination.path(path), recursive=True)

    def _clear_slot(self, entry: IndexEntry) -> None:
        """Empty the slot of a map that cannot be drawn, which may hold another map."""
        if not find_existing(self._destination, [entry.path]):
            return
        group = self._open_group(entry.path)
        if self._array_name in group and (entry.place or 0) < group[self._array_name].shape[0]:
            for name in (*IMAGE_ARRAYS, self._array_name):
                group[name][entry.place] = group[name].fill_value

    def _write_pending(self, path: str) -> list[IndexEntry]:
        """Write the buffered maps of one group, and return their entries."""
        pending = self._pending.pop(path)
        entries = [entry for entry, _ in pending]
        maps = [values for _, values in pending]
        with wrap_write_errors(self._destination, path):
            group = self._open_group(path)
            if self._array_name not in group:
                self._create_arrays(group, maps[0])
            _check_shapes(path, group[self._array_name].shape[1:], pending)
            # The names go first, so that no slot has the name of an image but another one's map.
            columns = {
                name: np.array([getattr(entry, name) for entry in entries], object)
                for name in IMAGE_ARRAYS
            }
            columns[self._array_name] = np.stack(maps)
            _write_slots(group, np.array([entry.place for entry in entries]), columns)
        return entries

    def _open_group(self, path: str) -> Any:
        if path not in self._groups:
            import zarr

            url = f"{self._destination.out.rstrip('/')}/{path}"
            self._groups[path] = zarr.open_group(url, mode="a")
        return self._groups[path]

    def _create_arrays(self, group: Any, example: np.ndarray) -> None:
        for name in IMAGE_ARRAYS:
            group.create_array(name, shape=(0,), chunks=(4096,), dtype=str, overwrite=True)
        group.create_array(
            self._array_name,
            shape=(0, *example.shape),
            chunks=(_count_maps_per_chunk(example), *example.shape),
            dtype=example.dtype,
            fill_value=np.nan if example.dtype.kind == "f" else -1,
            dimension_names=("image", "y", "x"),
        )


def _count_maps_per_chunk(example: np.ndarray) -> int:
    """Return how many maps of this size make up a chunk."""
    return max(1, CHUNK_BYTES // example.nbytes)


def _check_shapes(path: str, shape: tuple[int, ...], pending: Sequence[PendingMap]) -> None:
    """Raise `UsageError` if a map does not have the shape of the maps in its array."""
    for entry, values in pending:
        if values.shape != shape:
            expected_size = "x".join(map(str, shape))
            actual_size = "x".join(map(str, values.shape))
            raise UsageError(
                f"format=zarr: The array {path} contains maps of size {expected_size}, but the "
                f"image {entry.key} of {entry.shard} has size {actual_size}. Use format=npy or "
                f"size=input, {OTHER_DESTINATION_HINT}."
            )


def _write_slots(group: Any, slots: np.ndarray, columns: Mapping[str, np.ndarray]) -> None:
    """Write values into the sorted slots of a group's arrays, one slice per consecutive range."""
    gap_positions = np.flatnonzero(np.diff(slots) != 1) + 1
    for positions in np.split(np.arange(len(slots)), gap_positions):
        start = int(slots[positions[0]])
        end = int(slots[positions[-1]]) + 1
        for name, column in columns.items():
            array = group[name]
            if array.shape[0] < end:
                array.resize((end, *array.shape[1:]))
            array[start:end] = column[positions]
