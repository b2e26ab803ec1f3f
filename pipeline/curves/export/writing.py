"""Make the maps of a destination equal to those of the selected rows, shard by shard."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from typing import Any

from ...core.system.threads import map_ahead
from .drawing import Drawing, Renderer
from .index import IndexEntry, MapIndex, get_slot
from .journal import Journal, ShardProgress
from .selection import Row, RowSelection
from .sinks import Sink
from .spool import RowSpool, spool_rows

ProgressCallback = Callable[[int], None]
"""A function that receives the number of maps that were finished since its last call."""


class MapWriter:
    """Brings the part of an export that a selection covers up to date, in any format.

    Attributes:
        n_maps: The number of selected maps that exist. `total_bytes` is their size.
        n_written: The number of maps that were missing or outdated, and have been written.
        problems: An error message for each map that could not be drawn.
    """

    def __init__(
        self,
        selection: RowSelection,
        renderer: Renderer,
        index: MapIndex,
        sink: Sink,
        workers: int,
    ):
        self._selection = selection
        self._renderer = renderer
        self._index = index
        self._journal = Journal(index.destination)
        self._sink = sink
        self._workers = workers
        self.n_maps = self.n_written = self.total_bytes = 0
        self.problems: list[str] = []

    def run(
        self,
        indexed_shards: Sequence[str],
        kept_names: Mapping[str, str],
        report_progress: ProgressCallback,
    ) -> None:
        """Write the missing and outdated maps, and delete those that no row has any more.

        `indexed_shards` are the shards that the index lists. `kept_names` has the names under
        which an earlier release has written some folders. After an error or an interrupt, the index
        has all finished maps.
        """
        if progress := self._journal.read():
            self._conclude_shard(progress, self._index.read(progress.shard))
            indexed_shards = [*indexed_shards, progress.shard]
        self._journal.clear()
        rows = (
            row | {"folder": kept_names.get(row["folder"], row["folder"])}
            for image_rows in self._renderer.iter_images()
            for row in image_rows
            if row["status"] == "ok"
        )
        with spool_rows(rows) as spool:
            for shard in sorted({*indexed_shards, *spool.list_shards()}):
                self._update_shard(shard, spool, report_progress)
        self._sink.finish()

    def _update_shard(self, shard: str, spool: RowSpool, report_progress: ProgressCallback) -> None:
        listed = self._index.read(shard)
        covered = [entry for entry in listed if self._covers(entry)]
        others = self._sink.select_present([entry for entry in listed if not self._covers(entry)])
        stored = {get_slot(entry): entry for entry in self._sink.select_present(covered)}
        planned = self._sink.plan(spool.list_entries(shard), stored)
        current = self._sink.select_current(planned, stored)
        missing = [entry for entry in planned if get_slot(entry) not in current]
        report_progress(len(current))

        # A map of an earlier release stays until it has been compared with a new drawing.
        unchecked = [
            old
            for new in missing
            if (old := stored.get(get_slot(new))) and old.row_hash is None and old.place is None
        ]
        remaining = [*others, *current.values(), *unchecked]
        self._sink.remove({entry.path for entry in covered} - {entry.path for entry in remaining})
        progress = ShardProgress(shard, self._sink.claim(missing, unchecked), [])
        try:
            if missing:
                self._journal.begin(shard, progress.claimed)
                wanted = (None if get_slot(entry) in current else entry for entry in planned)
                self._write_maps(spool.iter_images(shard, wanted), progress, report_progress)
        finally:
            if missing or set(remaining) != set(listed):
                self._conclude_shard(progress, remaining)
        maps = [*current.values(), *progress.finished]
        self.n_maps += len(maps)
        self.total_bytes += sum(entry.size for entry in maps)
        known = {(get_slot(entry), entry.content) for entry in unchecked}
        self.n_written += sum(
            (get_slot(entry), entry.content) not in known for entry in progress.finished
        )

    def _covers(self, entry: IndexEntry) -> bool:
        return self._selection.covers(entry.method, entry.fingerprint)

    def _write_maps(
        self,
        images: Iterable[list[Row]],
        progress: ShardProgress,
        report_progress: ProgressCallback,
    ) -> None:
        """Draw the rows of some images in threads, and add the written entries to `progress`."""
        with closing(map_ahead(self._draw_image, images, self._workers)) as results:
            for drawn in results:
                finished = [entry for item in drawn for entry in self._sink.put(*item)]
                progress.finished.extend(finished)
                self._journal.add(finished)
                report_progress(len(drawn))
        progress.finished.extend(self._sink.flush())

    def _draw_image(self, rows: list[Row]) -> list[tuple[IndexEntry, Any]]:
        """Return the entry of each row with its prepared map, which is None after a problem."""
        drawn = []
        for row, result in self._renderer.image(rows):
            if isinstance(result, Drawing):
                entry = row["entry"]._replace(**result.facts)
                drawn.append((entry, self._sink.prepare(entry, result)))
            else:
                self.problems.append(str(result))
                drawn.append((row["entry"], None))
        return drawn

    def _conclude_shard(self, progress: ShardProgress, earlier: Sequence[IndexEntry]) -> None:
        """Write the index of a shard, and delete the files that were begun but not finished."""
        entries = {
            get_slot(entry): entry for entry in earlier if get_slot(entry) not in progress.claimed
        }
        entries |= {get_slot(entry): entry for entry in progress.finished}
        unfinished = {path for _, path in progress.claimed} - {path for _, path in entries}
        self._sink.discard(unfinished)
        self._index.write(progress.shard, entries.values())
        self._journal.clear()
