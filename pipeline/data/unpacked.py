"""A dataset that is read in place, without packing: directories, globs, lists or tables."""

import hashlib
import json
import os
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar

import fsspec
import numpy as np

from ..core.components.limits import setting
from ..errors import UsageError
from .annotations.attachment import AttachedBoxes, attach_found_boxes, attach_named_boxes
from .annotations.image_lists import AnnotatedImages, is_annotation_file
from .classes.label_hints import suggest_label_list
from .classes.label_sets import encode_label_members
from .description import LeftOutFile, SourceDescription, describe_reader
from .file_types import METADATA_FILE_NAMES, TABLE_SUFFIXES
from .folder_form import choose_tables, list_unread_files
from .folders.directory_walk import walk_files
from .folders.folder_layout import FolderLayout, drop_skipped_files
from .folders.path_conventions import find_splits_in_names
from .image_tables import ImageTables, find_image_tables
from .listings import shared_listing
from .locations import to_local_path, translate_storage_errors
from .members import WholeFile
from .packers.csv_file import CsvFile
from .packers.cub import CubFolder, is_cub
from .packers.entries import Entry, Reader, count_entries
from .packers.image_files import ImageFiles
from .packers.inspection import PlannedSample, format_missing_images, inspect_entries
from .packers.json_labels import JsonLabelledFiles
from .packers.list_formats import LIST_SUFFIXES
from .packers.metadata_lists import (
    CombinedLists,
    explain_stray_lists,
    find_metadata_lists,
    list_unlisted_images,
)
from .patterns import expand_braces, is_glob_pattern
from .samples import SampleRef
from .shard_index import ShardIndex, build_index_from_locations
from .shard_listing import derive_shard_names
from .shard_source import ShardLocation
from .shards import Shards

_OWN_JSON_LABELS = ("json.label", "json.class_name", "json.split", "json.identity")
"""The fields that a reader writes into a sample's JSON. Any other field names a column."""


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
    encoding: str | None = None  # The code page of a list that is not Unicode, such as cp1252.
    # The column of a list that holds the images' paths or IDs. null recognises the usual names.
    path_column: str | None = setting(None, later=True)
    # The directory of the images that a list or a COCO file names. null searches below that file.
    image_root: str | None = setting(None, later=True)
    # The text between several labels in one cell of a list or table, such as space or '|'.
    label_separator: str | None = setting(None, later=True)
    _has_columns: ClassVar[bool] = True

    def names(self) -> list[str] | None:
        """Return the names from `class_names`, or else the names in the data, or else None."""
        if self.class_names is not None:
            return super().names()
        return self.own_class_names or None

    def get_folder_layout(self) -> FolderLayout | None:
        """Return the meaning of the images' directories, or None for lists and tables."""
        reader = None if self._tables else self._reader
        return reader.layout if isinstance(reader, ImageFiles) else None

    def list_label_files(self) -> list[str] | None:
        """Return the lists that were read, and those that a directory could gain."""
        if self._tables or self._attached_boxes or not all(map(to_local_path, self._paths)):
            return None
        reader, directory = self._reader, self._local_directory
        readers = reader.readers.values() if isinstance(reader, CombinedLists) else [reader]
        if isinstance(reader, CubFolder):
            return None
        lists = [os.path.join(x.root, x.file) for x in readers if isinstance(x, CsvFile)]
        return lists + [f"{directory}/{name}" for name in METADATA_FILE_NAMES if directory]

    def describe_source(self, indexes: Sequence[ShardIndex]) -> SourceDescription:
        """Say where the images, classes and splits come from, and what was left out."""
        directory = self._local_directory
        if self._tables:
            source = self._tables.describe()
            unread = list_unread_files(directory, self._tables.urls, "tables") if directory else []
            splits = source.splits or find_splits_in_names(map(self._get_split_path, self.urls()))
            form = f"{len(self._tables.urls):,} table{'s' if len(self._tables.urls) > 1 else ''}"
            return replace(source, form=form, splits=splits, left_out=[*source.left_out, *unread])
        _, entries = self._indexed_files
        source = count_entries(describe_reader(self._reader), entries)
        left_out = list(source.left_out)
        notes = list(source.notes)
        if isinstance(self._reader, ImageFiles):
            source = replace(source, form="a folder" if directory else "separate files")
            if stray_reason := self._folder_lists[1]:
                notes.append(stray_reason)
            elif advice := self._suggest_label_list(left_out):
                notes.append(advice)
        elif directory and not isinstance(self._reader, JsonLabelledFiles):
            left_out += list_unlisted_images(directory, entries)
        return replace(source, form=source.form or "several lists", left_out=left_out, notes=notes)

    def suggest_labels(self) -> str:
        """Say where the labels of images without any may be, or return an empty string."""
        reader = None if self._tables else self._reader
        if isinstance(reader, CsvFile):
            return f"The columns of the list are {', '.join(reader.header)}."
        if not isinstance(reader, ImageFiles):
            return ""
        if reader.json_files:
            return "JSON files lie beside the images, so dataset.label=json.label may read them."
        return self._suggest_label_list(reader.describe().left_out)

    def _suggest_label_list(self, left_out: Sequence[LeftOutFile]) -> str:
        """Name an unread file that seems to list the labels, if there is one."""
        is_unlabelled = not self._attached_boxes and bool((self._file_index.labels < 0).any())
        names = (file.name for file in left_out)
        label_list = suggest_label_list(names, has_unlabelled_images=is_unlabelled)
        return label_list and f"If {label_list} has the labels, give that file as the dataset."

    @cached_property
    def _archived_folder(self) -> None:
        """None, because these images are not in an archive."""
        return None

    @property
    def own_class_names(self) -> list[str]:
        """The class names that the directories, the list, the tables or the boxes provide."""
        if self._known_own_names is not None:
            return self._known_own_names
        names = list(self._tables.class_names if self._tables else self._reader.class_names())
        return names or self._box_label_names

    @property
    def _label_columns(self) -> str | list[str] | None:
        """The label columns that `label` names, or None if it names a member of the samples."""
        if not isinstance(self.label, str):
            return list(self.label)
        if self.label == "cls" or self.label in _OWN_JSON_LABELS:
            return None
        return self.label.removeprefix("json.")

    @property
    def _label_member(self) -> str:
        """The place of the label in a sample. The labels of a named column are indexed as `cls`."""
        is_json = str(self.label).startswith("json.")
        return str(self.label) if is_json and (self._tables or not self._label_columns) else "cls"

    @shared_listing
    def _attached_boxes(self) -> AttachedBoxes | None:
        """The annotations that `boxes` or `path` names, or else those beside a directory."""
        if self.boxes is not None:
            return self._attach_named_boxes(self.encoding)
        if self._tables:
            return None
        if isinstance(self._reader, AnnotatedImages):
            return attach_named_boxes(self._reader.box_set, [self._file_index])
        folder = to_local_path(self._paths[0]) or ""
        has_own_boxes = getattr(self._reader, "has_boxes", False)
        if len(self._paths) > 1 or has_own_boxes or not os.path.isdir(folder):
            return None
        return attach_found_boxes(
            Path(folder), lambda: [self._file_index], self._box_convention, self.encoding
        )

    def _list_shards(self) -> list[ShardLocation]:
        """Return one shard per table, or a single shard for all image files."""
        is_within_split = self.split is None
        if self._tables is None:
            return [ShardLocation(self._paths[0], self.name, is_within_split)]
        urls = self._tables.urls
        return [
            ShardLocation(url, name, is_within_split)
            for url, name in zip(urls, derive_shard_names(urls, "dataset.path"), strict=True)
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
        except OSError, ValueError, KeyError, TypeError:
            return path
        return f"{directory}/{split}/{name}"

    @cached_property
    def _paths(self) -> list[str]:
        """The values of `path`, with braces expanded and trailing slashes removed."""
        patterns = [self.path] if isinstance(self.path, str) else list(self.path)
        if not patterns or not all(patterns):
            raise UsageError("dataset.path is empty. Give a directory, a glob, a list or tables.")
        paths = (path for pattern in patterns for path in expand_braces(pattern, "dataset.path"))
        return [path.rstrip("/") or "/" for path in paths]

    @property
    def _local_directory(self) -> str | None:
        """The directory that `path` names, or None unless it names exactly one on this machine."""
        path = to_local_path(self._paths[0]) if len(self._paths) == 1 else None
        return path if path and os.path.isdir(path) else None

    @shared_listing
    def _folder_lists(self) -> tuple[dict[str, CsvFile], str]:
        """The lists of a directory by their subdirectories, or else the reason to ignore them."""
        directory = self._local_directory or ""
        readers = {
            subdirectory: self._build_list_reader(f"{directory}/{subdirectory}", name)
            for subdirectory, name in find_metadata_lists(directory).items()
        }
        is_asked_for = self.path_column or self.image_root or self._label_columns
        reason = explain_stray_lists(directory, readers) if readers and not is_asked_for else ""
        return {} if reason else readers, reason

    @shared_listing
    def _tables(self) -> ImageTables | None:
        """The tables that `path` names, or None if the images are separate files."""
        urls = [url for path in self._paths for url in _find_tables(path)]
        if not urls:
            return None
        # The JSON of a table's sample has all simple columns, and is read as the JSON in a tar.
        is_json = str(self.label).startswith("json.")
        return ImageTables(
            urls,
            self.image,
            self.labels,
            None if is_json else self._label_columns,
            self.label_separator,
            self._box_convention,
            asks_for_label=not is_json,
        )

    @shared_listing
    def _reader(self) -> Reader:
        """The reader for separate image files: a named list, lists in a directory, or globs."""
        path = to_local_path(self._paths[0]) or ""
        directory, _, name = path.rpartition("/")
        if len(self._paths) == 1 and is_annotation_file(path):
            return AnnotatedImages(
                file=Path(path), convention=self._box_convention, image_root=self.image_root
            )
        if name.lower().endswith((*LIST_SUFFIXES, ".parquet")) and not os.path.isdir(path):
            if len(self._paths) > 1:
                raise UsageError(
                    "dataset.path: Only one list of images can be read. Merge the lists into one "
                    "file."
                )
            if not os.path.exists(path):
                raise UsageError(f"dataset.path: {self._paths[0]} does not exist. Check the path.")
            return self._build_list_reader(directory or "/", name)
        if readers := self._folder_lists[0]:
            return readers[""] if "" in readers else CombinedLists(readers=readers)
        if self._local_directory and self.class_level is None and is_cub(self._local_directory):
            return CubFolder(root=self._local_directory)
        files = ImageFiles(
            patterns=self._paths,
            labels=self.labels,
            class_level=self.class_level,
            all_images=self.all_images,
            class_in_name=self.class_in_name,
        )
        if str(self.label).startswith("json.") and files.json_files:
            return JsonLabelledFiles(files=files, field=str(self.label).removeprefix("json."))
        if self._label_columns:
            raise UsageError(
                f"dataset.label={self.label}: {self.path} has no list that could have this column. "
                "Give the list itself as the dataset, or remove dataset.label."
            )
        return files

    def _build_list_reader(self, root: str, name: str) -> CsvFile:
        """Build the reader for the list `name` in the directory `root`."""
        return _UnrestrictedList(
            root=root,
            file=name,
            labels=self.labels,
            encoding=self.encoding,
            path_column=self.path_column,
            label=self._label_columns,
            label_separator=self.label_separator,
            image_root=self.image_root,
            box_format=self.box_format,
            box_units=self.box_units,
            box_class=self.box_class,
        )

    @property
    def _file_index(self) -> ShardIndex:
        """The index of all separate image files. A missing file is a sample with an error."""
        return self._indexed_files[0]

    @shared_listing
    def _indexed_files(self) -> tuple[ShardIndex, list[Entry]]:
        """The index of the image files, and the entries from which it was built."""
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
        index = build_index_from_locations(
            shard=self.name,
            url=self._paths[0],
            stamp=stamp.hexdigest(),
            keys=[entry.key for entry in entries],
            labels=np.array(labels, dtype=np.int64),
            extensions=[entry.extension for entry in entries],
            get_members=members.__getitem__,
            errors=errors,
        )
        return index, entries


class _UnrestrictedList(CsvFile):
    """A list whose paths may be absolute, may lead out of its directory, or may be URLs."""

    anywhere = True
    _settings_group = "dataset"


def _locate_members(item: PlannedSample | Entry) -> dict[str, Any]:
    """Return the members of an image file's sample, with the image first.

    A bare `Entry` stands for a missing file, and has only the image. Otherwise, `json` follows,
    after the members with the labels.
    """
    if isinstance(item, Entry):
        return {item.extension: WholeFile(str(item.image))}
    members: dict[str, Any] = {item.entry.extension: WholeFile(str(item.entry.image))}
    members |= encode_label_members(item.entry.all_labels)
    members["json"] = item.json
    return members


def _find_tables(path: str) -> list[str]:
    """List the tables that are the data of a value of `dataset.path`, which may be a directory."""
    local_path = to_local_path(path)
    if local_path is not None and os.path.isdir(local_path):
        return choose_tables(local_path, walk_files(local_path, []))
    if local_path is not None or is_glob_pattern(path) or path.endswith(TABLE_SUFFIXES):
        return find_image_tables(path)
    with translate_storage_errors("dataset.path", path):
        fs, root = fsspec.core.url_to_fs(path)
        listing = [str(name).removeprefix(root).lstrip("/") for name in fs.find(root)]
    return choose_tables(fs.unstrip_protocol(root), drop_skipped_files(listing, []))
