"""The index of an export: `<to>/index/<shard>.parquet`, with one row for each map.

Users can join the index with other tables, and a repeated export uses it to find the maps that are
up to date.
"""

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from typing import NamedTuple

import pyarrow as pa

from ...core.storage import Storage, parts
from ...core.system.csv_text import format_csv
from ...core.system.file_names import shard_to_name
from ...core.system.share_links import hide_links
from ...errors import UsageError
from .selection import Row
from .write_errors import wrap_write_errors, write_file

INDEX_DIRECTORY = "index"
OTHER_DESTINATION_HINT = "choose another to=<directory or URL>, or remove the existing export"


class IndexEntry(NamedTuple):
    """One row of the index. Its fields are the columns, of which only masks have the last ones.

    Attributes:
        objective: "insertion" or "deletion", or None if both objectives have the same map.
        target: The explained class.
        prediction: The model's top-1 class for the whole image.
        fingerprint: The fingerprint of the row that the map was drawn from.
        content: The row's hash of the image and its label.
        path: The map's file, tar or Zarr group, relative to the destination.
        place: The map's index in its tar or Zarr array, or None for a file.
        size: The size of the map in bytes.
        row_hash: A hash of the values that the map was drawn from. Earlier releases had none.
    """

    dataset: str
    shard: str
    key: str
    model: str
    method: str
    objective: str | None
    target: int | None
    prediction: int | None
    fingerprint: str
    content: str | None
    path: str
    place: int | None
    size: int
    row_hash: str | None = None
    variant: str | None = None
    players: str | None = None
    masking: str | None = None
    label: int | None = None
    class_name: str | None = None
    target_name: str | None = None
    metric: str | None = None
    curve_masking: str | None = None
    n_patches: int | None = None
    area: float | None = None
    probability: float | None = None
    confidence: float | None = None
    blank_probability: float | None = None


FILE_COLUMNS = ("path", "place", "size", "row_hash")
DRAWN_COLUMNS = ("n_patches", "area", "probability", "confidence", "blank_probability")
"""The columns that a `Drawing` gives. All others but the `FILE_COLUMNS` come from the row."""
NAME_COLUMNS = ("method", "model", "variant", "metric", "class_name", "target_name")
"""The columns that can change although the map stays the same."""
_ROW_COLUMNS = [name for name in IndexEntry._fields if name not in (*FILE_COLUMNS, *DRAWN_COLUMNS)]
_INTEGER_COLUMNS = ("target", "prediction", "place", "size", "label", "n_patches")
_TYPES: dict[str, pa.DataType] = {
    name: pa.int64() if name in _INTEGER_COLUMNS else pa.float64()
    for name in (*_INTEGER_COLUMNS, *DRAWN_COLUMNS)
}
MASK_SCHEMA = pa.schema((name, _TYPES.get(name, pa.string())) for name in IndexEntry._fields)
MAP_SCHEMA = pa.schema(list(MASK_SCHEMA)[: IndexEntry._fields.index("label")])


def build_entry(row: Row) -> IndexEntry:
    """Return the entry of a row's map before it is drawn, with its folder as its path."""
    values = [(name, row[name]) for name in sorted(row) if name not in (*NAME_COLUMNS, "folder")]
    row_hash = blake2b(repr(values).encode(), digest_size=8).hexdigest()
    columns = {name: row[name] for name in _ROW_COLUMNS if name in row}
    columns |= {name: hide_links(row[name]) for name in ("dataset", "shard")}
    return IndexEntry(**columns, path=row["folder"], place=None, size=0, row_hash=row_hash)


class MapIndex:
    """Reads and writes the index of an export, one shard at a time.

    `description` holds the settings that identify the export. Every index file stores them.
    """

    def __init__(self, destination: Storage, description: Mapping[str, str], schema: pa.Schema):
        self._schema = schema
        self.destination = destination
        self._description = dict(description)

    def check_description(self) -> None:
        """Raise `UsageError` if the first index file belongs to another export."""
        destination = self.destination
        names = destination.list_names(INDEX_DIRECTORY)
        if not names:
            return
        stored = parts.read_metadata(destination.fs, destination.path(INDEX_DIRECTORY, names[0]))
        if stored != self._description:
            stored_settings = " ".join(f"{key}={value}" for key, value in stored.items())
            raise UsageError(
                f"to={destination.out}: The destination contains the maps of {stored_settings}. "
                f"Either {OTHER_DESTINATION_HINT}."
            )

    def list_folders(self) -> list[Row]:
        """List one exported file for each shard, result and objective, which shows their folder.

        A row has `shard`, `fingerprint`, `objective`, and the file's path as `path_min`.
        """
        columns = ["shard", "fingerprint", "objective"]
        return [
            row
            for table in self._iter_tables([*columns, "path"])
            for row in table.group_by(columns).aggregate([("path", "min")]).to_pylist()
        ]

    def read(self, shard: str) -> list[IndexEntry]:
        """Read the entries of a shard."""
        path = self._locate(shard)
        if not self.destination.fs.isfile(path):
            return []
        table = parts.read_table(self.destination.fs, path)
        return [IndexEntry(**row) for row in table.to_pylist()]

    def write(self, shard: str, entries: Iterable[IndexEntry]) -> None:
        """Replace the entries of a shard. A shard without entries has no file."""
        rows = [entry._asdict() for entry in sorted(entries, key=get_slot)]
        if not rows:
            with wrap_write_errors(self.destination, self._locate(shard)):
                self.destination.remove(self._locate(shard))
            return
        content = parts.serialize_table(parts.build_table(rows, self._description, self._schema))
        write_file(self.destination, self._locate(shard), content)

    def save_as_csv(self) -> None:
        """Write the entries of all shards to `<to>/index.csv`, for spreadsheets."""
        rows = (row for table in self._iter_tables(None) for row in table.to_pylist())
        text = format_csv(self._schema.names, rows)
        write_file(self.destination, self.destination.path("index.csv"), text.encode())

    def _iter_tables(self, columns: list[str] | None) -> Iterator[pa.Table]:
        destination = self.destination
        for name in destination.list_names(INDEX_DIRECTORY):
            yield parts.read_table(destination.fs, destination.path(INDEX_DIRECTORY, name), columns)

    def _locate(self, shard: str) -> str:
        return self.destination.path(INDEX_DIRECTORY, f"{shard_to_name(shard)}.parquet")


def get_slot(entry: IndexEntry) -> tuple[str, str]:
    """Return the key and the path, which tell an entry from all others of its shard."""
    return entry.key, entry.path
