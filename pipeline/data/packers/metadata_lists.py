"""Find the lists beside a folder's images, tell them from other tables, and combine them."""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from glob import escape, glob
from itertools import islice, product
from pathlib import PurePosixPath

from ...errors import UsageError
from ..description import LeftOutFile
from ..file_types import METADATA_FILE_NAMES
from ..folders.directory_walk import walk_files
from ..folders.folder_layout import FolderLayout
from ..folders.path_conventions import find_split_directory, is_small_share
from .csv_file import CsvFile
from .entries import Entry, Reader
from .table import MissingHeaderError

CHECKED_ROWS = 100


def find_metadata_lists(root: str) -> dict[str, str]:
    """Search a local directory and two levels of subdirectories for lists of images.

    The result maps each directory, relative to `root`, to its list's file name. `root` itself is
    "".
    """
    if not root:
        return {}
    lists: dict[str, str] = {}
    for depth, name in product(("", "*/", "*/*/"), METADATA_FILE_NAMES):
        for path in sorted(glob(f"{escape(root)}/{depth}{name}")):
            subdirectory = os.path.relpath(os.path.dirname(path), root)
            lists.setdefault("" if subdirectory == "." else subdirectory, name)
    return lists


@dataclass(frozen=True, kw_only=True)
class CombinedLists:
    """The reader for several lists, which numbers the named classes of all lists together.

    Attributes:
        readers: The reader of each list, by its directory. The directory becomes the prefix of the
            keys, and gives the split if the list has none.
    """

    readers: Mapping[str, Reader]

    def entries(self) -> Iterator[Entry]:
        """Read the lists in turn. Either all or none of them must have class names."""
        label_by_name = {name: label for label, name in enumerate(self.class_names())}
        for directory, reader in self.readers.items():
            names = self._names_by_directory[directory]
            default_split = find_split_directory(PurePosixPath(directory, "image"))
            for entry in reader.entries():
                labels = entry.all_labels
                if labels and label_by_name:
                    if not names:
                        raise UsageError(
                            f"{entry.origin}: This list has class indices, but other lists have "
                            "class names. Use the same kind of label in all lists."
                        )
                    labels = [label_by_name[names[label]] for label in labels]
                key = f"{directory}/{entry.key}"
                yield replace(
                    entry.with_labels(labels), key=key, split=entry.split or default_split
                )

    def class_names(self) -> list[str]:
        """Return the class names of all lists together, in alphabetical order."""
        return sorted({name for names in self._names_by_directory.values() for name in names})

    @property
    def has_boxes(self) -> bool:
        """Whether any of the lists has box columns."""
        return any(getattr(reader, "has_boxes", False) for reader in self.readers.values())

    @cached_property
    def _names_by_directory(self) -> Mapping[str, list[str]]:
        """The class names of each single list."""
        return {directory: reader.class_names() for directory, reader in self.readers.items()}


def explain_stray_lists(directory: str, readers: Mapping[str, CsvFile]) -> str:
    """Return why the lists that were found in a directory are ignored, or "" if they are used.

    They are always used if the directory has no images of its own.
    """
    images = _find_images(directory)
    if not images:
        return ""
    subdirectory, reader = next(iter(readers.items()))
    ignored = f"{os.path.join(subdirectory, reader.file)} is ignored"
    prefixes = tuple(f"{name}/" if name else "" for name in readers)
    n_covered = sum(path.startswith(prefixes) for path in images)
    if n_covered and is_small_share(n_covered, len(images)):
        return f"{ignored}, because most images lie outside its folder."
    try:
        paths = [str(entry.image) for entry in islice(reader.entries(), CHECKED_ROWS)]
    except MissingHeaderError:
        return f"{ignored}, because it has no column of paths. dataset.path_column names one."
    except UsageError:
        if n_covered:
            raise
        paths = []
    if not any("://" in path or os.path.exists(path) for path in paths):
        return f"{ignored}, because the files that it lists do not exist."
    return ""


def list_unlisted_images(directory: str, entries: Iterable[Entry]) -> list[LeftOutFile]:
    """Find the images of a directory that its lists do not name, except masks and thumbnails."""
    listed = {os.path.abspath(entry.image) for entry in entries if isinstance(entry.image, str)}
    return [
        LeftOutFile(path, "not in the list")
        for path in _find_images(directory)
        if os.path.abspath(os.path.join(directory, path)) not in listed
    ]


def _find_images(directory: str) -> list[str]:
    """Return the paths of the images below a directory."""
    paths = list(walk_files(directory, []))
    return [image.path for image in FolderLayout(paths=paths, class_level=0).images]
