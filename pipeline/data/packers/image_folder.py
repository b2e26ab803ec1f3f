"""Read images from directories named after their classes, like torchvision's ImageFolder."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from ...errors import UsageError
from ..classes.labels import check_labels_setting, index_class_directories, list_class_names
from ..description import LeftOutFile, SourceDescription
from ..folders.folder_layout import FolderLayout
from ..folders.path_conventions import are_split_directories
from ..folders.path_matching import get_image_extension
from .directories import (
    find_images_below,
    list_subdirectories,
    require_directory,
)
from .entries import Entry


@dataclass(frozen=True, kw_only=True)
class ImageFolder:
    """The reader for the layouts `<class>/...` and `<split>/<class>/...`.

    The classes of all splits together are numbered in alphabetical order. Directory names that are
    numbers may need the setting `labels`; see `index_class_directories`.

    Attributes:
        root: The directory that holds the class directories or the split directories.
        splits: The split directories to read. If it is empty, splits are detected by their names.
        labels: How to interpret directory names that are numbers.
        class_level: Which of several nested directories is the class. See `FolderLayout`.
        all_images: Whether masks and thumbnails count as images too.
    """

    root: str
    # The split directories to pack, such as [train, val], in the layout <split>/<class>/...
    splits: list[str] = field(default_factory=list)
    # If directory names are numbers: numbers uses them as class indices, names as class names.
    labels: str | None = None
    # Which of several nested directories is the class, counted from 1. null takes the outermost.
    class_level: int | None = None
    all_images: bool = False  # true also packs the images that look like masks or thumbnails.

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """Yield the images split by split, and class by class within each split."""
        root = require_directory(self.root)
        images = {image.path: image for image in self._layout.images}
        for path, (split, class_name) in self._places.items():
            if path not in images:
                continue
            if self._is_plain:
                label = self._label_by_name[class_name]
            else:
                label, split = images[path].label, split or images[path].split
            yield Entry.of_file(root / path, images[path].key, label=label, split=split)

    def class_names(self) -> list[str]:
        """Return the class directories' names, or an empty list if they are the class indices."""
        return list_class_names(self._label_by_name) if self._is_plain else self._layout.class_names

    def describe(self) -> SourceDescription:
        """Return the files that were left out, and remarks about the classes."""
        description = self._layout.describe()
        return replace(description, left_out=[*self._listing[1], *description.left_out])

    @property
    def _places(self) -> dict[str, tuple[str, str]]:
        """The split and the directory directly below it for each image file, by its path."""
        return self._listing[0]

    @cached_property
    def _listing(self) -> tuple[dict[str, tuple[str, str]], list[LeftOutFile]]:
        """The split and class directory of each image, and the files that were left out."""
        left_out: list[LeftOutFile] = []
        root = require_directory(self.root)
        names = [
            (directory / name).relative_to(root).as_posix()
            for _, directory in (self._split_directories if self.splits else [("", root)])
            for name in find_images_below(directory, left_out)
        ]
        places = {}
        for split, directory in self._split_directories:
            prefix = "".join(f"{part}/" for part in directory.relative_to(root).parts)
            for name in names:
                if name.startswith(prefix):
                    class_name, slash, _ = name.removeprefix(prefix).partition("/")
                    places[name] = (split, class_name if slash else "")
        loose = [name for name in names if not places.get(name, ("", ""))[1]]
        left_out.extend(LeftOutFile(name, "not in a class directory") for name in loose)
        return {name: place for name, place in places.items() if place[1]}, left_out

    @cached_property
    def _layout(self) -> FolderLayout:
        """The images without their masks, as a command would read them without packing."""
        return FolderLayout(
            paths=self._places.keys(),
            bare_dicom_paths={path for path in self._places if not get_image_extension(path)},
            labels=self.labels,
            class_level=self.class_level,
            all_images=self.all_images,
            skips_directories=False,
            settings_group="source",
        )

    @cached_property
    def _is_plain(self) -> bool:
        """Whether the classes are the directories directly below the root or below the splits.

        They are not in layouts such as `images/<class>/` and `<letter>/<class>/`.
        """
        if self.class_level is not None:
            return False
        if not self._layout.class_levels:
            return True
        top_names = {self._places[image.path][1] for image in self._layout.images}
        return top_names == set(self._layout.class_levels[0].names)

    @cached_property
    def _label_by_name(self) -> dict[str, int]:
        """The class index for each class directory of any split, even if it is empty."""
        kept = {self._places[image.path] for image in self._layout.images}
        mask_places = set(self._places.values()) - kept
        names = {
            directory.name
            for split, split_directory in self._split_directories
            for directory in list_subdirectories(split_directory)
            if (split, directory.name) not in mask_places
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
