"""Sort the rows of an export by shard and key, in a temporary database on the local disk.

A run computes its images in a random order, so each result file has rows of many shards.
"""

import pickle
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import groupby
from operator import itemgetter

from ...errors import RunError
from .index import IndexEntry, build_entry
from .selection import Row


class RowSpool:
    """The successful rows of an export, each with its entry. Use it from one thread."""

    def __init__(self, database: sqlite3.Connection, rows: Iterable[Row]):
        self._database = database
        database.execute("create table maps (shard, key, folder, entry, row)")
        database.executemany("insert into maps values (?, ?, ?, ?, ?)", map(_encode_row, rows))
        database.execute("create index by_image on maps (shard, key, folder)")

    def list_shards(self) -> list[str]:
        """List the shards that have rows."""
        return [shard for (shard,) in self._database.execute("select distinct shard from maps")]

    def list_entries(self, shard: str) -> list[IndexEntry]:
        """List the entries of a shard by key. Their `path` is still the name of their folder."""
        query = "select entry from maps where shard = ? order by key, folder"
        return [pickle.loads(entry) for (entry,) in self._database.execute(query, [shard])]

    def iter_images(self, shard: str, entries: Iterable[IndexEntry | None]) -> Iterator[list[Row]]:
        """Yield the rows of each image, with their entries under the key "entry".

        `entries` has the order of `list_entries`, and holds None for each row that is left out.
        """
        query = "select row from maps where shard = ? order by key, folder"
        pairs = zip(self._database.execute(query, [shard]), entries, strict=True)
        rows = (pickle.loads(row) | {"entry": entry} for (row,), entry in pairs if entry)
        for _, image_rows in groupby(rows, itemgetter("key")):
            yield list(image_rows)


@contextmanager
def spool_rows(rows: Iterable[Row]) -> Iterator[RowSpool]:
    """Store some rows for a block. SQLite deletes its file even if the process is killed."""
    with closing(sqlite3.connect("")) as database:
        try:
            spool = RowSpool(database, rows)
        except sqlite3.OperationalError as error:
            raise RunError(
                f"The rows cannot be sorted in a temporary file ({error}). Set the environment "
                "variable TMPDIR to a directory with room for the run's rows."
            ) from None
        yield spool


def _encode_row(row: Row) -> tuple[str, str, str, bytes, bytes]:
    entry = build_entry(row)
    return entry.shard, entry.key, entry.path, pickle.dumps(entry), pickle.dumps(row)
