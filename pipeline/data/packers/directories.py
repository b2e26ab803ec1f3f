"""Find the subdirectories, annotation files and image files of a collection on a local disk."""

import os
from collections.abc import Iterator
from pathlib import Path

from ...core.system.error_messages import translate_errors
from ...errors import UsageError
from ..decoding.images import read_image_size
from ..description import LeftOutFile
from ..file_types import (
    EXTENSIONS_BY_FORMAT,
    IMAGE_SUFFIXES,
    RUN_MARKERS,
    is_bare_dicom_file,
    is_junk,
)
from ..folders.directory_walk import CHECK_PERMISSIONS, walk_files

_ARRAY_SUFFIXES = tuple(f".{extension}" for extension in EXTENSIONS_BY_FORMAT["NPY"])


def require_directory(path: str | Path, option: str = "images") -> Path:
    """Expand `~` in a path, and raise UsageError unless it is an existing directory."""
    directory = Path(os.path.expanduser(path))
    if not directory.is_dir():
        raise UsageError(
            f"{option}: {directory} is not a directory. Check that the path exists and names a "
            "directory. See docs/datasets.md for the expected layout."
        )
    return directory


def locate_in_distribution(root: Path, name: str, *folders: str) -> Path:
    """Find a file or directory that may lie in a dataset's root or in one of its subdirectories.

    If it exists nowhere, the result is `root / name`, for use in an error message.
    """
    candidates = [root / name, *(root / folder / name for folder in folders)]
    return next((path for path in candidates if path.exists()), candidates[0])


def list_subdirectories(root: Path) -> list[Path]:
    """List the direct subdirectories by name, except hidden, system and run directories."""
    with translate_errors(f"{root} cannot be read", CHECK_PERMISSIONS), os.scandir(root) as items:
        names = [item.name for item in items if item.is_dir() and not is_junk(item.name)]
        return [
            root / name
            for name in sorted(names)
            if not all((root / name / marker).exists() for marker in RUN_MARKERS[0])
        ]


def find_images_below(root: Path, left_out: list[LeftOutFile] | None = None) -> list[str]:
    """Find all image files below a directory, following symbolic links.

    Hidden files and run directories are skipped. NumPy arrays count as images only if there are no
    ordinary images, because beside ordinary images they are usually label maps or features.

    The paths are relative to `root`, and sorted directory by directory. If `left_out` is passed, it
    receives what was skipped, which then includes empty files and unreadable HEIC files.
    """
    names = list(walk_files(root, []) if left_out is None else find_readable_files(root, left_out))
    images = [
        x for x in names if x.lower().endswith(IMAGE_SUFFIXES) or is_bare_dicom_file(root / x)
    ]
    images = [name for name in images if not name.lower().endswith(_ARRAY_SUFFIXES)] or images
    if left_out is not None:
        left_out += [LeftOutFile(name, "not an image") for name in sorted({*names} - {*images})]
    return images


def find_readable_files(root: Path, left_out: list[LeftOutFile]) -> Iterator[str]:
    """Find all files below a directory, except for images that certainly cannot be read.

    Paths are relative to `root`. `left_out` receives the skipped directories, empty images and
    unreadable HEIC files.
    """
    for name in walk_files(root, left_out):
        if name.lower().endswith(IMAGE_SUFFIXES) and (reason := _explain_unreadable(root / name)):
            left_out.append(LeftOutFile(name, reason))
        else:
            yield name


def _explain_unreadable(path: Path) -> str:
    """Return why an empty file or a HEIC file cannot be read.

    The result is empty for a readable HEIC file, and for all other files, which are not opened.
    """
    if path.exists() and path.stat().st_size == 0:
        return "The file is empty, so it is not an image. Replace or remove it."
    if path.suffix[1:].lower() not in EXTENSIONS_BY_FORMAT["HEIF"]:
        return ""
    try:
        read_image_size(path.read_bytes())
    except (ValueError, OSError) as error:
        return str(error)
    return ""
