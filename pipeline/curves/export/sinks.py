"""Store maps as one file each, or in Zarr arrays. `MapWriter` can use either sink."""

import threading
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
from PIL import Image

from ...analysis.report.image_reader import GalleryRow
from ...core.storage import Storage
from ...core.storage.written_files import ForeignFileError
from ...core.system.file_names import escape_name, key_to_path, shard_to_name
from ...core.system.retry import call_with_retries
from ...data.encoding import encode_npy, encode_png
from ...errors import UsageError
from ...migrations.records import find_escaped_map
from .index import OTHER_DESTINATION_HINT, IndexEntry, MapIndex
from .write_errors import wrap_write_errors

CHUNK_BYTES = 4_000_000
"""The target size of a Zarr chunk. A chunk always contains at least one map."""
IMAGE_ARRAYS = ("shard", "key")
"""The arrays of a Zarr group that identify the image of each map."""
PNG_MODES_BY_CHANNELS = {1: "L", 2: "LA", 3: "RGB", 4: "RGBA"}
PNG_CHANNELS = (1, 3)
"""The numbers of a model's channels with which its images are written as PNG."""

PendingMap = tuple[IndexEntry, np.ndarray]


class FileSink:
    """Writes each map at once to `<to>/<folder>/<shard>/<key>.npy` or `.png`, from any thread."""

    def __init__(self, destination: Storage, extension: str):
        self._destination = destination
        self._extension = extension

    def choose_path(self, row: GalleryRow, index: MapIndex) -> str:
        """Return the path of a row's map, relative to the destination.

        A map that was exported keeps its path. `index` must be opened at the row's shard.
        """
        directory = f"{row['folder']}/{shard_to_name(row['shard'])}"
        is_exported = partial(index.get_entry, key=row["key"])
        existing = find_escaped_map(
            directory, escape_name(row["key"]), self._extension, is_exported
        )
        return existing or f"{directory}/{key_to_path(row['key'])}.{self._extension}"

    def put(self, entry: IndexEntry, values: np.ndarray) -> list[IndexEntry]:
        """Write one map, and return its entry with the size of the file."""
        content = encode_npy(values) if self._extension == "npy" else _encode_png(values)
        destination, path = self._destination, self._destination.path(entry.path)
        with wrap_write_errors(destination, path):
            # The index is the receipt of a map, but it lacks the last maps of a killed export.
            is_unlisted = not entry.size and destination.fs.isfile(path)
            if is_unlisted and destination.fs.cat_file(path) != content:
                raise ForeignFileError(destination.location(entry.path))
            call_with_retries(lambda: destination.overwrite(path, content))
        return [entry._replace(size=len(content))]

    def remove(self, entry: IndexEntry) -> None:
        """Delete the file of a map."""
        self._destination.delete(self._destination.path(entry.path))

    def flush(self) -> list[IndexEntry]:
        """Return no entries, because this sink buffers nothing."""
        return []

    def finish(self) -> None:
        """Do nothing, because files need no clean-up at the end of an export."""


def encode_member(values: np.ndarray, prefix: str = "") -> dict[str, bytes]:
    """Encode a mask or an image for a tar, under its extension. Unusual channels need an array."""
    if values.ndim == 2 or values.shape[2] in PNG_CHANNELS:
        return {f"{prefix}png": _encode_png(values)}
    return {f"{prefix}npy": encode_npy(values)}


def _encode_png(values: np.ndarray) -> bytes:
    """Return values between 0 and 1 as a PNG. A heatmap is grey, with NaN as transparency."""
    if values.ndim == 2 and np.isnan(values).any():
        values = np.dstack([np.nan_to_num(values), ~np.isnan(values)])
    mode = "L" if values.ndim == 2 else PNG_MODES_BY_CHANNELS[values.shape[2]]
    levels = (values.clip(0, 1) * 255).round().astype(np.uint8)
    height, width = levels.shape[:2]
    return encode_png(Image.frombytes(mode, (width, height), levels.tobytes()))


class ZarrSink:
    """Buffers maps and writes them in chunks to `<to>/<folder>.zarr`. It is thread-safe.

    Each Zarr group has an array of maps with shape (images, H, W), and the `IMAGE_ARRAYS`. A map
    keeps its slot in the array when it is drawn again. Slots that a killed export has filled
    without recording them in the index are overwritten.
    """

    def __init__(self, destination: Storage, array_name: str, index: MapIndex):
        self._destination = destination
        self._array_name = array_name
        self._n_used_slots = index.prune_and_count_slots()
        self._groups: dict[str, Any] = {}
        self._pending = defaultdict[str, list[PendingMap]](list)
        self._lock = threading.Lock()

    def choose_path(self, row: GalleryRow, index: MapIndex) -> str:
        """Return the path of the Zarr group for a row's map, relative to the destination."""
        return f"{row['folder']}.zarr"

    def put(self, entry: IndexEntry, values: np.ndarray) -> list[IndexEntry]:
        """Buffer one map, write the buffer if it fills a chunk, and return the written entries.

        An entry whose `place` is None gets the next slot.

        Raises:
            UsageError: If the maps of one group have different shapes.
        """
        entry = entry._replace(size=values.nbytes)
        with self._lock:
            if entry.place is None:
                entry = entry._replace(place=self._n_used_slots[entry.path])
                self._n_used_slots[entry.path] += 1
            self._pending[entry.path].append((entry, values))
            if len(self._pending[entry.path]) < _count_maps_per_chunk(values):
                return []
            return self._write_pending(entry.path)

    def remove(self, entry: IndexEntry) -> None:
        """Empty the slot of a map, and clear its shard and key."""
        # Zarr rewrites whole chunks, so a concurrent write to the same chunk would undo this one.
        with self._lock:
            group = self._open_group(entry.path)
            group[self._array_name][entry.place] = group[self._array_name].fill_value
            for name in IMAGE_ARRAYS:
                group[name][entry.place] = ""

    def flush(self) -> list[IndexEntry]:
        """Write all buffered maps, and return their entries."""
        with self._lock:
            return [entry for path in list(self._pending) for entry in self._write_pending(path)]

    def finish(self) -> None:
        """Shrink the opened arrays to their used slots, dropping leftovers of a killed export."""
        for path, group in self._groups.items():
            for name in (self._array_name, *IMAGE_ARRAYS):
                array = group[name]
                array.resize((self._n_used_slots[path], *array.shape[1:]))

    def _write_pending(self, path: str) -> list[IndexEntry]:
        """Write the buffered maps of one group and return their entries. The lock must be held."""
        pending = sorted(self._pending.pop(path), key=lambda item: item[0].place or 0)
        entries = [entry for entry, _ in pending]
        maps = [values for _, values in pending]
        with wrap_write_errors(self._destination, path):
            group = self._open_group(path, example=maps[0])
            _check_shapes(path, group[self._array_name].shape[1:], pending)
            columns = {self._array_name: np.stack(maps)}
            for name in IMAGE_ARRAYS:
                columns[name] = np.array([getattr(entry, name) for entry in entries], object)
            _write_slots(group, np.array([entry.place for entry in entries]), columns)
        return entries

    def _open_group(self, path: str, example: np.ndarray | None = None) -> Any:
        """Open a Zarr group once. If it has no arrays yet, create them for maps like `example`.

        No arrays are created if `example` is None, or if the group was opened before.
        """
        if path not in self._groups:
            import zarr

            group = zarr.open_group(f"{self._destination.out.rstrip('/')}/{path}", mode="a")
            if example is not None and self._array_name not in group:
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
            self._groups[path] = group
        return self._groups[path]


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
