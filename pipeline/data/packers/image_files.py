"""Image files that patterns name, or that lie in folders, here or in a store."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import fsspec

from pipeline.data import IMAGE_EXTENSIONS, is_junk
from pipeline.data.labels import index_class_directories, interpret_label_column, list_class_names
from pipeline.data.members import get_file_stamp
from pipeline.data.packers import Entry, derive_key
from pipeline.data.packers.folder import find_images_below
from pipeline.data.path_conventions import infer_splits_and_classes, parse_label_directory
from pipeline.data.shard_listing import (
    escape_existing_prefix,
    is_glob_pattern,
    to_local_path,
    translate_storage_errors,
)
from pipeline.errors import UsageError


class ImageFile(NamedTuple):
    """An image file: where it is, and its size and stamp where a listing has told them."""

    url: str
    stat: tuple[int, str] | None


@dataclass(frozen=True, kw_only=True)
class ImageFiles:
    """`patterns`: globs, folders or files, paths or URLs that fsspec knows. Keys are paths below
    the folder before the first wildcard.

    Folders say splits and classes (`paths.split_and_class`); an index is the place of a class's
    name among all, sorted, unless `labels` says otherwise (`of_folders`).
    """

    patterns: Sequence[str]
    labels: str | None = None
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)
    """Files that are no images."""

    def entries(self) -> Iterator[Entry]:
        """Every image, sorted by path. Raises UsageError where a pattern names none."""
        for place, file in self._files.items():
            split, name = self._folders[place]
            yield Entry(
                key=derive_key(place),
                image=file.url,
                extension=place.suffix[1:].lower(),
                label=self._index.get(name),
                split=split,
                stat=file.stat,
            )

    def class_names(self) -> list[str]:
        """Names of the folders of classes; none where images lie otherwise."""
        return list_class_names(self._index)

    @cached_property
    def _index(self) -> dict[str, int]:
        names = {name for _, name in self._folders.values()} - {""}
        if any(parse_label_directory(part) for place in self._folders for part in place.parts[:-1]):
            index = interpret_label_column(dict.fromkeys(names, 1)).index
            return {name: place for name, place in index.items() if place is not None}
        if len(names) < 2 and not any(split for split, _ in self._folders.values()):
            return {}  # a folder around all images
        return index_class_directories(names, "dataset.labels", self.labels)

    @cached_property
    def _folders(self) -> Mapping[PurePosixPath, tuple[str, str]]:
        return infer_splits_and_classes(self._files)

    @cached_property
    def _files(self) -> Mapping[PurePosixPath, ImageFile]:
        """By path below what all patterns share."""
        bases = {pattern: _base(pattern) for pattern in self.patterns}
        shared = os.path.commonpath(list(bases.values()))
        found: dict[PurePosixPath, ImageFile] = {}
        for pattern in self.patterns:
            mine = dict(self._matching(pattern))
            if not mine:
                raise UsageError(_nothing(pattern))
            found |= {PurePosixPath(path).relative_to(shared): mine[path] for path in mine}
        return dict(sorted(found.items()))

    def _matching(self, pattern: str) -> Iterator[tuple[str, ImageFile]]:
        """Paths in their store, and the files."""
        place = to_local_path(pattern)
        if place is not None and os.path.isdir(place):
            for name in find_images_below(Path(place), self.left_out):
                yield f"{place}/{name}", ImageFile(f"{place}/{name}", None)
            return
        with translate_storage_errors("dataset.path", pattern):
            fs, path = fsspec.core.url_to_fs(
                pattern if place is None else escape_existing_prefix(place)
            )
            wild = is_glob_pattern(pattern)
            listed: Any = fs.glob(path, detail=True) if wild else fs.find(path, detail=True)
        base = _base(pattern)
        for name, info in listed.items():
            if info.get("type") != "directory" and _is_image(PurePosixPath(name), base):
                url = name if place is not None else fs.unstrip_protocol(name)
                yield (
                    str(name),
                    ImageFile(url, (int(info.get("size") or 0), get_file_stamp(info) or "")),
                )


def _base(pattern: str) -> str:
    """The folder before the first wildcard, or of a file."""
    place = to_local_path(pattern)
    path = fsspec.core.url_to_fs(pattern)[1] if place is None else place
    parts = PurePosixPath(path).parts
    first = next((i for i in range(len(parts)) if is_glob_pattern("/".join(parts[: i + 1]))), None)
    if first is None and PurePosixPath(path).suffix[1:].lower() in IMAGE_EXTENSIONS:
        first = len(parts) - 1
    return str(PurePosixPath(*parts[:first]))


def _is_image(path: PurePosixPath, base: str) -> bool:
    below = path.relative_to(base) if path.is_relative_to(base) else path
    return path.suffix[1:].lower() in IMAGE_EXTENSIONS and not any(map(is_junk, below.parts))


def _nothing(pattern: str) -> str:
    """Why a pattern names no image."""
    place = to_local_path(pattern)
    if place is None or is_glob_pattern(pattern):
        return f"dataset.path: no image file matches {pattern}"
    if not os.path.exists(place):
        return f"dataset.path: {pattern} does not exist"
    if os.path.isdir(place) and any(name.endswith(".tar") for name in os.listdir(place)):
        return f"dataset.path: {pattern} holds tars: dataset=webdataset dataset.shards={pattern}"
    kinds = ", ".join(IMAGE_EXTENSIONS[:6])
    return f"dataset.path: {pattern} holds no image file ({kinds}, ...)"
