"""A dataset that is read in place, without packing: directories, globs, lists or tables."""

import hashlib
import json
import os
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from ..errors import UsageError
from .class_matching import (
    ClassMapping,
    expand_class_spellings,
    match_class_names,
    remap_sample_label,
)
from .image_tables import ImageTables, find_image_tables
from .locations import to_local_path
from .members import WholeFile
from .packers.csv_file import CsvFile
from .packers.entries import Entry, Reader
from .packers.image_files import ImageFiles
from .packers.inspection import PlannedSample, format_missing_images, inspect_entries
from .packers.list_formats import LIST_SUFFIXES
from .packers.metadata_lists import CombinedLists, find_metadata_lists
from .patterns import expand_braces
from .samples import Sample, SampleRef
from .shard_index import ShardIndex, build_index_from_locations
from .shard_listing import derive_shard_names
from .shards import ShardLocation, Shards


@dataclass(frozen=True, kw_only=True)
class Images(Shards):
    """A dataset of images that are not packed into tars.

    A list needs a column `path`, and may have `label`, `class_name` and `split`. Without a list,
    class directories give the labels. In result rows, a directory or a list is one shard with the
    dataset's `name`, and each table is a shard with its file name.

    The comment at each field describes its setting.
    """

    # A directory, a glob (photos/**/*.jpg), a list (images.csv or .jsonl), tables (*.parquet or
    # hf://datasets/<org>/<name>), or a list of several of these.
    path: str | list[str]
    shards: str | list[str] = field(default="", init=False)
    # names treats every label or directory as a class name, even 7 or none. numbers treats
    # directory names as class indices.
    labels: str | None = None
    encoding: str | None = None  # The code page of a list that is not Unicode, such as cp1252.

    def names(self) -> list[str] | None:
        """Return the names from `class_names`, or else the names in the data, or else None."""
        if self.class_names is not None:
            return super().names()
        return self._data_class_names or None

    def read(
        self, ref: SampleRef, members: Sequence[str] = (), unhashed_members: Sequence[str] = ()
    ) -> Sample:
        """Read a sample, and renumber its label if `class_names` lists the data's classes."""
        sample = super().read(ref, members, unhashed_members)
        if self._class_mapping is None:
            return sample
        return remap_sample_label(sample, self._class_mapping)

    @cached_property
    def _class_mapping(self) -> ClassMapping | None:
        """The indices in `class_names` of the data's classes.

        It is None if no name matches, in which case `class_names` only renames the classes.

        It is also None if `class_names` is not set, or the data has no class names.
        """
        if self.class_names is None or not self._data_class_names:
            return None
        listed = expand_class_spellings(super().names() or [])
        matches = match_class_names(self._data_class_names, listed)
        return dict(enumerate(matches)) if any(matches) else None

    @property
    def _data_class_names(self) -> list[str]:
        """The class names that the directories, the list or the tables provide."""
        return list(self._tables.class_names if self._tables else self._reader.class_names())

    def _list_shards(self) -> list[ShardLocation]:
        """Return one shard per table, or a single shard for all image files."""
        is_within_split = self.split is None
        if self._tables is None:
            return [ShardLocation(self._paths[0], self.name, is_within_split)]
        urls = self._tables.urls
        return [
            ShardLocation(url, name, is_within_split)
            for url, name in zip(urls, derive_shard_names(urls), strict=True)
        ]

    def _load_indexes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Index the tables one at a time, or yield the single index of the image files."""
        for shard in shards:
            if self._tables:
                yield self._tables.build_index(shard.url, shard.name)
            else:
                yield self._file_index

    def _choose_image_member(self, ref: SampleRef, excluded: Collection[str]) -> str:
        """Return the extension of the image, which is the first member in our own indexes."""
        return next(iter(ref.members))

    def _get_split_path(self, url: str) -> str:
        """Insert into a table's path the split that `datasets` recorded in `state.json`."""
        path = super()._get_split_path(url)
        directory, _, name = path.rpartition("/")
        try:
            split = json.loads(Path(directory, "state.json").read_bytes())["_split"]
        except (OSError, ValueError, KeyError, TypeError):
            return path
        return f"{directory}/{split}/{name}"

    @cached_property
    def _paths(self) -> list[str]:
        """The values of `path`, with braces expanded and trailing slashes removed.

        Raises:
            UsageError: If `path` or one of its values is empty.
        """
        patterns = [self.path] if isinstance(self.path, str) else list(self.path)
        if not patterns or not all(patterns):
            raise UsageError("dataset.path is empty. Give a directory, a glob, a list or tables.")
        return [path.rstrip("/") or "/" for pattern in patterns for path in expand_braces(pattern)]

    @cached_property
    def _tables(self) -> ImageTables | None:
        """The tables that `path` names, or None if the images are separate files."""
        urls = [url for path in self._paths for url in find_image_tables(path)]
        return ImageTables(urls, self.image, self.labels) if urls else None

    @cached_property
    def _reader(self) -> Reader:
        """The reader for separate image files: a named list, lists in a directory, or globs.

        Raises:
            UsageError: If the first path names a list of images, and there are further paths.
        """
        path = to_local_path(self._paths[0]) or ""
        directory, _, name = path.rpartition("/")
        if name.lower().endswith((*LIST_SUFFIXES, ".parquet")) and not os.path.isdir(path):
            if len(self._paths) > 1:
                raise UsageError(
                    "dataset.path: Only one list of images can be read. Merge the lists into one "
                    "file."
                )
            return self._build_list_reader(directory or "/", name)
        if len(self._paths) == 1 and (lists := find_metadata_lists(path)):
            readers = {
                subdirectory: self._build_list_reader(f"{path}/{subdirectory}", list_name)
                for subdirectory, list_name in lists.items()
            }
            return readers[""] if "" in readers else CombinedLists(readers=readers)
        return ImageFiles(patterns=self._paths, labels=self.labels)

    def _build_list_reader(self, root: str, name: str) -> CsvFile:
        """Build the reader for the list `name` in the directory `root`."""
        return _UnrestrictedList(root=root, file=name, labels=self.labels, encoding=self.encoding)

    @cached_property
    def _file_index(self) -> ShardIndex:
        """The index of all separate image files. A missing file is a sample with an error.

        Raises:
            UsageError: If there are no images, or all files are missing.
        """
        stamp = hashlib.blake2b(digest_size=16)
        entries: list[Entry] = []
        members: list[dict[str, Any]] = []
        errors: dict[int, str] = {}
        for item in inspect_entries(self._reader, self._reader.class_names(), in_place=True):
            if isinstance(item, PlannedSample):
                entry = item.entry
                stamp.update(f"{entry.key} {item.size} {item.stamp}\n".encode() + item.json)
            else:
                entry = item
                errors[len(entries)] = (
                    f"{entry.image} does not exist. Restore the file, or remove it from the list."
                )
            entries.append(entry)
            members.append(_locate_members(item))
        if not entries:
            raise UsageError(f"dataset.path: {self.path} holds no images. Check the path.")
        if len(errors) == len(entries):
            raise UsageError(f"dataset.path: {format_missing_images(entries)}")
        labels = [-1 if entry.label is None else entry.label for entry in entries]
        return build_index_from_locations(
            shard=self.name,
            url=self._paths[0],
            stamp=stamp.hexdigest(),
            keys=[entry.key for entry in entries],
            labels=np.array(labels, dtype=np.int64),
            extensions=[entry.extension for entry in entries],
            get_members=members.__getitem__,
            errors=errors,
        )


class _UnrestrictedList(CsvFile):
    """A list whose paths may be absolute, may lead out of its directory, or may be URLs."""

    anywhere = True
    _settings_group = "dataset"


def _locate_members(item: PlannedSample | Entry) -> dict[str, Any]:
    """Return the members of an image file's sample, with the image first.

    A bare `Entry` stands for a missing file, and has only the image. Otherwise, `json` follows,
    after `cls` if there is a label.
    """
    if isinstance(item, Entry):
        return {item.extension: WholeFile(str(item.image))}
    members: dict[str, Any] = {item.entry.extension: WholeFile(str(item.entry.image))}
    if item.cls:
        members["cls"] = item.cls
    members["json"] = item.json
    return members
