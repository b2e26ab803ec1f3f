"""Read images from directories named after their classes, like torchvision's ImageFolder."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from ...errors import UsageError
from ..labels import check_labels_setting, index_class_directories, list_class_names
from ..path_conventions import are_split_directories
from .directories import (
    find_images_below,
    list_subdirectories,
    require_directory,
)
from .entries import Entry, derive_key


@dataclass(frozen=True, kw_only=True)
class ImageFolder:
    """The reader for the layouts `<class>/...` and `<split>/<class>/...`.

    The classes of all splits together are numbered in alphabetical order. Directory names that are
    numbers may need the setting `labels`; see `index_class_directories`.

    Attributes:
        root: The directory that holds the class directories or the split directories.
        splits: The split directories to read. If it is empty, splits are detected by their names.
        labels: How to interpret directory names that are numbers.
        left_out: The files that are not images. It is complete once `entries` is exhausted.
    """

    root: str
    # The split directories to pack, such as [train, val], in the layout <split>/<class>/...
    splits: list[str] = field(default_factory=list)
    # If directory names are numbers: numbers uses them as class indices, names as class names.
    labels: str | None = None
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """Yield the images split by split, and class by class within each split."""
        root = require_directory(self.root)
        label_by_name = self._label_by_name
        for split, split_directory in self._split_directories:
            for class_directory in list_subdirectories(split_directory):
                label = label_by_name[class_directory.name]
                for name in find_images_below(class_directory, self.left_out):
                    path = class_directory / name
                    key = derive_key(path.relative_to(root).as_posix())
                    yield Entry.of_file(path, key, label=label, split=split)

    def class_names(self) -> list[str]:
        """Return the class directories' names, or an empty list if they are the class indices."""
        return list_class_names(self._label_by_name)

    @cached_property
    def _label_by_name(self) -> dict[str, int]:
        """The class index for each class directory of any split.

        Raises:
            UsageError: If there are no class directories, or their numbering is ambiguous.
        """
        names = {
            class_directory.name
            for _, split_directory in self._split_directories
            for class_directory in list_subdirectories(split_directory)
        }
        if not names:
            raise UsageError(
                f"images: {self.root} has no class directories. Use source=folder for images "
                "without labels, or set source.splits to the split directories."
            )
        return index_class_directories(names, "source.labels", self.labels)

    @cached_property
    def _split_directories(self) -> list[tuple[str, Path]]:
        """The name and directory of each split. Without splits, it is the root with no name."""
        root = require_directory(self.root)
        if self.splits:
            return [(name, require_directory(root / name, "source.splits")) for name in self.splits]
        top_directories = list_subdirectories(root)
        # One example path per directory shows whether that directory has subdirectories.
        examples = [
            [top.name, *(child.name for child in list_subdirectories(top)[:1])]
            for top in top_directories
        ]
        if are_split_directories({top.name for top in top_directories}, examples):
            return [(top.name, top) for top in top_directories]
        return [("", root)]
