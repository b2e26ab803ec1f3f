"""Note the progress within a shard, so that its index is written once and a kill loses little.

The first file of `<to>/.export/journal` claims the maps that are about to be written. Each later
file lists the entries that have been finished since the previous file.
"""

import time
from collections.abc import Iterable
from typing import NamedTuple

from ...core.storage import Storage
from .destination import JOURNAL_FOLDER, delete_files, write_state
from .index import IndexEntry

SAVE_INTERVAL_S = 10.0
"""A killed export repeats at most this many seconds of work."""


class ShardProgress(NamedTuple):
    """The key and the path of each map that was to be written, and the finished entries."""

    shard: str
    claimed: set[tuple[str, str]]
    finished: list[IndexEntry]


class Journal:
    """Records a shard's planned and finished files, so that an export can resume after a kill."""

    def __init__(self, destination: Storage):
        self._destination = destination
        self._n_files = 0
        self._unsaved: list[IndexEntry] = []
        self._saved_at = 0.0

    def begin(self, shard: str, claimed: Iterable[tuple[str, str]]) -> None:
        """Claim some maps before any of them is written."""
        self._append({"shard": shard, "claimed": list(claimed)})

    def add(self, entries: Iterable[IndexEntry]) -> None:
        """Note completely written maps, and save them when that is due."""
        self._unsaved += entries
        if time.monotonic() - self._saved_at > SAVE_INTERVAL_S:
            self._append({"finished": self._unsaved})

    def read(self) -> ShardProgress | None:
        """Return the progress of a killed export, or None if there is none."""
        first, *others = [
            self._destination.read_optional_json(name, dict) for name in self._list_files()
        ] or [{}]
        if "shard" not in first:
            return None
        finished = [IndexEntry(*entry) for file in others for entry in file.get("finished", ())]
        return ShardProgress(first["shard"], set(map(tuple, first["claimed"])), finished)

    def clear(self) -> None:
        """Delete the journal once the index has its entries. The claims go first."""
        delete_files(self._destination, self._list_files())
        self._n_files, self._unsaved = 0, []

    def _append(self, content: object) -> None:
        write_state(self._destination, f"{JOURNAL_FOLDER}/{self._n_files:08}.json", content)
        self._n_files += 1
        self._unsaved, self._saved_at = [], time.monotonic()

    def _list_files(self) -> list[str]:
        return [f"{JOURNAL_FOLDER}/{name}" for name in self._destination.list_names(JOURNAL_FOLDER)]
