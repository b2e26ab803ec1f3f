"""Draw and write the missing maps of a run, shard by shard and a few images at a time."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import groupby

from ...core.storage import OutdatedRows
from ...core.system.threads import map_ahead
from .drawing import Drawing, Renderer
from .index import DRAWN_COLUMNS, IndexEntry, MapIndex
from .selection import Row
from .sinks import FileSink, ZarrSink

ProgressCallback = Callable[[int], None]
"""A function that receives the number of maps that were finished since its last call."""


class MapWriter:
    """Brings an export up to date: it draws the maps that the index lacks, and records them.

    `n_existing` counts the maps that were up to date, and `total_bytes` includes them. `problems`
    has an error message for each map that could not be drawn.
    """

    def __init__(self, renderer: Renderer, index: MapIndex, sink: FileSink | ZarrSink):
        self._renderer = renderer
        self._index = index
        self._sink = sink
        self.n_existing = 0
        self.n_written = 0
        self.total_bytes = 0
        self.problems: list[str] = []

    def remove_outdated_maps(self, outdated: OutdatedRows) -> None:
        """Delete the maps that an earlier export drew from rows that are now outdated."""
        for entry in self._index.iter_entries():
            if outdated.includes(entry.dataset, entry.shard, entry.key, entry.fingerprint):
                self._sink.remove(entry)
                self._index.remove(entry)
        self._index.save()

    def run(
        self, images: Iterable[list[Row]], workers: int, report_progress: ProgressCallback
    ) -> None:
        """Write the missing and outdated maps, and delete the maps of rows that have failed.

        The index is saved even after an error or an interrupt, so that the export can resume.

        `images` holds the rows of each image. Images of the same shard should be adjacent.
        """
        try:
            for shard, shard_images in groupby(images, lambda rows: rows[0]["shard"]):
                self._index.open_shard(shard)
                missing = self._iter_missing(shard_images, report_progress)
                with closing(map_ahead(self._write_image, missing, workers)) as results:
                    for n_maps, entries in results:
                        self._record(entries)
                        report_progress(n_maps)
                self._record(self._sink.flush())
        finally:
            self._index.save()
        self._sink.finish()

    def _iter_missing(
        self, images: Iterable[list[Row]], report_progress: ProgressCallback
    ) -> Iterator[list[Row]]:
        """Yield each image's rows whose maps must be drawn, with the new index entry as "entry".

        Images without such rows are skipped, and maps that are up to date are counted. For a failed
        row, any stored map and its index entry are deleted.
        """
        for rows in images:
            missing_rows = []
            n_up_to_date = 0
            for row in rows:
                path = self._sink.choose_path(row, self._index)
                stored_entry = self._index.get_entry(path, row["key"])
                if row["status"] != "ok":
                    if stored_entry is not None:  # The map belongs to a row that was replaced.
                        self._sink.remove(stored_entry)
                        self._index.remove(stored_entry)
                    continue
                entry = build_entry(row, path, stored_entry)
                if entry == stored_entry:
                    n_up_to_date += 1
                    self.total_bytes += entry.size
                else:
                    missing_rows.append(row | {"entry": entry})
            self.n_existing += n_up_to_date
            report_progress(n_up_to_date)
            if missing_rows:
                yield missing_rows

    def _write_image(self, rows: list[Row]) -> tuple[int, list[IndexEntry]]:
        """Draw and store an image's maps. Return their number, and the entries now on storage."""
        entries: list[IndexEntry] = []
        for row, result in self._renderer.image(rows):
            if isinstance(result, Drawing):
                entries += self._sink.put(row["entry"]._replace(**result.facts), result.values)
            else:
                self.problems.append(str(result))
        return len(rows), entries

    def _record(self, entries: Iterable[IndexEntry]) -> None:
        """Add written maps to the index and to the counters."""
        for entry in entries:
            self._index.add(entry)
            self.n_written += 1
            self.total_bytes += entry.size


def build_entry(row: Row, path: str, stored_entry: IndexEntry | None) -> IndexEntry:
    """Return the index entry for a row's map, keeping what drawing has added to a stored entry."""
    columns = {x: row[x] for x in IndexEntry._fields if x in row and x not in DRAWN_COLUMNS}
    if stored_entry is None:
        return IndexEntry(**columns, path=path, place=None, size=0)
    return stored_entry._replace(**columns)
