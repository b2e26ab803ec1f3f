"""Images in folders that are named after their classes, as torchvision's ImageFolder has them."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from pipeline.data.labels import check_labels_setting, index_class_directories, list_class_names
from pipeline.data.packers import Entry, derive_key
from pipeline.data.packers.folder import find_images_below, list_subdirectories, require_directory
from pipeline.data.path_conventions import are_split_directories
from pipeline.errors import UsageError


@dataclass(frozen=True, kw_only=True)
class ImageFolder:
    """A class index is the place of the class's name among all of them, sorted, over all splits;
    folders that are numbers may need `labels` (`of_folders`)."""

    root: str
    # [train, val]: only these of the folders above those of classes, <split>/<class>/...
    splits: list[str] = field(default_factory=list)
    # where folders are numbers: numbers, which are class indices, or names
    labels: str | None = None
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)
    """Files that are no images, once `entries` has ended."""

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """Split after split, class after class. Raises UsageError where a folder is missing."""
        index = self._index
        for split, place in self._places:
            for of_class in list_subdirectories(place):
                for name in find_images_below(of_class, self.left_out):
                    path = of_class / name
                    key = derive_key(path.relative_to(require_directory(self.root)).as_posix())
                    yield Entry.of_file(path, key, label=index[of_class.name], split=split)

    def class_names(self) -> list[str]:
        """Names of the folders."""
        return list_class_names(self._index)

    @cached_property
    def _index(self) -> dict[str, int]:
        names = {
            of_class.name for _, place in self._places for of_class in list_subdirectories(place)
        }
        if not names:
            raise UsageError(
                f"images: {self.root} holds no folders of classes; source=folder takes images "
                "without labels, source.splits names folders of splits"
            )
        return index_class_directories(names, "source.labels", self.labels)

    @cached_property
    def _places(self) -> list[tuple[str, Path]]:
        root = require_directory(self.root)
        if not self.splits:
            inside = {place.name: list_subdirectories(place) for place in list_subdirectories(root)}
            above = [[top, "x"][: 2 if below else 1] for top, below in inside.items()]
            return (
                [(top, root / top) for top in inside]
                if are_split_directories(set(inside), above)
                else [("", root)]
            )
        return [(split, require_directory(root / split, "source.splits")) for split in self.splits]
