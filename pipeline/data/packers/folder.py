"""Read a directory of images that have no labels."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from ..description import LeftOutFile, SourceDescription
from ..folders.companion_images import find_companion_images
from .directories import find_images_below, require_directory
from .entries import Entry, derive_key


@dataclass(frozen=True, kw_only=True)
class Folder:
    """The reader for all image files below a directory, at any depth.

    Attributes:
        root: The directory to search.
        all_images: Whether masks and thumbnails count as images too.
    """

    root: str
    all_images: bool = False  # true also packs the images that look like masks or thumbnails.

    def entries(self) -> Iterator[Entry]:
        """Yield the images, sorted directory by directory."""
        root = require_directory(self.root)
        return (Entry.of_file(root / name, derive_key(name)) for name in self._listing[0])

    def class_names(self) -> list[str]:
        """Return an empty list, because the images have no classes."""
        return []

    def describe(self) -> SourceDescription:
        """Return the files that were left out, including masks and thumbnails."""
        return SourceDescription(left_out=self._listing[1])

    @cached_property
    def _listing(self) -> tuple[list[str], list[LeftOutFile]]:
        """The paths of the images below `root`, and the other files."""
        left_out: list[LeftOutFile] = []
        names = find_images_below(require_directory(self.root), left_out)
        companions = {} if self.all_images else find_companion_images(names)
        left_out += map(LeftOutFile._make, companions.items())
        return [name for name in names if name not in companions], left_out
