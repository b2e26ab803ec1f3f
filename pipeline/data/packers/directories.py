"""Find the subdirectories, annotation files and image files of a collection on a local disk."""

import os
from collections.abc import Iterator
from pathlib import Path

from ...errors import UsageError
from ...system.error_messages import translate_errors
from ..file_types import EXTENSIONS_BY_FORMAT, IMAGE_EXTENSIONS, is_junk
from ..images import read_image_size

_IMAGE_SUFFIXES = tuple(f".{extension}" for extension in IMAGE_EXTENSIONS)
_ARRAY_SUFFIXES = tuple(f".{extension}" for extension in EXTENSIONS_BY_FORMAT["NPY"])
_CHECK_PERMISSIONS = "Check the path and its permissions."


def require_directory(path: str | Path, option: str = "images") -> Path:
    """Check that a setting names an existing directory.

    Args:
        path: The local path, in which a leading `~` is expanded.
        option: The name of the setting, for the error message.

    Returns:
        The expanded path.

    Raises:
        UsageError: If there is no such directory.
    """
    directory = Path(os.path.expanduser(path))
    if not directory.is_dir():
        raise UsageError(
            f"{option}: {directory} is not a directory. Check that the path exists and names a "
            "directory. See docs/datasets.md for the expected layout."
        )
    return directory


def locate_in_distribution(root: Path, name: str, *folders: str) -> Path:
    """Find a file or directory that may lie in a dataset's root or in one of its subdirectories.

    Args:
        root: The root directory of the dataset.
        name: The name to look for.
        *folders: The subdirectories to try after `root`, in order.

    Returns:
        The first path that exists. If none exists, `root / name`, for use in an error message.
    """
    candidates = [root / name, *(root / folder / name for folder in folders)]
    return next((path for path in candidates if path.exists()), candidates[0])


def list_subdirectories(root: Path) -> list[Path]:
    """List the direct subdirectories of a directory, except hidden and system directories.

    Args:
        root: The directory to list.

    Returns:
        The subdirectories, sorted by name.

    Raises:
        UsageError: If the directory cannot be read.
    """
    with translate_errors(f"{root} cannot be read", _CHECK_PERMISSIONS), os.scandir(root) as items:
        names = [item.name for item in items if item.is_dir() and not is_junk(item.name)]
    return [root / name for name in sorted(names)]


def find_images_below(root: Path, left_out: list[str] | None = None) -> Iterator[str]:
    """Find all image files below a directory, following symbolic links.

    Hidden files are skipped. NumPy arrays count as images only if there are no ordinary images,
    because beside ordinary images they are usually label maps or features.

    Args:
        root: The directory to search.
        left_out: A list that receives the paths of skipped files and hidden directories, except
            for clutter from operating systems. If it is passed, empty files and unreadable HEIC
            files are skipped too, and are listed with the reason.

    Yields:
        The paths relative to `root`, sorted directory by directory.

    Raises:
        UsageError: If a directory cannot be read.
    """
    skipped = [] if left_out is None else left_out
    arrays: list[str] = []
    has_ordinary_images = False
    for directory, names in _walk_directories(root, skipped):
        relative_directory = Path(directory).relative_to(root)
        for name in names:
            if not name.lower().endswith(_IMAGE_SUFFIXES):
                skipped.append(f"{directory}/{name}")
            elif left_out is not None and (reason := _explain_unreadable(Path(directory, name))):
                skipped.append(f"{directory}/{name}: {reason}")
            elif name.lower().endswith(_ARRAY_SUFFIXES):
                arrays.append((relative_directory / name).as_posix())
            else:
                has_ordinary_images = True
                yield (relative_directory / name).as_posix()
    if has_ordinary_images:
        skipped.extend(f"{root}/{name}" for name in arrays)
    else:
        yield from arrays


def _walk_directories(root: Path, skipped: list[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield each directory with its sorted file names, and add hidden directories to `skipped`.

    Hidden and system files and directories are left out. Links are followed unless they form a
    loop.

    Raises:
        UsageError: If a directory cannot be read.
    """

    def raise_usage_error(error: OSError) -> None:
        """Stop the walk, because `os.walk` would silently skip an unreadable directory."""
        raise UsageError(
            f"{error.filename} cannot be read: {error.strerror}. {_CHECK_PERMISSIONS}"
        ) from None

    for directory, children, names in os.walk(root, onerror=raise_usage_error, followlinks=True):
        skipped.extend(f"{directory}/{child}/" for child in children if child.startswith("."))
        children[:] = sorted(
            child
            for child in children
            if not is_junk(child) and not _is_link_loop(directory, child)
        )
        yield directory, sorted(name for name in names if not is_junk(name))


def _explain_unreadable(path: Path) -> str:
    """Return why an empty file or a HEIC file cannot be read.

    The result is empty for a readable HEIC file, and for all other files, which are not opened.
    """
    is_heif = path.suffix[1:].lower() in EXTENSIONS_BY_FORMAT["HEIF"]
    is_empty = not is_heif and path.exists() and path.stat().st_size == 0
    if not is_heif and not is_empty:
        return ""
    try:
        read_image_size(path.read_bytes())
    except (ValueError, OSError) as error:
        return str(error)
    return ""


def _is_link_loop(directory: str, name: str) -> bool:
    """Return whether a subdirectory is a symbolic link to a directory that contains it."""
    path = os.path.join(directory, name)
    return os.path.islink(path) and Path(directory).resolve().is_relative_to(Path(path).resolve())
