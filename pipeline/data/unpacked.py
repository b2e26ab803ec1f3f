"""Images as they lie, without packing them: folders, patterns, lists, tables of the hub."""

import hashlib
import json
import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from glob import escape, glob
from itertools import product
from pathlib import Path, PurePosixPath
from typing import Any

import fsspec
import numpy as np

from pipeline.data import Sample, SampleRef
from pipeline.data.class_numbers import Places, places, renumbered, spelled
from pipeline.data.index import ShardIndex, placed
from pipeline.data.members import SUFFIXES, WholeFile
from pipeline.data.packers import Entry, Reader, looked_at, lost
from pipeline.data.packers.csv_file import CsvFile
from pipeline.data.packers.listed import Listed
from pipeline.data.packers.table import LISTS
from pipeline.data.paths import folder_split
from pipeline.data.shards import FoundShard, Shards
from pipeline.data.table_index import ImageTables, is_list
from pipeline.data.urls import braces, is_pattern, literal, local_path, shard_names, told
from pipeline.errors import UsageError

METADATA = ("metadata.csv", "metadata.jsonl", "metadata.parquet", "images.csv")
"""Lists beside images in a folder, or in those of splits: as `datasets` has them, and as
`jobs.pack` does."""


@dataclass(frozen=True, kw_only=True)
class Images(Shards):
    """A data set of images that are in no tars.

    A list has a column `path` and any of label, class_name, split. Folders of classes are labels.
    Rows call a folder or a list by `name`, as if it were one shard, and each table by its file.
    """

    # folder, photos/**/*.jpg, images.csv or .jsonl, *.parquet, hf://datasets/<org>/<name>, or a
    # list of them
    path: str | list[str]
    shards: str | list[str] = field(default="", init=False)
    # names: every label or folder is the name of a class, be it 7 or none; numbers: folders are
    # class indices
    labels: str | None = None
    encoding: str | None = None  # of a list in a code page, such as cp1252

    def names(self) -> list[str] | None:
        """Class names by index, where known."""
        if self.class_names is not None:
            return super().names()
        return self._own_names or None

    def read(
        self, ref: SampleRef, members: Sequence[str] = (), beside: Sequence[str] = ()
    ) -> Sample:
        """As `Shards.read`; classes count as in `class_names`, where that lists them."""
        sample = super().read(ref, members, beside)
        return sample if self._places is None else renumbered(sample, self._places)

    @cached_property
    def _places(self) -> Places | None:
        """Places in `class_names` of the names that the images bring, None where it only calls
        them otherwise."""
        own = self._own_names if self.class_names is not None else []
        found = places(own, spelled(super().names() or [])) if own else []
        return dict(enumerate(found)) if any(found) else None

    @property
    def _own_names(self) -> list[str]:
        """Those that the images bring."""
        return list(self._tables.names if self._tables else self._reader.class_names())

    def _shards(self) -> list[FoundShard]:
        if self._tables is None:
            return [FoundShard(self._paths[0], self.name, self.split is None)]
        urls, of_split = self._tables.urls, self.split is None
        return [FoundShard(*of, of_split) for of in zip(urls, shard_names(urls), strict=True)]

    def _indexes(self, shards: Sequence[FoundShard]) -> Iterator[ShardIndex]:
        for shard in shards:
            yield self._tables.index(shard.url, shard.name) if self._tables else self._files

    def _image(self, ref: SampleRef, others: Collection[str]) -> str:
        return next(iter(ref.members))

    @cached_property
    def _paths(self) -> list[str]:
        given = [self.path] if isinstance(self.path, str) else list(self.path)
        if not given or not all(given):
            raise UsageError("dataset.path is empty: give a folder, a pattern, a list or tables")
        return [one.rstrip("/") or "/" for path in given for one in braces(path)]

    @cached_property
    def _tables(self) -> ImageTables | None:
        """The tables that the paths name, None where they name something else."""
        urls = [url for path in self._paths for url in _tables_of(path)]
        return ImageTables(urls, self.image, self.labels) if urls else None

    @cached_property
    def _reader(self) -> Reader:
        place = local_path(self._paths[0]) or ""
        folder, _, name = place.rpartition("/")
        if name.lower().endswith((*LISTS, ".parquet")) and not os.path.isdir(place):
            if len(self._paths) > 1:
                raise UsageError("dataset.path: give one list of images, or join them")
            return self._list(folder or "/", name)
        if len(self._paths) == 1 and (lists := _lists_in(place)):
            readers = {below: self._list(f"{place}/{below}", name) for below, name in lists}
            return readers[""] if "" in readers else _Lists(readers=readers)
        return Listed(patterns=self._paths, labels=self.labels)

    def _list(self, root: str, name: str) -> CsvFile:
        return _ListAnywhere(root=root, file=name, labels=self.labels, encoding=self.encoding)

    def _place(self, url: str) -> str:
        """With the split that `datasets` has noted beside a table that it saved."""
        place = super()._place(url)
        folder, _, name = place.rpartition("/")
        try:
            noted = json.loads(Path(folder, "state.json").read_bytes())["_split"]
        except (OSError, ValueError, KeyError, TypeError):
            return place
        return f"{folder}/{noted}/{name}"

    @cached_property
    def _files(self) -> ShardIndex:
        """The one shard of images in files of their own."""
        names, digest = self._reader.class_names(), hashlib.blake2b(digest_size=16)
        found, missing, errors = list[tuple](), list[Entry](), dict[int, str]()
        for one in looked_at(self._reader, names, in_place=True):
            entry = one if isinstance(one, Entry) else one.entry
            held: dict[str, Any] = {entry.extension: WholeFile(str(entry.image))}
            if isinstance(one, Entry):
                errors[len(found)] = f"{entry.image} does not exist"
                missing.append(entry)
            else:
                held |= {"cls": one.cls} if one.cls else {}
                held["json"] = one.json
                digest.update(f"{entry.key} {one.size} {one.stamp}\n".encode() + one.json)
            label = -1 if entry.label is None else entry.label
            found.append((entry.key, label, entry.extension, held))
        if len(missing) == len(found):
            said = lost(missing) if missing else f"{self.path} holds no images"
            raise UsageError(f"dataset.path: {said}")
        keys, labels, kinds, members = zip(*found, strict=True)
        label_n, held_at = np.array(labels, dtype=np.int64), members.__getitem__
        url, stamp = self._paths[0], digest.hexdigest()
        return placed(self.name, url, stamp, keys, label_n, kinds, held_at, errors)


class _ListAnywhere(CsvFile):
    anywhere = True


@dataclass(frozen=True, kw_only=True)
class _Lists:
    """`readers` of several lists, each by its folder; classes with names are numbered over all."""

    readers: Mapping[str, Reader]

    def entries(self) -> Iterator[Entry]:
        """List after list. Raises UsageError where some name classes and others number them."""
        place = {name: i for i, name in enumerate(self.class_names())}
        for folder, reader in self.readers.items():
            names = self._names[folder]
            for one in reader.entries():
                if one.label is not None and bool(names) != bool(place):
                    raise UsageError(
                        f"{one.origin}: a class's number, where other lists have names"
                    )
                label = place[names[one.label]] if names and one.label is not None else one.label
                split = one.split or folder_split(PurePosixPath(folder, "image"))
                yield replace(one, key=f"{folder}/{one.key}", label=label, split=split)

    def class_names(self) -> list[str]:
        """Of all lists, sorted."""
        return sorted({name for names in self._names.values() for name in names})

    @cached_property
    def _names(self) -> Mapping[str, list[str]]:
        return {folder: reader.class_names() for folder, reader in self.readers.items()}


def _lists_in(folder: str) -> list[tuple[str, str]]:
    """Folders below one, itself among them as "", with a list of images in each."""
    found: dict[str, str] = {}
    for depth, name in product(("", "*/", "*/*/"), METADATA):
        for path in sorted(glob(f"{escape(folder)}/{depth}{name}")) if folder else ():
            found.setdefault(os.path.relpath(os.path.dirname(path), folder), name)
    return [("" if below == "." else below, name) for below, name in found.items()]


def _tables_of(path: str) -> list[str]:
    """Tables that a path names: itself, those of a pattern, or all below a folder."""
    place, is_named = local_path(path), path.lower().endswith(SUFFIXES)
    if is_pattern(path):
        if not is_named:
            return []
        pattern = path
    elif os.path.isdir(place) if place is not None else not is_named:
        pattern = f"{path}/**"
    else:
        return [path] if is_named and not is_list(path) else []
    with told("dataset.path", path):
        inside = local_path(pattern)
        fs, inside = fsspec.core.url_to_fs(pattern if inside is None else literal(inside))
        held: Any = fs.glob(inside, detail=True)  # Spark calls folders of tables as a table
        files = (str(name) for name, info in held.items() if info.get("type") != "directory")
        found = sorted(filter(_is_table, files))
    if not found and pattern == path:
        raise UsageError(f"dataset.path: nothing matches {path}")
    return found if place is not None else [fs.unstrip_protocol(name) for name in found]


def _is_table(path: str) -> bool:
    """Whether a file may hold images: no list of them, and nothing that `datasets` keeps beside."""
    name = path.rpartition("/")[2]
    return name.endswith(SUFFIXES) and name not in METADATA and not name.startswith("cache-")
