"""Read the image files that globs or directories name, on a local disk or in an object store."""

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

import fsspec

from ...core.system.file_stamps import get_file_stamp
from ...errors import UsageError
from ..archive_names import is_archive
from ..decoding.dicom import VOLUME_ADVICE
from ..description import LeftOutFile, SourceDescription, join_examples
from ..file_types import IMAGE_EXTENSIONS, VOLUME_SUFFIXES, is_bare_dicom_file
from ..folders.directory_walk import find_run_markers
from ..folders.folder_layout import FolderLayout, drop_skipped_files
from ..folders.path_matching import get_image_extension
from ..locations import to_local_path, translate_storage_errors
from ..patterns import escape_existing_prefix, is_glob_pattern
from .directories import find_readable_files
from .entries import Entry


class ImageFile(NamedTuple):
    """An image file that a search has found.

    Attributes:
        stat: The size and stamp of the file, if the listing already provided them.
    """

    url: str
    stat: tuple[int, str] | None


@dataclass(frozen=True, kw_only=True)
class ImageFiles:
    """The reader for image files whose directories give their splits and classes.

    A key is the file's path below the last directory before the first wildcard. See
    `FolderLayout` for the recognised layouts.

    Attributes:
        patterns: Globs, directories or files, as local paths or fsspec URLs.
        labels: How to interpret directory names that are numbers. See `index_class_directories`.
        class_level: Which of several nested directories is the class. See `FolderLayout`.
        all_images: Whether masks and thumbnails count as images too.
        class_in_name: Whether the file names give the classes.
    """

    patterns: Sequence[str]
    labels: str | None = None
    class_level: int | None = None
    all_images: bool = False
    class_in_name: bool = False

    def entries(self) -> Iterator[Entry]:
        """Yield the images sorted by path. A pattern without any image raises UsageError."""
        files, _ = self._listing
        for image in self.layout.images:
            file = files[image.path]
            yield Entry(
                key=image.key,
                image=file.url,
                extension=image.extension,
                label=image.label,
                split=image.split,
                stat=file.stat,
            )

    def class_names(self) -> list[str]:
        """Return the names of the class directories, or an empty list if there are none."""
        return self.layout.class_names

    def describe(self) -> SourceDescription:
        """Return the origin of the classes, and the files that were left out."""
        description = self.layout.describe()
        left_out = [*self._listing[1], *description.left_out]
        return replace(description, form="image files", left_out=left_out)

    @cached_property
    def layout(self) -> FolderLayout:
        """The meaning of the files' paths."""
        files, _ = self._listing
        return FolderLayout(
            paths=files.keys(),
            bare_dicom_paths={path for path, file in files.items() if is_bare_dicom_file(file.url)},
            labels=self.labels,
            class_level=self.class_level,
            all_images=self.all_images,
            class_in_name=self.class_in_name,
            skips_directories=False,  # A pattern may name a hidden directory on purpose.
        )

    @cached_property
    def json_files(self) -> dict[str, str]:
        """The JSON file of the same name beside each image that has one, by the image's key."""
        files, _ = self._listing
        paths = {x.key: f"{x.path.rpartition('.')[0]}.json" for x in self.layout.images}
        return {key: files[path].url for key, path in paths.items() if path in files}

    @cached_property
    def _root(self) -> str:
        """The common directory of the patterns."""
        return os.path.commonpath([_find_base_directory(pattern) for pattern in self.patterns])

    @cached_property
    def _listing(self) -> tuple[Mapping[str, ImageFile], list[LeftOutFile]]:
        """All visible files and the skipped files, by their paths below `_root`."""
        files: dict[str, ImageFile] = {}
        left_out: list[LeftOutFile] = []
        for pattern in self.patterns:
            skipped: list[LeftOutFile] = []
            matches = _list_matches(pattern, skipped)
            urls = [file.url for file in matches.values()]
            if not (any(map(get_image_extension, matches)) or any(map(is_bare_dicom_file, urls))):
                if volume := next((url for url in urls if url.endswith(VOLUME_SUFFIXES)), None):
                    raise UsageError(f"dataset.path: {volume} is a volume. {VOLUME_ADVICE}")
                raise UsageError(f"dataset.path: {_explain_no_images(pattern, skipped)}")
            base = PurePosixPath(_find_base_directory(pattern)).relative_to(self._root)
            prefix = "".join(f"{part}/" for part in base.parts)
            files |= {prefix + name: file for name, file in matches.items()}
            left_out += [LeftOutFile(prefix + name, reason) for name, reason in skipped]
        return files, left_out


def _list_matches(pattern: str, skipped: list[LeftOutFile]) -> dict[str, ImageFile]:
    """Return the visible files of one pattern, by their paths below the pattern's directory."""
    local_path = to_local_path(pattern)
    if local_path is not None and os.path.isdir(local_path):
        names = find_readable_files(Path(local_path), skipped)
        return {name: ImageFile(f"{local_path}/{name}", None) for name in names}
    with translate_storage_errors("dataset.path", pattern):
        escaped = pattern if local_path is None else escape_existing_prefix(local_path)
        fs, fs_pattern = fsspec.core.url_to_fs(escaped)
        search = fs.glob if is_glob_pattern(pattern) else fs.find
        listing: Any = search(fs_pattern, detail=True)
    base = _find_base_directory(pattern)
    files = {}
    for path, info in listing.items():
        if info.get("type") != "directory":
            url = fs.unstrip_protocol(path) if local_path is None else path
            stat = (int(info.get("size") or 0), get_file_stamp(info))
            files[str(PurePosixPath(path).relative_to(base))] = ImageFile(url, stat)
    # A glob for images does not show the files that mark a run directory, so they are looked up.
    markers = [] if local_path is None else find_run_markers(base, files)
    visible = drop_skipped_files([*files, *markers], skipped)
    return {name: files[name] for name in visible if name in files}


def _find_base_directory(pattern: str) -> str:
    """Return the directory before a glob's first wildcard, a file's parent, or a directory."""
    local_path = to_local_path(pattern)
    path = PurePosixPath(fsspec.core.url_to_fs(pattern)[1] if local_path is None else local_path)
    for depth in range(len(path.parts)):
        if is_glob_pattern("/".join(path.parts[: depth + 1])):
            return str(PurePosixPath(*path.parts[:depth]))
    if local_path is None:
        return str(path.parent if path.suffix[1:].lower() in IMAGE_EXTENSIONS else path)
    return str(path if os.path.isdir(local_path) else path.parent)


def _explain_no_images(pattern: str, skipped: Sequence[LeftOutFile]) -> str:
    """Return sentences with the cause and the fix for a pattern that yields no image."""
    path = to_local_path(pattern)
    if path is None or is_glob_pattern(pattern):
        return f"No image file matches {pattern}. Check the path."
    if not os.path.exists(path):
        return f"{pattern} does not exist. Check the path."
    if os.path.isdir(path) and any(name.endswith(".tar") for name in os.listdir(path)):
        return f"{pattern} holds tars. Read them with dataset=webdataset dataset.shards={pattern}."
    files = sorted(map(str, Path(path).iterdir())) if os.path.isdir(path) else [path]
    if archive := next(filter(is_archive, files), None):
        return (
            f"{archive} is an archive. Give it as {shlex.quote(f'dataset={archive}')} instead of "
            "dataset.path, or unpack it."
        )
    extensions = ", ".join(IMAGE_EXTENSIONS[:6])
    examples = join_examples(f"{name} ({reason})" for name, reason in skipped)
    remark = f" These were left out: {examples}." if skipped else ""
    return f"{pattern} holds no image file ({extensions}, ...).{remark} Check the path."
