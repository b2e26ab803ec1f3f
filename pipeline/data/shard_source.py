"""Find the tars of a dataset, and index them together with their boxes."""

import json
import os
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from ..errors import UsageError
from .annotations.attachment import AttachedBoxes, attach_named_boxes
from .annotations.sources import read_box_sources
from .archive_names import expand_pipe, is_pipe
from .archives.archived_boxes import attach_archived_boxes
from .archives.archived_folder import ArchivedFolder, find_archived_folder
from .archives.cache import ArchiveCache
from .classes.label_sets import OTHER_LABELS_MEMBER
from .description import SourceDescription
from .file_types import ANNOTATION_SUFFIXES
from .folder_form import list_unread_files
from .folders.folder_layout import FolderLayout
from .folders.path_conventions import find_splits_in_names, is_same_split
from .listings import shared_listing
from .locations import to_local_path
from .members import read_sample_members
from .patterns import NoMatchError, expand_braces, expand_glob
from .samples import SampleRef
from .shard_index import ShardIndex
from .shard_listing import (
    derive_shard_names,
    describe_declared_tars,
    find_tars_below,
    is_directory,
    list_declared_tars,
)
from .shard_options import ShardOptions
from .split_columns import (
    SPLIT_SEPARATOR,
)

LOCAL_READ_THREADS = 8
"""The number of parallel reads on a disk, which a few requests keep busy."""
REMOTE_READ_THREADS = 32
"""The number of parallel reads on an object store, which serves many requests at once."""
MAX_SUMMARIZED_SAMPLES = 20_000
"""A summary indexes no further shard once it has seen this many samples."""
MAX_LISTED_MEMBERS = 9


class ShardLocation(NamedTuple):
    """A shard that has been found but not yet indexed.

    Attributes:
        name: The name of the shard in result rows.
        is_within_split: Whether all its samples are known to belong to the requested split.
    """

    url: str
    name: str
    is_within_split: bool


class ShardSource(ShardOptions):
    """The part of `Shards` that lists, indexes and describes the files."""

    def urls(self) -> list[str]:
        """Return the path or URL of every shard, with all patterns expanded in their order."""
        return [shard.url for shard in self._list_shards()]

    def shard_names(self) -> list[str]:
        """Return the name that each shard has in result rows, in the order of `urls`."""
        return [shard.name for shard in self._list_shards()]

    def get_folder_layout(self) -> FolderLayout | None:
        """Return the meaning of the images' directories, or None for WebDataset samples."""
        return self._archived_folder.layout if self._archived_folder else None

    def index_first_shards(self, max_shards: int) -> list[ShardIndex]:
        """Index as many of the first shards as is cheap, for a summary of the dataset.

        There is at least one index. No further shard follows a streamed archive, or the shard that
        brings the samples to `limit` or to `MAX_SUMMARIZED_SAMPLES`.
        """
        shards = self._list_shards()[: 1 if self.keys else max_shards]
        n_wanted = min(self.limit or MAX_SUMMARIZED_SAMPLES, MAX_SUMMARIZED_SAMPLES)
        indexes = []
        for index in self._load_with_boxes(shards):
            indexes.append(index)
            n_wanted -= len(index)
            if n_wanted <= 0 or index.source:
                break
        return indexes

    def describe_source(self, indexes: Sequence[ShardIndex]) -> SourceDescription:
        """Describe the dataset from the result of `index_first_shards` alone."""
        description = self.describe_archives(self._describe_tars(indexes))
        if layout := self.get_folder_layout():
            splits = Counter(image.split for image in layout.images)
            return replace(description, n_images=len(layout.images), splits=splits)
        return description

    def describe_archives(self, description: SourceDescription) -> SourceDescription:
        """Add an archived folder and the copies in the cache to a description of the dataset.

        The description of an archived folder replaces `description`.
        """
        if self._archived_folder is not None:
            description = self._archived_folder.describe(has_boxes=self._attached_boxes is not None)
        notes = [*description.notes, *self._archive_cache.describe_copies()]
        return replace(description, notes=notes)

    def describe_boxes(self, description: SourceDescription) -> SourceDescription:
        """Add the attached boxes to a description of the dataset."""
        if self._attached_boxes is None:
            return description
        if self._attached_boxes.image_by_sample and self.get_folder_layout():
            files = description.left_out
            unread = [file for file in files if not file.name.endswith(ANNOTATION_SUFFIXES)]
            description = replace(description, left_out=unread)
        return self._attached_boxes.extend_description(description)

    def _describe_tars(self, indexes: Sequence[ShardIndex]) -> SourceDescription:
        """Describe the tars from their names, their manifest and their first sample.

        Splits and boxes are counted only if a manifest counts them.
        """
        urls, directory = self.urls(), self._get_single_directory()
        first = np.arange(min(1, len(indexes[0])))
        first_split, first_boxes = (
            next(iter(read_json_fields(indexes[0], first, name)), None)
            for name in ("split", "boxes")
        )
        declared = describe_declared_tars(directory) if directory else SourceDescription()
        if self.split and declared.splits:
            sizes = (n for name, n in declared.splits.items() if is_same_split(name, self.split))
            declared = replace(declared, n_images=next(sizes, None))
        splits = declared.splits or find_splits_in_names(urls)
        if not splits and first_split:
            splits = {f"in the samples' JSON, such as {first_split}": None}
        path = to_local_path(directory) if directory else None
        return replace(
            declared,
            has_label_sets=any(OTHER_LABELS_MEMBER in index.extensions for index in indexes),
            form=f"{len(urls):,} tar{'s' if len(urls) > 1 else ''}",
            splits=splits,
            box_source="the samples' JSON" if first_boxes else "",
            left_out=list_unread_files(path, urls, "tars") if path else [],
            notes=[x.skipped_files_warning for x in indexes if x.skipped_files_warning][:1],
        )

    def _list_shards(self) -> list[ShardLocation]:
        """Expand the setting `shards` into individual tars, keeping their order."""
        urls: list[str] = []
        within_split_by_url: dict[str, bool] = {}
        patterns = [self.shards] if isinstance(self.shards, str) else self.shards
        for pattern in patterns:
            for path in expand_pipe(pattern) if is_pipe(pattern) else expand_braces(pattern):
                tars, is_within_split = self._find_tars(path)
                urls += tars
                within_split_by_url |= dict.fromkeys(tars, is_within_split)
        if not urls:
            raise UsageError("dataset.shards is empty. Give at least one tar, glob or URL.")
        return [
            ShardLocation(url, name, within_split_by_url[url])
            for url, name in zip(urls, derive_shard_names(urls), strict=True)
        ]

    def _find_tars(self, path: str) -> tuple[list[str], bool]:
        """Return the tars of a file, glob or directory, and whether they lie within the split.

        If the flag is False, the samples of the tars still have to be filtered by the setting
        `split`.
        """
        if is_pipe(path):
            return [path], self.split is None
        if not is_directory(path):
            return expand_glob(path), self.split is None
        directory = path.rstrip("/")
        if self.split and (self.split_column or SPLIT_SEPARATOR in self.split):
            return list_declared_tars(directory, None) or find_tars_below(directory, None)[0], False
        if declared := list_declared_tars(directory, self.split):
            return declared, True
        return find_tars_below(directory, self.split)

    def _get_single_directory(self) -> str | None:
        """Return the setting `shards` if it names one directory, and otherwise None."""
        path = self.shards
        if not path or not isinstance(path, str):
            return None
        return path if is_directory(path) and expand_braces(path) == [path] else None

    def _load_indexes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Index shards in background threads, and yield the indexes in order.

        The look-ahead starts at one shard and doubles up to one shard per thread, so that a
        consumer that needs only a few shards does not start many. An archive that has to be
        streamed waits until the consumer asks for it, and is streamed in the consumer's thread.
        """
        if not shards:
            return
        if self._archived_folder is not None:
            yield from (self._archived_folder.build_index(shard.name) for shard in shards)
            return
        cache = self._archive_cache
        n_threads = _count_read_threads(shards[0].url)
        pool = ThreadPoolExecutor(n_threads, thread_name_prefix="index")
        pending: deque[tuple[ShardLocation, Future[ShardIndex | None]]] = deque()
        max_pending = 1

        def finish_next() -> ShardIndex:
            """Return the index of the oldest pending shard."""
            shard, future = pending.popleft()
            index = future.result()
            return cache.index_copy(shard.url, shard.name) if index is None else index

        try:
            for shard in shards:
                pending.append((shard, pool.submit(cache.index_in_place, shard.url, shard.name)))
                if len(pending) >= max_pending:
                    yield finish_next()
                    max_pending = min(2 * max_pending, n_threads)
            while pending:
                yield finish_next()
        finally:  # A consumer that stops early must not wait for the look-ahead.
            pool.shutdown(wait=False, cancel_futures=True)

    def _load_with_boxes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Yield the indexes of shards, with the attached boxes in their samples' JSON members."""
        attached = self._attached_boxes
        for index in self._load_indexes(shards):
            yield index if attached is None else attached.extend_index(index)

    @cached_property
    def _archive_cache(self) -> ArchiveCache:
        """The local copies of the shards that cannot be read by byte range."""
        return ArchiveCache(self.cache_gb, self.allow_pipe)

    @cached_property
    def _archived_folder(self) -> ArchivedFolder | None:
        """The folder of images that the archives hold, or None if they hold WebDataset samples."""
        if self.label != "cls" or self.image is not None:
            return None
        try:
            shards = self._list_shards()
        except NoMatchError:  # It is reported if the shards are needed.
            return None
        first_path = None if is_pipe(shards[0].url) else to_local_path(shards[0].url)
        if first_path and not os.path.exists(first_path):  # It is reported if it is needed.
            return None
        sources = {shard.name: shard.url for shard in shards}
        names = ("labels", "class_level", "class_in_name", "all_images")
        settings = {name: getattr(self, name) for name in names}
        return find_archived_folder(sources, self._archive_cache, settings)

    @shared_listing
    def _attached_boxes(self) -> AttachedBoxes | None:
        """The annotations that the setting `boxes` names, or else those inside the archives."""
        if self.boxes is not None or self._archived_folder is None:
            return self._attach_named_boxes()
        return attach_archived_boxes(
            self._archived_folder,
            lambda: self._load_indexes(self._list_shards()),
            self._box_convention,
        )

    def _attach_named_boxes(self, encoding: str | None = None) -> AttachedBoxes | None:
        """Read the setting `boxes`. All shards are indexed, as two may hold the same file name."""
        if not self.boxes or self.boxes == "none":
            return None
        paths = [self.boxes] if isinstance(self.boxes, str) else self.boxes
        box_set = read_box_sources(paths, self._box_convention, encoding)
        attached = attach_named_boxes(box_set, self._load_indexes(self._list_shards()))
        return attached if self._label_member == "cls" else replace(attached, gives_labels=False)


def read_json_fields(
    index: ShardIndex,
    positions: np.ndarray,
    field: str,
    *,
    is_split: bool = False,
    if_unreadable: object = None,
) -> list[Any]:
    """Read one field of each sample's JSON, or None if it is missing. Each sample costs a read.

    A split may also be one of the JSON's `attributes`. Invalid JSON gives `if_unreadable`.
    """

    def read_field(ref: SampleRef) -> Any:
        """Read the field of one sample, or return None if it or a JSON object is missing."""
        if "json" not in ref.members:
            return None
        try:
            record = json.loads(read_sample_members(ref, ["json"])["json"])
        except ValueError, RecursionError:
            return if_unreadable
        if not isinstance(record, dict):
            return None
        attributes = record.get("attributes") if is_split else None
        return record.get(field, attributes.get(field) if isinstance(attributes, dict) else None)

    with ThreadPoolExecutor(_count_read_threads(index.url), thread_name_prefix="json") as pool:
        return list(pool.map(read_field, index.iter_refs(positions)))


def _count_read_threads(url: str) -> int:
    """Return the number of parallel reads that suits the storage of a file."""
    return REMOTE_READ_THREADS if to_local_path(url) is None else LOCAL_READ_THREADS
