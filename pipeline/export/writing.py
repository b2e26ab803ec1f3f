"""Draw and write what is missing of a run's maps, a few images at a time, shard by shard.

`Files` are called as the photographs: <to>/<folder>/<shard>/<key>.npy or .png. `Arrays` are one of
Zarr a folder, (images, H, W), beside arrays that say of which images.
"""

import io
import threading
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import groupby
from typing import Any, TypeVar

import numpy as np
from PIL import Image

from pipeline.errors import UsageError
from pipeline.export.drawing import MapRenderer
from pipeline.export.index import (
    OTHER_DESTINATION_HINT,
    IndexEntry,
    MapIndex,
    escape_name,
    key_to_path,
    shard_to_name,
    wrap_write_errors,
    write_file,
)
from pipeline.export.selection import Row
from pipeline.storage import Storage

CHUNK_BYTES = 4_000_000
"""Of a chunk of an array, which holds at least one map."""
IMAGE = ("shard", "key")
ProgressCallback = Callable[[int], None]
Item = TypeVar("Item")
Result = TypeVar("Result")


class FileSink:
    """Writes each map at once, from any thread; `form`: npy or png."""

    def __init__(self, to: Storage, form: str):
        self._to, self._form = to, form

    def path(self, row: Mapping[str, Any]) -> str:
        """Where a row's map lies below the folder."""
        return (
            f"{row['folder']}/{shard_to_name(row['shard'])}/{key_to_path(row['key'])}.{self._form}"
        )

    def earlier(self, row: Mapping[str, Any]) -> str:
        """Where earlier releases have put it."""
        return (
            f"{row['folder']}/{shard_to_name(row['shard'])}/{escape_name(row['key'])}.{self._form}"
        )

    def put(self, entry: IndexEntry, values: np.ndarray) -> list[IndexEntry]:
        """Write a map; the entries of all that are safe now."""
        content = _encoded(values, self._form)
        write_file(self._to, self._to.path(entry.path), content)
        return [entry._replace(size=len(content))]

    def remove(self, entry: IndexEntry) -> None:
        """Take a map away."""
        self._to.remove(self._to.path(entry.path))

    def flush(self) -> list[IndexEntry]:
        """Nothing waits."""
        return []

    def finish(self) -> None:
        """Nothing is left to do."""


def _encoded(values: np.ndarray, form: str) -> bytes:
    """A PNG is a picture of 0..1; of heat (H, W) a grey one, transparent where there is none."""
    buffer = io.BytesIO()
    if form == "npy":
        np.save(buffer, values)
        return buffer.getvalue()
    if values.ndim == 2 and np.isnan(values).any():
        values = np.dstack([np.nan_to_num(values), ~np.isnan(values)])
    mode = "L" if values.ndim == 2 else {2: "LA", 3: "RGB", 4: "RGBA"}[values.shape[2]]
    levels = (values.clip(0, 1) * 255).round().astype(np.uint8)
    Image.frombytes(mode, levels.shape[1::-1], levels.tobytes()).save(buffer, "PNG")
    return buffer.getvalue()


class ZarrSink:
    """<to>/<folder>.zarr, a group with the array `what`; a map keeps its place in it. Written a
    chunk at a time. What a killed export has written beyond the index is written over."""

    def __init__(self, to: Storage, what: str, index: MapIndex):
        self._to, self._what = to, what
        self._taken = index.taken()
        self._groups = dict[str, Any]()
        self._waiting = defaultdict[str, list[tuple[IndexEntry, np.ndarray]]](list)
        self._lock = threading.Lock()

    def path(self, row: Mapping[str, Any]) -> str:
        """The array of a row's map, below the folder."""
        return f"{row['folder']}.zarr"

    def put(self, entry: IndexEntry, values: np.ndarray) -> list[IndexEntry]:
        """Take a map; the entries of all that are safe now."""
        entry = entry._replace(size=values.nbytes)
        with self._lock:
            if entry.place is None:
                entry = entry._replace(place=self._taken[entry.path])
                self._taken[entry.path] += 1
            waiting = self._waiting[entry.path]
            waiting.append((entry, values))
            return self._written(entry.path) if len(waiting) >= _together(values) else []

    def remove(self, entry: IndexEntry) -> None:
        """Leave an empty place, of no image."""
        with self._lock:  # others write maps of the same chunk, and whoever is last writes it whole
            group = self._group(entry.path)
            group[self._what][entry.place] = group[self._what].fill_value
            for name in IMAGE:
                group[name][entry.place] = ""

    def flush(self) -> list[IndexEntry]:
        """Write what waits."""
        with self._lock:
            return [entry for path in [*self._waiting] for entry in self._written(path)]

    def finish(self) -> None:
        """Cut off what a killed export has left beyond the last map."""
        for path, group in self._groups.items():
            for name in (self._what, *IMAGE):
                array = group[name]
                array.resize((self._taken[path], *array.shape[1:]))

    def _written(self, path: str) -> list[IndexEntry]:
        """Write what waits for an array."""
        waiting = sorted(self._waiting.pop(path), key=lambda one: one[0].place or 0)
        with wrap_write_errors(self._to, path):
            group = self._group(path, waiting[0][1])
            fits = group[self._what].shape[1:]
            for entry, values in waiting:
                if values.shape != fits:
                    there, here = ("x".join(map(str, shape)) for shape in (fits, values.shape))
                    raise UsageError(
                        f"format=zarr: {path} holds maps of {there}, {entry.key} of {entry.shard} "
                        f"has {here}; use format=npy or size=input, or {OTHER_DESTINATION_HINT}"
                    )
            places = np.array([entry.place for entry, _ in waiting])
            columns = {self._what: np.stack([values for _, values in waiting])}
            for name in IMAGE:
                columns[name] = np.array([getattr(entry, name) for entry, _ in waiting], object)
            starts = np.flatnonzero(np.diff(places, prepend=-2) != 1)
            for run in np.split(np.arange(len(places)), starts[1:]):
                begin, end = int(places[run[0]]), int(places[run[-1]]) + 1
                for name, column in columns.items():
                    array = group[name]
                    if array.shape[0] < end:
                        array.resize((end, *array.shape[1:]))
                    array[begin:end] = column[run]
        return [entry for entry, _ in waiting]

    def _group(self, path: str, like: np.ndarray | None = None) -> Any:
        """The group of a folder, which is made for maps like this one unless it is there."""
        if path not in self._groups:
            import zarr

            url = f"{self._to.out.rstrip('/')}/{path}"
            group = zarr.open_group(url, mode="a")
            if like is not None and self._what not in group:
                for name in IMAGE:
                    group.create_array(name, shape=(0,), chunks=(4096,), dtype=str, overwrite=True)
                group.create_array(
                    self._what,
                    shape=(0, *like.shape),
                    chunks=(_together(like), *like.shape),
                    dtype=like.dtype,
                    fill_value=np.nan if like.dtype.kind == "f" else -1,
                    dimension_names=("image", "y", "x"),
                )
            self._groups[path] = group
        return self._groups[path]


def _together(like: np.ndarray) -> int:
    """Maps in a chunk."""
    return max(1, CHUNK_BYTES // like.nbytes)


class MapWriter:
    """Counts `there`, maps that were there before, `written` ones, the `size` of both in bytes, and
    `problems`: why others could not be drawn."""

    def __init__(self, drawing: MapRenderer, index: MapIndex, sink: FileSink | ZarrSink):
        self._drawing, self._index, self._sink = drawing, index, sink
        self.there = self.written = self.size = 0
        self.problems: list[str] = []

    def run(self, images: Iterable[list[Row]], workers: int, told: ProgressCallback) -> None:
        """Write the maps of images, given by their rows, on so many threads."""
        with ThreadPoolExecutor(workers, thread_name_prefix="export") as pool:
            try:
                for shard, mine in groupby(images, lambda rows: rows[0]["shard"]):
                    self._index.open(shard)
                    missing = self._missing(mine, told)
                    for rows, entries in _ahead(pool, self._drawn, missing, 2 * workers):
                        self._add(entries)
                        told(rows)
                    self._add(self._sink.flush())
            finally:
                self._index.save()
        self._sink.finish()

    def _missing(self, images: Iterable[list[Row]], told: ProgressCallback) -> Iterator[list[Row]]:
        """Rows whose map is not there, or is of an earlier row, with the `entry` it will have."""
        for rows in images:
            new, failed = [], 0
            for row in rows:
                path = self._sink.path(row)
                if isinstance(self._sink, FileSink):
                    before = self._sink.earlier(row)
                    path = before if self._index.known(before, row["key"]) else path
                said = {name: row[name] for name in IndexEntry._fields if name in row}
                known = self._index.known(path, row["key"])
                if row["status"] != "ok":
                    failed += 1
                    if known is not None:  # of an earlier row
                        self._sink.remove(known)
                        self._index.remove(known)
                    continue
                place, size = (None, 0) if known is None else (known.place, known.size)
                entry = IndexEntry(**said, path=path, place=place, size=size)
                if known == entry:
                    self.there, self.size = self.there + 1, self.size + size
                else:
                    new.append(row | {"entry": entry})
            told(len(rows) - failed - len(new))
            if new:
                yield new

    def _drawn(self, rows: list[Row]) -> tuple[int, list[IndexEntry]]:
        """Draw and write an image's maps: how many were wanted, and entries of what is safe now."""
        entries = list[IndexEntry]()
        for row, found in self._drawing.image(rows):
            if isinstance(found, np.ndarray):
                entries += self._sink.put(row["entry"], found)
            else:
                self.problems.append(str(found))
        return len(rows), entries

    def _add(self, entries: Iterable[IndexEntry]) -> None:
        for entry in entries:
            self._index.add(entry)
            self.written, self.size = self.written + 1, self.size + entry.size


def _ahead(
    pool: ThreadPoolExecutor, work: Callable[[Item], Result], items: Iterable[Item], most: int
) -> Iterator[Result]:
    """Results in order, of so many items at a time: what is drawn does not pile up."""
    waiting = deque[Future[Result]]()
    for item in items:
        waiting.append(pool.submit(work, item))
        if len(waiting) >= most:
            yield waiting.popleft().result()
    while waiting:
        yield waiting.popleft().result()
