"""Read archives that hold a folder of images, with the keys and labels of the unpacked folder."""

import hashlib
import posixpath
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import takewhile
from typing import Any

import numpy as np

from ...errors import UsageError
from ..archive_names import name_archive, remove_archive_suffix
from ..classes.label_hints import suggest_label_list
from ..description import LeftOutFile, SourceDescription, join_examples
from ..file_types import ANNOTATION_SUFFIXES, EXTENSIONS_BY_FORMAT, IMAGE_EXTENSIONS, is_junk
from ..folders.folder_layout import FolderLayout
from ..folders.path_conventions import is_layout_directory
from ..folders.path_matching import get_image_extension
from ..packers.entries import Entry
from ..packers.inspection import PlannedSample, inspect_entries
from ..samples import SampleRef
from ..shard_index import ShardIndex, build_index_from_locations
from ..tar.tar_scan import split_member_name
from .cache import ArchiveCache

PEEKED_MEMBERS = 8
"""So many names usually reveal a WebDataset, which spares each worker the index of a shard."""
_IMAGE_EXTENSIONS = frozenset(IMAGE_EXTENSIONS)
_FOLDER_EXTENSIONS = _IMAGE_EXTENSIONS | {"txt", "xml"}
"""The types of files that also share an image's name in ordinary folders."""
_DOCUMENT_SUFFIXES = (*ANNOTATION_SUFFIXES, ".md", ".html", ".pdf", ".xlsx", ".parquet")


@dataclass(frozen=True, kw_only=True)
class ArchivedFolder:
    """One or more archives, read as if they had been unpacked into one directory.

    Without classes, the images keep their whole paths as keys and their order in the archive. They
    have these as WebDataset samples too, and runs have stored their rows under these keys.

    Attributes:
        listings: For each shard name, an index in which each file is a sample.
        layout_settings: The settings of the `FolderLayout`, other than its paths.
    """

    listings: Mapping[str, ShardIndex]
    layout_settings: Mapping[str, Any]

    @cached_property
    def layout(self) -> FolderLayout:
        """The images among the files of all archives, with their splits and classes."""
        paths = {path for files in self.files.values() for path in files}
        return FolderLayout(paths=paths, **self.layout_settings)

    def build_index(self, shard: str) -> ShardIndex:
        """Index the images of one archive, with the members that they would have in a folder.

        The stamp also changes with their keys, labels and splits.
        """
        listing, files = self.listings[shard], self.files[shard]
        indices = zip(listing.keys.to_pylist(), listing.labels.tolist(), strict=True)
        reader = _ListedImages(self.layout, files, {key: x for key, x in indices if x >= 0})
        inspected = inspect_entries(reader, reader.class_names(), in_place=True)
        samples = [item for item in inspected if isinstance(item, PlannedSample)]
        entries = [sample.entry for sample in samples]
        digest = hashlib.blake2b(digest_size=8)
        for sample in samples:
            digest.update(sample.entry.key.encode() + sample.json)
        errors = (files[str(entry.image)].error for entry in entries)
        companions = _find_companions(files, {image.path for image in self.layout.images})
        labels = [-1 if entry.label is None else entry.label for entry in entries]
        index = build_index_from_locations(
            shard=shard,
            url=listing.url,
            stamp=f"{listing.stamp}-{digest.hexdigest()}",
            keys=[entry.key for entry in entries],
            labels=np.array(labels, dtype=np.int64),
            extensions=[entry.extension for entry in entries],
            get_members=lambda position: _locate_members(samples[position], files, companions),
            errors={position: error for position, error in enumerate(errors) if error},
        )
        return replace(index, source=listing.source)

    def describe(self, *, has_boxes: bool) -> SourceDescription:
        """Say how the archives are read."""
        description = self.layout.describe()
        notes = list(description.notes)
        label_files = {_name_label_file(x.path) for x in self.layout.images if x.label is None}
        left_out = [file for file in description.left_out if file.name not in label_files]
        is_unlabelled = not has_boxes and any(image.label is None for image in self.layout.images)
        names = (file.name for file in left_out)
        if label_list := suggest_label_list(names, has_unlabelled_images=is_unlabelled):
            notes.append(
                f"Lists of labels are not read inside an archive. If {label_list} has the labels, "
                "unpack the archive and give that file as the dataset."
            )
        outside = [
            LeftOutFile(name, "a path that leads out of the archive")
            for listing in self.listings.values()
            for name in listing.keys.to_pylist()
            if ".." in name.split("/")
        ]
        empty = [
            LeftOutFile(path, "an empty file")
            for files in self._all_files.values()
            for path, ref in files.items()
            if _is_empty_image(ref)
        ]
        n_archives = len(self.listings)
        return replace(
            description,
            form="a folder in an archive"
            if n_archives == 1
            else f"folders in {n_archives} archives",
            left_out=[*left_out, *outside, *empty],
            notes=notes,
        )

    def differs_from_samples(self) -> bool:
        """Check whether the files mean more as a folder than as WebDataset samples.

        They do if there are classes, splits or VOC files, or masks and documents that would
        otherwise become samples of their own. An array in a directory of images does not count,
        because a WebDataset may hold samples of both kinds.
        """
        images = self.layout.images
        if self.layout.class_names or any(image.split for image in images):
            return True
        keys = {split_member_name(image.path)[0] for image in images}
        directories = {posixpath.dirname(image.path) for image in images}
        return bool(images) and any(
            name.lower().endswith(".xml")
            or (
                split_member_name(name)[0] not in keys
                and (get_image_extension(name) or name.lower().endswith(_DOCUMENT_SUFFIXES))
            )
            for name, _ in self.layout.describe().left_out
            if not (_is_array(name) and posixpath.dirname(name) in directories)
        )

    @cached_property
    def files(self) -> dict[str, dict[str, SampleRef]]:
        """The files of each archive by their paths below the root, without empty images."""
        return {
            shard: {path: ref for path, ref in files.items() if not _is_empty_image(ref)}
            for shard, files in self._all_files.items()
        }

    @cached_property
    def _all_files(self) -> dict[str, dict[str, SampleRef]]:
        """The files of each archive, by their paths below the folder that was archived."""
        files_by_shard = {
            shard: {
                ref.key.lstrip("/"): ref
                for ref in listing.iter_refs(np.arange(len(listing)))
                if ".." not in ref.key.split("/")
            }
            for shard, listing in self.listings.items()
        }
        first = next(iter(self.listings.values()))
        root = find_archived_root(
            [path for files in files_by_shard.values() for path in files],
            remove_archive_suffix(name_archive(first.source or first.url)),
        )
        return {
            shard: {path.removeprefix(root): ref for path, ref in files.items()}
            for shard, files in files_by_shard.items()
        }


@dataclass(frozen=True)
class _ListedImages:
    """The `Reader` for the images of a layout that are among the files of one archive.

    `labels` holds the class index in each `.cls` file, such as `cat.0.cls` beside `cat.0.jpg`.
    """

    layout: FolderLayout
    files: Mapping[str, SampleRef]
    labels: Mapping[str, int]

    def entries(self) -> Iterator[Entry]:
        """Yield the images, each with its path below the root of the archive."""
        images = [image for image in self.layout.images if image.path in self.files]
        keeps_tar_keys = not self.layout.class_names
        if keeps_tar_keys:
            positions = {path: position for position, path in enumerate(self.files)}
            images.sort(key=lambda image: positions[image.path])
        for image in images:
            file = self.files[image.path]
            root = file.key.removesuffix(image.path).lstrip("/") if keeps_tar_keys else ""
            yield Entry(
                key=root + image.key,
                image=image.path,
                extension=image.extension,
                label=self.labels.get(_name_label_file(file.key))
                if image.label is None
                else image.label,
                split=image.split,
                stat=(get_span(file)[1], ""),
            )

    def class_names(self) -> list[str]:
        """Return the names of the class directories of all archives."""
        return self.layout.class_names


def find_archived_folder(
    sources: Mapping[str, str], cache: ArchiveCache, layout_settings: Mapping[str, Any]
) -> ArchivedFolder | None:
    """Decide whether archives hold a folder of images rather than WebDataset samples.

    Images with a `.cls` or `.json` member are WebDataset samples. Other images are a folder if that
    keeps apart names such as `cat.0.jpg` and `cat.1.jpg`, or if `differs_from_samples` holds. Only
    the names of the files decide, so all formats of an archive are read alike.

    The result is None for a WebDataset. Only the first archive is read to rule a folder out.
    """

    def list_files(shard: str) -> ShardIndex:
        """Index an archive file by file."""
        index = cache.index_in_place(sources[shard], shard, by_file=True)
        return cache.index_copy(sources[shard], shard, by_file=True) if index is None else index

    first, *others = sources
    if _has_samples(_group_images(cache.peek_names(sources[first], PEEKED_MEMBERS)), min_count=2):
        return None
    listings = {first: list_files(first)}
    names = listings[first].keys.to_pylist()
    groups = _group_images(names)
    if names and not groups and listings[first].source:
        raise UsageError(
            f"dataset.shards: {first} has no image files, only files such as "
            f"{join_examples(names)}. If the images are inside these files, unpack the archive and "
            "give the folder."
        )
    if _has_samples(groups):
        return None
    folder = ArchivedFolder(listings=listings, layout_settings=layout_settings)
    has_dotted_names = any(map(_IMAGE_EXTENSIONS.isdisjoint, groups.values()))
    if not (has_dotted_names or folder.differs_from_samples()):
        return None
    if not others:
        return folder
    listings = dict(listings)
    for shard in others:
        listings[shard] = list_files(shard)
        if _has_samples(_group_images(listings[shard].keys.to_pylist())):
            return None
    return replace(folder, listings=listings)


def find_archived_root(paths: Collection[str], archive_name: str) -> str:
    """Find the folder that was put into an archive, whose own name is not part of the keys.

    The result is empty or ends in a slash. Among the directories that all images share, it reaches
    to the one that is named like the archive. Otherwise it is the top directory, unless that is a
    split or has a name such as `images`.
    """
    directories = {
        tuple(path.split("/")[:-1])
        for path in paths
        if get_image_extension(path) and not _is_hidden(path)
    }
    levels = map(set, zip(*directories, strict=False))
    shared = [min(names) for names in takewhile(lambda names: len(names) == 1, levels)]
    if archive_name in shared:
        depth = shared.index(archive_name) + 1
    else:
        depth = int(bool(shared) and not is_layout_directory(shared[0]))
    return "".join(f"{name}/" for name in shared[:depth])


def _group_images(names: Iterable[str]) -> dict[str, set[str]]:
    """Return the extensions of each WebDataset key that has an image, such as `jpg` or `0.jpg`."""
    groups: dict[str, set[str]] = defaultdict(set)
    for name in names:
        if not _is_hidden(name.removeprefix("./")):
            key, extension = split_member_name(name)
            groups[key].add(extension)
    return {
        key: extensions
        for key, extensions in groups.items()
        if any(get_image_extension(f".{extension}") for extension in extensions)
    }


def _has_samples(groups: Mapping[str, set[str]], min_count: int = 1) -> bool:
    """Return whether any image has a `cls`, or most images and `min_count` have other members."""
    n_annotated = sum(
        "json" in extensions
        or not (_IMAGE_EXTENSIONS.isdisjoint(extensions) or extensions <= _FOLDER_EXTENSIONS)
        for extensions in groups.values()
    )
    has_labels = any("cls" in extensions for extensions in groups.values())
    return has_labels or (n_annotated >= min_count and 2 * n_annotated > len(groups))


def _find_companions(
    files: Mapping[str, SampleRef], image_paths: Collection[str]
) -> dict[str, dict[str, tuple[int, int]]]:
    """Return the spans of files such as captions and label maps, by stem and then by extension."""
    companions: dict[str, dict[str, tuple[int, int]]] = defaultdict(dict)
    for path, file in files.items():
        if path not in image_paths:
            stem, _, extension = path.rpartition(".")
            companions[stem][extension.lower()] = get_span(file)
    return companions


def _locate_members(
    sample: PlannedSample,
    files: Mapping[str, SampleRef],
    companions: Mapping[str, Mapping[str, tuple[int, int]]],
) -> dict[str, Any]:
    """Return the members of an image: itself, its label, its JSON, and the files of its stem."""
    path = str(sample.entry.image)
    members: dict[str, Any] = {sample.entry.extension: get_span(files[path])}
    if sample.cls:
        members["cls"] = sample.cls
    members["json"] = sample.json
    others = companions.get(path.rpartition(".")[0], {})
    return members | {name: span for name, span in others.items() if name not in members}


def get_span(file: SampleRef) -> tuple[int, int]:
    """Return the offset and size of a file in its tar. A broken link has no bytes."""
    return next(iter(file.members.values()), (0, 0))


def _name_label_file(image_path: str) -> str:
    return f"{image_path.rpartition('.')[0]}.cls"


def _is_empty_image(file: SampleRef) -> bool:
    """Return whether an intact file has an image's extension but no content."""
    return not file.error and get_span(file)[1] == 0 and bool(get_image_extension(file.key))


def _is_array(path: str) -> bool:
    """Return whether a path ends in the extension of a NumPy array."""
    return path.rpartition(".")[2].lower() in EXTENSIONS_BY_FORMAT["NPY"]


def _is_hidden(path: str) -> bool:
    """Return whether any part of a path is hidden or was left by an operating system."""
    return any(map(is_junk, path.split("/")))
