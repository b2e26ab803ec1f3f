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
from pipeline.data.class_matching import (
    ClassMapping,
    expand_class_spellings,
    match_class_names,
    remap_sample_label,
)
from pipeline.data.image_tables import ImageTables, is_path_list
from pipeline.data.members import TABLE_SUFFIXES, WholeFile
from pipeline.data.packers import Entry, Reader, format_missing_images, inspect_entries
from pipeline.data.packers.csv_file import CsvFile
from pipeline.data.packers.image_files import ImageFiles
from pipeline.data.packers.table import LIST_SUFFIXES
from pipeline.data.path_conventions import find_split_directory
from pipeline.data.shard_listing import (
    derive_shard_names,
    escape_existing_prefix,
    expand_braces,
    is_glob_pattern,
    to_local_path,
    translate_storage_errors,
)
from pipeline.data.shards import ShardLocation, Shards
from pipeline.data.tar_index import ShardIndex, build_index_from_locations
from pipeline.errors import UsageError

METADATA_FILE_NAMES = ("metadata.csv", "metadata.jsonl", "metadata.parquet", "images.csv")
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
        self, ref: SampleRef, members: Sequence[str] = (), unhashed_members: Sequence[str] = ()
    ) -> Sample:
        """As `Shards.read`; classes count as in `class_names`, where that lists them."""
        sample = super().read(ref, members, unhashed_members)
        return sample if self._places is None else remap_sample_label(sample, self._places)

    @cached_property
    def _places(self) -> ClassMapping | None:
        """Places in `class_names` of the names that the images bring, None where it only calls
        them otherwise."""
        own = self._own_names if self.class_names is not None else []
        found = match_class_names(own, expand_class_spellings(super().names() or [])) if own else []
        return dict(enumerate(found)) if any(found) else None

    @property
    def _own_names(self) -> list[str]:
        """Those that the images bring."""
        return list(self._tables.class_names if self._tables else self._reader.class_names())

    def _list_shards(self) -> list[ShardLocation]:
        if self._tables is None:
            return [ShardLocation(self._paths[0], self.name, self.split is None)]
        urls, of_split = self._tables.urls, self.split is None
        return [
            ShardLocation(*of, of_split) for of in zip(urls, derive_shard_names(urls), strict=True)
        ]

    def _load_indexes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        for shard in shards:
            yield self._tables.build_index(shard.url, shard.name) if self._tables else self._files

    def _choose_image_member(self, ref: SampleRef, others: Collection[str]) -> str:
        return next(iter(ref.members))

    @cached_property
    def _paths(self) -> list[str]:
        given = [self.path] if isinstance(self.path, str) else list(self.path)
        if not given or not all(given):
            raise UsageError("dataset.path is empty: give a folder, a pattern, a list or tables")
        return [one.rstrip("/") or "/" for path in given for one in expand_braces(path)]

    @cached_property
    def _tables(self) -> ImageTables | None:
        """The tables that the paths name, None where they name something else."""
        urls = [url for path in self._paths for url in _tables_of(path)]
        return ImageTables(urls, self.image, self.labels) if urls else None

    @cached_property
    def _reader(self) -> Reader:
        place = to_local_path(self._paths[0]) or ""
        folder, _, name = place.rpartition("/")
        if name.lower().endswith((*LIST_SUFFIXES, ".parquet")) and not os.path.isdir(place):
            if len(self._paths) > 1:
                raise UsageError("dataset.path: give one list of images, or join them")
            return self._list(folder or "/", name)
        if len(self._paths) == 1 and (lists := _lists_in(place)):
            readers = {below: self._list(f"{place}/{below}", name) for below, name in lists}
            return readers[""] if "" in readers else _Lists(readers=readers)
        return ImageFiles(patterns=self._paths, labels=self.labels)

    def _list(self, root: str, name: str) -> CsvFile:
        return _ListAnywhere(root=root, file=name, labels=self.labels, encoding=self.encoding)

    def _get_split_path(self, url: str) -> str:
        """With the split that `datasets` has noted beside a table that it saved."""
        place = super()._get_split_path(url)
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
        for one in inspect_entries(self._reader, names, in_place=True):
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
            said = format_missing_images(missing) if missing else f"{self.path} holds no images"
            raise UsageError(f"dataset.path: {said}")
        keys, labels, kinds, members = zip(*found, strict=True)
        label_n, held_at = np.array(labels, dtype=np.int64), members.__getitem__
        url, stamp = self._paths[0], digest.hexdigest()
        return build_index_from_locations(
            self.name, url, stamp, keys, label_n, kinds, held_at, errors
        )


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
                split = one.split or find_split_directory(PurePosixPath(folder, "image"))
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
    for depth, name in product(("", "*/", "*/*/"), METADATA_FILE_NAMES):
        for path in sorted(glob(f"{escape(folder)}/{depth}{name}")) if folder else ():
            found.setdefault(os.path.relpath(os.path.dirname(path), folder), name)
    return [("" if below == "." else below, name) for below, name in found.items()]


def _tables_of(path: str) -> list[str]:
    """Tables that a path names: itself, those of a pattern, or all below a folder."""
    place, is_named = to_local_path(path), path.lower().endswith(TABLE_SUFFIXES)
    if is_glob_pattern(path):
        if not is_named:
            return []
        pattern = path
    elif os.path.isdir(place) if place is not None else not is_named:
        pattern = f"{path}/**"
    else:
        return [path] if is_named and not is_path_list(path) else []
    with translate_storage_errors("dataset.path", path):
        inside = to_local_path(pattern)
        fs, inside = fsspec.core.url_to_fs(
            pattern if inside is None else escape_existing_prefix(inside)
        )
        held: Any = fs.glob(inside, detail=True)  # Spark calls folders of tables as a table
        files = (str(name) for name, info in held.items() if info.get("type") != "directory")
        found = sorted(filter(_is_table, files))
    if not found and pattern == path:
        raise UsageError(f"dataset.path: nothing matches {path}")
    return found if place is not None else [fs.unstrip_protocol(name) for name in found]


def _is_table(path: str) -> bool:
    """Whether a file may hold images: no list of them, and nothing that `datasets` keeps beside."""
    name = path.rpartition("/")[2]
    return (
        name.endswith(TABLE_SUFFIXES)
        and name not in METADATA_FILE_NAMES
        and not name.startswith("cache-")
    )
