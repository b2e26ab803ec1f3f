"""Write masks or masked images as WebDataset tars, with one series of tars for each folder."""

import io
import json
from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import closing
from operator import attrgetter

import webdataset

from ...core.storage import Storage
from ...core.system.threads import map_ahead
from .drawing import Renderer
from .index import FILE_COLUMNS, IndexEntry, MapIndex
from .selection import Row
from .sinks import encode_member
from .write_errors import wrap_write_errors, write_file
from .writing import ProgressCallback, build_entry

MAX_BUFFERED_BYTES = 256_000_000
"""When the samples of all folders have this size, those of the largest folder become a tar."""

Sample = tuple[IndexEntry, dict[str, bytes]]


class TarWriter:
    """Writes masks or masked images as WebDataset tars, with the same counters as `MapWriter`.

    A tar cannot be updated, so all tars of an earlier export are replaced.
    """

    n_existing = 0

    def __init__(self, renderer: Renderer, index: MapIndex, destination: Storage):
        self._renderer = renderer
        self._index = index
        self._destination = destination
        self._pending = defaultdict[str, list[Sample]](list)
        self._pending_bytes = Counter[str]()
        self._n_tars = Counter[str]()
        self.n_written = 0
        self.total_bytes = 0
        self.problems: list[str] = []

    def run(
        self, images: Iterable[list[Row]], workers: int, report_progress: ProgressCallback
    ) -> None:
        """Write a sample for each successful row. `images` holds the rows of each image."""
        self._remove_earlier_tars()
        with closing(map_ahead(self._encode_image, images, workers)) as results:
            for samples in results:
                for entry, members in samples:
                    self._pending[entry.path].append((entry, members))
                    self._pending_bytes[entry.path] += entry.size
                if self._pending_bytes.total() > MAX_BUFFERED_BYTES:
                    self._write_tar(self._pending_bytes.most_common(1)[0][0])
                report_progress(len(samples))
        for folder in list(self._pending):
            self._write_tar(folder)

    def _remove_earlier_tars(self) -> None:
        paths = set()
        for entry in self._index.iter_entries():
            paths.add(entry.path)
            self._index.remove(entry)
        for path in paths:
            with wrap_write_errors(self._destination, path):
                self._destination.delete(self._destination.path(path))
        self._index.save()

    def _encode_image(self, rows: list[Row]) -> list[Sample]:
        """Return the samples of one image, whose entries have their folder as `path`."""
        samples = []
        for row, drawing in self._renderer.image([row for row in rows if row["status"] == "ok"]):
            if isinstance(drawing, ValueError):
                self.problems.append(str(drawing))
                continue
            entry = build_entry(row, row["folder"], None)._replace(**drawing.facts)
            record = {x: value for x, value in entry._asdict().items() if x not in FILE_COLUMNS}
            members = encode_member(drawing.values, "mask." if drawing.photo else "")
            members |= {**drawing.photo, "json": json.dumps(record).encode()}
            if (label := entry.prediction if entry.label is None else entry.label) is not None:
                members["cls"] = str(label).encode()
            samples.append((entry._replace(size=sum(map(len, members.values()))), members))
        return samples

    def _write_tar(self, folder: str) -> None:
        """Write the buffered samples of a folder as its next tar, and add them to the index."""
        number = self._n_tars[folder]
        name = f"{folder}-{number:06}.tar"
        entries, buffer = [], io.BytesIO()
        with webdataset.TarWriter(buffer, mtime=0) as tar:  # type: ignore[attr-defined]
            for place, (entry, members) in enumerate(self._pending.pop(folder)):
                # An image's own key may have dots, at which WebDataset would split it.
                tar.write({"__key__": f"{number:06}-{place:06}", **members})
                entries.append(entry._replace(path=name, place=place))
        write_file(self._destination, self._destination.path(name), buffer.getvalue())
        for entry in sorted(entries, key=attrgetter("shard")):
            self._index.open_shard(entry.shard)
            self._index.add(entry)
        self._index.save()
        self._n_tars[folder] += 1
        self.n_written += len(entries)
        self.total_bytes += self._pending_bytes.pop(folder)
