"""The table of a run directory's images, which is `<out>/annotations.parquet`.

A run records its selection here, from the shards' indexes alone. An aggregation adds what only the
samples themselves can tell, such as the attributes in a tar. It holds no lock, so a record may get
lost, and readers then look for the image in its dataset. A directory of an earlier release has no
table, so it notices changed labels and images only once its run has been repeated.
"""

import io
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields
from functools import cached_property, partial
from typing import Any, NamedTuple, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from ..core.components import compute_fingerprint
from ..core.storage import Storage
from ..core.system.credentials import redact_secrets
from ..errors import UsageError
from .classes.label_sets import OTHER_LABELS_MEMBER
from .identities import read_identities
from .listings import PATH_SETTINGS, SELECTION_SETTINGS
from .members import WholeFile
from .moving import make_absolute
from .sample_columns import parse_columns, read_columns
from .selection import ShardSelection
from .shard_index import ShardIndex
from .shards import Shards

TABLE_STEM = "annotations"
_ORIGINS_KEY = b"origins"
_NEUTRAL_SETTINGS = (
    *(*PATH_SETTINGS, *SELECTION_SETTINGS),
    *("split", "only_with_boxes", "identity", "allow_pipe", "cache_gb"),
)
"""The settings of a dataset that do not change how a sample is read."""

ImageId = tuple[str, ...]
"""The dataset, the shard and the key of an image."""


class ImageRecord(NamedTuple):
    """One row of the table, without the image's name. What is not known yet is None.

    Attributes:
        labels: The names or numbers of the classes that the index has, as a JSON list.
        place: The image's file, or the tar or table that holds it.
        origin: The key of the `Origin` from which a run has taken the image.
        shard_stamp: The stamp that the shard had for that run.
        file_stamp: The stamp of the image's own file, if that is local.
        members: The sample's other members as JSON, if a list or a folder has given them.
        stamp: It changes with the shard and the settings from which the next fields were read.
        attributes: The user's own columns as JSON.
        object_share: The share of the pixels that the image's objects cover.
    """

    split: str | None = None
    subject: str | None = None
    labels: str | None = None
    place: str | None = None
    origin: str | None = None
    shard_stamp: str | None = None
    file_stamp: str | None = None
    members: str | None = None
    stamp: str | None = None
    attributes: str | None = None
    object_share: float | None = None

    def with_columns(self, columns: Mapping[str, Any]) -> Self:
        """Return the record with a sample's columns. Only their values can be credentials."""
        own = {name: value for name, value in columns.items() if not name.startswith("box_")}
        attributes = dict(zip(own, redact_secrets(list(own.values())), strict=True)) if own else {}
        split = attributes.get("split")
        return self._replace(
            split=None if split is None else str(split), attributes=json.dumps(attributes)
        )


SCHEMA = pa.schema(
    (name, pa.float64() if name == "object_share" else pa.string())
    for name in ("dataset", "shard", "key", *ImageRecord._fields)
)


class Origin(NamedTuple):
    """The location and the state of a dataset at the time of a run.

    Attributes:
        reading: The result of `identify_reading`.
        location: The absolute values of those `PATH_SETTINGS` that are local.
        class_names: The names that a list or a folder has given to its classes.
        list_stamps: The stamp of each result of `Shards.list_label_files`, or None if only the
            dataset itself can tell whether it has changed.
    """

    reading: str
    location: Mapping[str, Any]
    class_names: Sequence[str]
    list_stamps: Mapping[str, str | None] | None

    @classmethod
    def describe(cls, data: Shards) -> Self:
        """Describe a dataset that has been indexed."""
        files = data.list_label_files()
        names = [] if files is None else data.own_class_names
        stamps = None if files is None else {path: stamp_file(path) for path in files}
        return cls(identify_reading(data), locate_dataset(data), names, stamps)


@dataclass(frozen=True)
class ImageTable:
    """The records of the images, and the origins that they name, from the oldest to the newest."""

    rows: pa.Table = field(default_factory=SCHEMA.empty_table)
    origins: Mapping[str, Origin] = field(default_factory=dict)

    @classmethod
    def load(cls, run: Storage) -> Self:
        """Read the table. A missing or damaged table is empty, and a missing column is null."""
        try:
            content = run.read_with_retries(_locate_table(run))
            stored = pq.ParquetFile(io.BytesIO(content), pre_buffer=False).read(use_threads=False)
            rows = pa.concat_tables([SCHEMA.empty_table(), stored], promote_options="default")
            origins = json.loads((stored.schema.metadata or {}).get(_ORIGINS_KEY, "{}"))
        except FileNotFoundError, ValueError, pa.ArrowException:
            return cls()
        return cls(rows.select(SCHEMA.names), {x: Origin(*own) for x, own in origins.items()})

    @cached_property
    def records(self) -> dict[ImageId, ImageRecord]:
        """The record of each image, which callers may update before `to_arrow` or `save`."""
        return _read_records(self.rows)

    def find_records(self, dataset: str, shard: str, keys: Sequence[str]) -> list[ImageRecord]:
        """Return the record of each of some images, which is empty for an unknown image."""
        if "records" in vars(self):
            records = self.records
        else:  # A few pictures do not need all records in Python.
            records = _read_records(self.select_rows(dataset, shard, keys))
        return [records.get((dataset, shard, key), ImageRecord()) for key in keys]

    def select_rows(self, dataset: str, shard: str, keys: Any) -> pa.Table:
        """Return the stored rows of some images of a shard."""
        rows = self.rows.filter(pc.is_in(self.rows["key"], pa.array(keys, pa.string())))
        return rows.filter(
            pc.and_(pc.equal(rows["dataset"], dataset), pc.equal(rows["shard"], shard))
        )

    def to_arrow(self, new_origins: Mapping[str, Origin] | None = None) -> pa.Table:
        """Return the content of the file."""
        used = {record.origin for record in self.records.values()}
        newest = new_origins or {}
        origins = {x: own for x, own in self.origins.items() if x not in newest} | dict(newest)
        metadata = {_ORIGINS_KEY: json.dumps({x: own for x, own in origins.items() if x in used})}
        rows = [(*image, *record) for image, record in self.records.items()]
        columns = list(zip(*rows, strict=True)) or [[]] * len(SCHEMA)
        return pa.table(columns, schema=SCHEMA.with_metadata(metadata))

    def save(self, run: Storage, new_origins: Mapping[str, Origin]) -> None:
        """Replace the file."""
        content = io.BytesIO()
        pq.write_table(self.to_arrow(new_origins), content)
        run.write_with_retries(_locate_table(run), content.getvalue())


def record_images(run: Storage, data: Shards, selections: Sequence[ShardSelection]) -> None:
    """Add the images that a run has selected to the table, without reading any of them.

    The earlier images of these shards are renewed too, because a run compares all their rows with
    the shard. The caller must hold the directory's lock.
    """
    table, origin = ImageTable.load(run), Origin.describe(data)
    origin_key = compute_fingerprint(list(origin))
    outdated = [own for own in selections if not _is_recorded(table, data.name, *own, origin_key)]
    if not outdated:
        return
    known_keys: dict[str, list[str]] = {}
    for (dataset, shard, key), record in table.records.items():
        if dataset == data.name and record.origin:
            known_keys.setdefault(shard, []).append(key)
    for index, selected in outdated:
        positions = np.union1d(selected, index.find_positions(known_keys.get(index.shard, ())))
        subjects: Mapping[tuple[str, str], str] = {}
        if is_listed := origin.list_stamps is not None:  # The columns are in memory.
            read = partial(read_columns, with_headers=False)
            with suppress(UsageError):  # The subject may be in the images' headers.
                subjects = read_identities(data, [(index, positions)], read).values
        for key, found in describe_images(data, index, positions):
            image = data.name, index.shard, key
            record = table.records.get(image, ImageRecord())._replace(**found, origin=origin_key)
            if is_listed:
                member = json.loads(record.members or "{}").get("json", "{}")
                record = record.with_columns(parse_columns(member))
                record = record._replace(subject=subjects.get(image[1:], record.subject))
            table.records[image] = record
    table.save(run, {origin_key: origin})


def join_images(run: Storage, sources: Sequence[Storage]) -> None:
    """Add the images of some directories to the table. The caller must hold the lock."""
    table, origins = ImageTable.load(run), {}
    for source in map(ImageTable.load, sources):
        origins |= source.origins
        for image, record in source.records.items():
            known = table.records.get(image)
            if known is None or record.shard_stamp not in (None, known.shard_stamp):
                table.records[image] = record
    table.save(run, origins)


def describe_images(
    data: Shards, index: ShardIndex, positions: np.ndarray
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the key of each image, with those fields of its record that the index gives."""
    names, refs = data.own_class_names, list(index.iter_refs(positions))
    files = [next(iter(ref.members.values()), None) for ref in refs]
    urls = [file.url if isinstance(file, WholeFile) else None for file in files]
    (shard_place,) = _hide_credentials([index.source or index.url])
    members = [
        url and json.dumps({x: _decode(member) for x, member in ref.members.items()})
        for ref, url in zip(refs, urls, strict=True)
    ]
    columns = index.labels[positions].tolist(), _hide_credentials(urls), redact_secrets(members)
    for ref, url, own, label, place, public in zip(refs, urls, members, *columns, strict=True):
        others = json.loads(_decode(ref.members.get(OTHER_LABELS_MEMBER)) or "[]")
        labels = [names[x] if x < len(names) else x for x in (label, *others) if x >= 0]
        found = {"labels": json.dumps(labels), "place": place or shard_place}
        found |= {"shard_stamp": index.stamp, "file_stamp": url and stamp_file(url)}
        yield ref.key, found | {"members": own if own == public else None}


def identify_reading(data: Shards) -> str:
    """Return a text that changes with the name of a dataset, and with how its samples are read."""
    names = [x.name for x in fields(data) if x.name not in _NEUTRAL_SETTINGS]
    return compute_fingerprint(repr([(name, getattr(data, name)) for name in names]))


def locate_dataset(data: Shards) -> dict[str, Any]:
    """Return the absolute values of those settings that name local files or folders."""
    paths = {name: make_absolute(getattr(data, name, None)) for name in PATH_SETTINGS}
    return {name: x for name, x in paths.items() if x and all(map(os.path.isabs, np.ravel([x])))}


def stamp_file(path: str) -> str | None:
    """Return the size and the time of a local file, or None if there is no such file."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return f"{status.st_size}-{status.st_mtime_ns}"


def _is_recorded(
    table: ImageTable, dataset: str, index: ShardIndex, positions: np.ndarray, origin_key: str
) -> bool:
    rows = table.select_rows(dataset, index.shard, index.keys.take(positions))
    stamps = {*rows["shard_stamp"].unique().to_pylist(), *rows["origin"].unique().to_pylist()}
    return len(rows) == len(positions) and stamps <= {index.stamp, origin_key}


def _hide_credentials(places: Sequence[str | None]) -> list[str | None]:
    return [x if x is None or os.path.isabs(x) else redact_secrets(x) for x in places]


def _decode(member: object) -> str | None:
    return member.decode() if isinstance(member, bytes) else None


def _read_records(rows: pa.Table) -> dict[ImageId, ImageRecord]:
    values = zip(*(column.to_numpy().tolist() for column in rows.columns[:-1]), strict=True)
    shares = rows["object_share"].to_pylist()
    pairs = zip(values, shares, strict=True)
    return {x[:3]: ImageRecord._make((*x[3:], share)) for x, share in pairs}


def _locate_table(run: Storage) -> str:
    return run.path(f"{TABLE_STEM}.parquet")
