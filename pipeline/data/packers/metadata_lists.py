"""Find the lists that lie beside the images in a directory, and combine the lists of its splits."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from glob import escape, glob
from itertools import product
from pathlib import PurePosixPath

from ...errors import UsageError
from ..file_types import METADATA_FILE_NAMES
from ..folders.path_conventions import find_split_directory
from .entries import Entry, Reader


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
