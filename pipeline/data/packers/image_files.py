"""Read the image files that globs or directories name, on a local disk or in an object store."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import fsspec

from ...errors import UsageError
from ..byte_ranges import get_file_stamp
from ..file_types import IMAGE_EXTENSIONS, is_junk
from ..labels import index_class_directories, interpret_label_column, list_class_names
from ..locations import to_local_path, translate_storage_errors
from ..path_conventions import infer_splits_and_classes, parse_label_directory
from ..patterns import escape_existing_prefix, is_glob_pattern
from .directories import find_images_below
from .entries import Entry, derive_key


class ImageFile(NamedTuple):
    """An image file that a search has found.

    Attributes:
        url: The path or URL of the file.
        stat: The size and stamp of the file, if the listing already provided them.
    """

    url: str
    stat: tuple[int, str] | None


@dataclass(frozen=True, kw_only=True)
class ImageFiles:
    """The reader for image files whose directories give their splits and classes.

    A key is the file's path below the last directory before the first wildcard. See
    `infer_splits_and_classes` for the recognised layouts.

    Attributes:
        patterns: Globs, directories or files, as local paths or fsspec URLs.
        labels: How to interpret directory names that are numbers. See `index_class_directories`.
        left_out: The files in local directories that are not images.
    """

    patterns: Sequence[str]
    labels: str | None = None
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)

    def entries(self) -> Iterator[Entry]:
        """Yield the images sorted by path. A pattern without any image raises UsageError."""
        for path, file in self._files.items():
            split, class_name = self._splits_and_classes[path]
            yield Entry(
                key=derive_key(path),
                image=file.url,
                extension=path.suffix[1:].lower(),
                label=self._label_by_name.get(class_name),
                split=split,
                stat=file.stat,
            )

    def class_names(self) -> list[str]:
        """Return the names of the class directories, or an empty list if there are none."""
        return list_class_names(self._label_by_name)

    @cached_property
    def _label_by_name(self) -> dict[str, int]:
        """The class index for the name of each class directory.

        The mapping is empty if there is only one directory and no split, unless that directory is
        named `label=<value>`. Such a directory is left out if its value means "no label".
        """
        layout = self._splits_and_classes
        names = {class_name for _, class_name in layout.values()} - {""}
        if any(parse_label_directory(part) for path in layout for part in path.parts[:-1]):
            # The values in `label=<value>` come from a table's column, so they are read like one.
            index = interpret_label_column(dict.fromkeys(names, 1)).index
            return {name: label for name, label in index.items() if label is not None}
        if len(names) < 2 and not any(split for split, _ in layout.values()):
            return {}  # A single directory around all images is not a class.
        return index_class_directories(names, "dataset.labels", self.labels)

    @cached_property
    def _splits_and_classes(self) -> Mapping[PurePosixPath, tuple[str, str]]:
        """The split name and class name of each file."""
        return infer_splits_and_classes(self._files)

    @cached_property
    def _files(self) -> Mapping[PurePosixPath, ImageFile]:
        """All image files, sorted by their paths below the common directory of the patterns.

        Raises:
            UsageError: If a pattern matches no image, or its storage cannot be read.
        """
        root = os.path.commonpath([_find_base_directory(pattern) for pattern in self.patterns])
        files: dict[PurePosixPath, ImageFile] = {}
        for pattern in self.patterns:
            matches = dict(self._iter_matches(pattern))
            if not matches:
                raise UsageError(f"dataset.path: {_explain_no_images(pattern)}")
            files |= {PurePosixPath(path).relative_to(root): file for path, file in matches.items()}
        return dict(sorted(files.items()))

    def _iter_matches(self, pattern: str) -> Iterator[tuple[str, ImageFile]]:
        """Yield the image files of one pattern, each with its path inside its file system.

        Hidden and system files below the pattern's directory are left out.
        """
        local_path = to_local_path(pattern)
        if local_path is not None and os.path.isdir(local_path):
            for name in find_images_below(Path(local_path), self.left_out):
                path = f"{local_path}/{name}"
                yield path, ImageFile(path, None)
            return
        with translate_storage_errors("dataset.path", pattern):
            escaped = pattern if local_path is None else escape_existing_prefix(local_path)
            fs, fs_pattern = fsspec.core.url_to_fs(escaped)
            search = fs.glob if is_glob_pattern(pattern) else fs.find
            listing: Any = search(fs_pattern, detail=True)
        base = _find_base_directory(pattern)
        for path, info in listing.items():
            if info.get("type") != "directory" and _is_visible_image(PurePosixPath(path), base):
                url = fs.unstrip_protocol(path) if local_path is None else path
                stat = (int(info.get("size") or 0), get_file_stamp(info) or "")
                yield str(path), ImageFile(url, stat)


def _find_base_directory(pattern: str) -> str:
    """Return the directory before a glob's first wildcard, a file's parent, or a directory."""
    local_path = to_local_path(pattern)
    path = PurePosixPath(fsspec.core.url_to_fs(pattern)[1] if local_path is None else local_path)
    for depth in range(len(path.parts)):
        if is_glob_pattern("/".join(path.parts[: depth + 1])):
            return str(PurePosixPath(*path.parts[:depth]))
    return str(path.parent if path.suffix[1:].lower() in IMAGE_EXTENSIONS else path)


def _is_visible_image(path: PurePosixPath, base: str) -> bool:
    """Return whether a file has an image extension and no hidden or system name below `base`."""
    relative = path.relative_to(base) if path.is_relative_to(base) else path
    return path.suffix[1:].lower() in IMAGE_EXTENSIONS and not any(map(is_junk, relative.parts))


def _explain_no_images(pattern: str) -> str:
    """Return sentences with the cause and the fix for a pattern that yields no image."""
    path = to_local_path(pattern)
    if path is None or is_glob_pattern(pattern):
        return f"No image file matches {pattern}. Check the path."
    if not os.path.exists(path):
        return f"{pattern} does not exist. Check the path."
    if os.path.isdir(path) and any(name.endswith(".tar") for name in os.listdir(path)):
        return f"{pattern} holds tars. Read them with dataset=webdataset dataset.shards={pattern}."
    extensions = ", ".join(IMAGE_EXTENSIONS[:6])
    return f"{pattern} holds no image file ({extensions}, ...). Check the path."
