"""Read a directory of images that have no labels."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from .directories import find_images_below, require_directory
from .entries import Entry, derive_key


@dataclass(frozen=True, kw_only=True)
class Folder:
    """The reader for all image files below a directory, at any depth.

    Attributes:
        root: The directory to search.
        left_out: The files that are not images. It is complete once `entries` is exhausted.
    """

    root: str
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)

    def entries(self) -> Iterator[Entry]:
        """Yield the images, sorted directory by directory."""
        root = require_directory(self.root)
        for name in find_images_below(root, self.left_out):
            yield Entry.of_file(root / name, derive_key(name))

    def class_names(self) -> list[str]:
        """Return an empty list, because the images have no classes."""
        return []
