"""Store masks or masked images as WebDataset tars, with a series for each folder and shard."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from tempfile import SpooledTemporaryFile
from typing import Any

import pyarrow as pa
import webdataset

from ...core.storage import Storage
from ...core.system.credentials import hash_text
from ...core.system.file_names import shard_to_name
from .drawing import Drawing
from .index import FILE_COLUMNS, MASK_SCHEMA, IndexEntry, get_slot
from .sinks import Sink, Slot, encode_member

SAMPLES_PER_TAR = 250
MAX_BUFFERED_BYTES = 4_000_000
"""A larger tar waits on the local disk until it is complete."""
MAX_SHARD_NAME_LENGTH = 40
"""A longer name is replaced by its hash, so that the name of a tar fits every file system."""
_UNKNOWN_BY_TYPE = {pa.int64(): -1, pa.string(): ""}
_UNKNOWN_VALUES = {column.name: _UNKNOWN_BY_TYPE.get(column.type) for column in MASK_SCHEMA}
"""Hugging Face's loader takes the type of each value from the first samples, and null has none."""

Members = dict[str, bytes]


@dataclass
class _OpenTar:
    """A tar that is being filled, with the entries of its samples."""

    file: Any
    writer: Any
    entries: list[IndexEntry] = field(default_factory=list)


class TarSink(Sink):
    """Writes `<to>/<folder>-<shard>-<number>.tar`, in which all samples have the same members."""

    def __init__(self, destination: Storage):
        super().__init__(destination)
        self._open_tars: dict[str, _OpenTar] = {}

    def plan(
        self, entries: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> list[IndexEntry]:
        """Give each entry the next place in the tars of its folder."""
        planned, n_samples = [], Counter[str]()
        for entry in entries:
            number, place = divmod(n_samples[entry.path], SAMPLES_PER_TAR)
            n_samples[entry.path] += 1
            if len((shard := shard_to_name(entry.shard)).encode()) > MAX_SHARD_NAME_LENGTH:
                shard = hash_text(entry.shard)
            planned.append(
                entry._replace(path=f"{entry.path}-{shard}-{number:05}.tar", place=place)
            )
        return planned

    def select_current(
        self, planned: Sequence[IndexEntry], stored: Mapping[Slot, IndexEntry]
    ) -> dict[Slot, IndexEntry]:
        """Return the entries of the tars in which nothing changes, not even a name."""
        current = super().select_current(planned, stored)
        changed = {entry.path for entry in planned if get_slot(entry) not in current}
        changed |= {entry.path for slot, entry in stored.items() if current.get(slot) != entry}
        return {slot: entry for slot, entry in current.items() if entry.path not in changed}

    def prepare(self, entry: IndexEntry, drawing: Drawing) -> Members:
        """Return the members of a sample."""
        record = {
            name: _UNKNOWN_VALUES[name] if value is None else value
            for name, value in entry._asdict().items()
            if name not in FILE_COLUMNS
        }
        label = record["prediction" if entry.label is None else "label"]
        members = encode_member(drawing.values, "mask." if drawing.photo else "")
        return members | {
            **drawing.photo,
            "json": json.dumps(record).encode(),
            "cls": str(label).encode(),
        }

    def put(self, entry: IndexEntry, prepared: Members | None) -> list[IndexEntry]:
        """Add a sample to its tar, and write the tar if this is its last place."""
        if prepared is not None:
            if entry.path not in self._open_tars:
                file = SpooledTemporaryFile(MAX_BUFFERED_BYTES)  # noqa: SIM115
                writer = webdataset.TarWriter(file, mtime=0)  # type: ignore[attr-defined]
                self._open_tars[entry.path] = _OpenTar(file, writer)
            tar = self._open_tars[entry.path]
            # An image's own key may have dots, at which WebDataset would split it.
            key = hash_text(json.dumps([entry.shard, entry.key]))
            tar.writer.write({"__key__": key, **prepared})
            size = sum(map(len, prepared.values()))
            tar.entries.append(entry._replace(place=len(tar.entries), size=size))
        if entry.place == SAMPLES_PER_TAR - 1 and entry.path in self._open_tars:
            return self._write_tar(entry.path)
        return []

    def flush(self) -> list[IndexEntry]:
        """Write the last tar of each folder, and return the entries."""
        return [entry for path in list(self._open_tars) for entry in self._write_tar(path)]

    def _write_tar(self, path: str) -> list[IndexEntry]:
        tar = self._open_tars.pop(path)
        with tar.file:
            tar.writer.close()
            tar.file.seek(0)
            self._write_file(path, tar.file.read())
        return tar.entries
