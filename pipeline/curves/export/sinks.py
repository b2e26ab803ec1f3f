"""What `MapWriter` needs of a format, and the format with one file for each map."""

import posixpath
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import numpy as np
from PIL import Image

from ...core.storage import Storage
from ...core.storage.written_files import ForeignFileError
from ...core.system.file_names import escape_name, key_to_path, shard_to_name
from ...core.system.retry import call_with_retries
from ...data.encoding import encode_npy, encode_png
from ...migrations.records import find_escaped_map
from .destination import delete_files, find_existing, remove_temporary_files
from .drawing import Drawing
from .index import DRAWN_COLUMNS, IndexEntry, get_slot
from .write_errors import wrap_write_errors

PNG_MODES_BY_CHANNELS = {1: "L", 2: "LA", 3: "RGB", 4: "RGBA"}
PNG_CHANNELS = (1, 3)
"""The numbers of a model's channels with which its images are written as PNG."""

Slot = tuple[str, str]
"""The result of `get_slot`."""


class Sink(ABC):
    """Stores the maps of an export, one shard after another. Only `prepare` runs in threads."""

    def __init__(self, destination: Storage):
        self._destination = destination
        self._existing: set[str] = set()
        self._replaceable: set[str] = set()

    @abstractmethod
    def plan(
        self, entries: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> list[IndexEntry]:
        """Give the entries of a shard their paths and places. Their paths are their folders."""

    @abstractmethod
    def prepare(self, entry: IndexEntry, drawing: Drawing) -> Any:
        """Do the slow part of storing a map, and return the rest for `put`."""

    @abstractmethod
    def put(self, entry: IndexEntry, prepared: Any) -> list[IndexEntry]:
        """Take the next map, or None if it was not drawn. Return the entries now on storage."""

    def flush(self) -> list[IndexEntry]:
        """Write all buffered maps, and return their entries."""
        return []

    def finish(self) -> None:
        """Clean up after the last shard."""

    def select_present(self, entries: Sequence[IndexEntry]) -> list[IndexEntry]:
        """Return the entries whose maps exist."""
        existing = find_existing(self._destination, (entry.path for entry in entries))
        return [entry for entry in entries if entry.path in existing]

    def select_current(
        self, planned: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> dict[Slot, IndexEntry]:
        """Return the planned entries whose maps are up to date, with what drawing has added."""
        current = {}
        for entry in planned:
            old = stored.get(get_slot(entry))
            if old and (old.row_hash, old.place) == (entry.row_hash, entry.place):
                drawn = {name: getattr(old, name) for name in ("size", *DRAWN_COLUMNS)}
                current[get_slot(entry)] = entry._replace(**drawn)
        return current

    def claim(self, missing: Sequence[IndexEntry], unchecked: Sequence[IndexEntry]) -> set[Slot]:
        """Return the missing maps whose files are new, and may be deleted after a kill.

        Of the files that exist, only those of `unchecked` may be replaced.
        """
        self._existing = find_existing(self._destination, (entry.path for entry in missing))
        self._replaceable = {entry.path for entry in unchecked}
        return {get_slot(entry) for entry in missing if entry.path not in self._existing}

    def remove(self, paths: Collection[str]) -> None:
        """Delete the files from which a shard no longer has any map."""
        delete_files(self._destination, paths)

    def discard(self, paths: Collection[str]) -> None:
        """Delete the files that an interrupted export had planned, but did not finish."""
        remove_temporary_files(self._destination, set(map(posixpath.dirname, paths)))
        delete_files(self._destination, find_existing(self._destination, paths))

    def _write_file(self, name: str, content: bytes) -> None:
        """Write a file unless it has this content, or raise `UsageError` if it is the user's."""
        destination, path = self._destination, self._destination.path(name)
        with wrap_write_errors(destination, path):
            if name in self._existing:
                if destination.read_with_retries(path) == content:
                    return
                if name not in self._replaceable:
                    raise ForeignFileError(destination.location(name))
            call_with_retries(lambda: destination.overwrite(path, content))


class FileSink(Sink):
    """Writes each map to `<to>/<folder>/<shard>/<key>.npy` or `.png`."""

    def __init__(self, destination: Storage, extension: str):
        super().__init__(destination)
        self._extension = extension

    def plan(
        self, entries: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> list[IndexEntry]:
        """Give each entry the path of its file."""
        return [entry._replace(path=self._choose_path(entry, stored)) for entry in entries]

    def prepare(self, entry: IndexEntry, drawing: Drawing) -> int:
        """Write one map, and return the size of its file."""
        encode = encode_npy if self._extension == "npy" else _encode_png
        content = encode(drawing.values)
        self._write_file(entry.path, content)
        return len(content)

    def put(self, entry: IndexEntry, prepared: int | None) -> list[IndexEntry]:
        """Return the entry of a written map with its size."""
        return [] if prepared is None else [entry._replace(size=prepared)]

    def _choose_path(self, entry: IndexEntry, stored: Mapping[Slot, IndexEntry]) -> str:
        directory = f"{entry.path}/{shard_to_name(entry.shard)}"
        existing = find_escaped_map(
            directory,
            escape_name(entry.key),
            self._extension,
            lambda path: (entry.key, path) in stored,
        )
        return existing or f"{directory}/{key_to_path(entry.key)}.{self._extension}"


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
