"""The interface between the reader of a dataset layout and the code that packs or indexes it."""

import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Any, Protocol, Self

from ..description import SourceDescription
from ..file_types import is_bare_dicom_file
from ..folders.path_conventions import derive_key as derive_key  # Readers import it from here.

Box = tuple[float, float, float, float]
"""Left, top, right and bottom, in pixels from the upper left corner of the stored image."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Entry:
    """One image of a collection, with its annotations.

    Attributes:
        key: The name of the sample. `derive_key` makes it from a path.
        image: The path or URL of the image file, or the encoded image itself.
        extension: The image's file extension, in lower case and without the dot.
        label: The class index, or None if the image has no label.
        other_labels: The further class indices of an image that has several labels.
        split: The name of the split, or an empty string if the collection has no splits.
        boxes: The bounding boxes of the objects in the image. They are in pixels unless
            `details` has a `box_frame` that says otherwise.
        identity: The person or object that the image shows.
        attributes: Named annotations, which are stored under `attributes` in the sample's JSON.
        details: Further fields for the top level of the sample's JSON.
        members: The contents of further members by extension, such as `mask.png`.
        origin: The `file:line` of the annotation that names the image, for error messages.
        stat: The size and the stamp of the image file, if the reader already knows them.
    """

    key: str
    image: str | bytes
    extension: str
    label: int | None = None
    other_labels: tuple[int, ...] = ()
    split: str = ""
    boxes: tuple[Box, ...] = ()
    identity: str | None = None
    attributes: Mapping[str, Any] = field(default_factory=dict)
    details: Mapping[str, Any] = field(default_factory=dict)
    members: Mapping[str, bytes] = field(default_factory=dict)
    origin: str = ""
    stat: tuple[int, str] | None = None

    @classmethod
    def of_file(cls, path: Path, key: str, **annotations: Any) -> Self:
        """Build the entry of an image file, taking the extension from its path."""
        extension = "dcm" if is_bare_dicom_file(path) else path.suffix[1:].lower()
        return cls(key=key, image=str(path), extension=extension, **annotations)

    @property
    def all_labels(self) -> tuple[int, ...]:
        """The label followed by the other labels. It is empty for an unlabelled image."""
        return () if self.label is None else (self.label, *self.other_labels)

    def with_labels(self, labels: Sequence[int]) -> Self:
        """Copy the entry with other labels."""
        return replace(self, label=labels[0] if labels else None, other_labels=tuple(labels[1:]))


class Reader(Protocol):
    """A dataset layout. A reader is a frozen keyword-only dataclass that `conf/source` names."""

    def entries(self) -> Iterator[Entry]:
        """Yield an entry for every image, in an order that depends only on the files.

        A malformed annotation raises UsageError with the file, the line and what was expected.
        """
        ...

    def class_names(self) -> list[str]:
        """Return the class names by index, or an empty list if the images have no classes."""
        ...


def count_entries(description: SourceDescription, entries: Sequence[Entry]) -> SourceDescription:
    """Add the splits and the boxes of a reader's entries to its description."""
    return replace(
        description,
        has_label_sets=any(len(entry.all_labels) > 1 for entry in entries),
        splits=Counter(entry.split for entry in entries),
        n_boxes=sum(len(entry.boxes) for entry in entries),
        n_images_with_boxes=sum(bool(entry.boxes) for entry in entries),
    )


def build_unrestricted_entry(root: Path, path: str) -> Entry:
    """Build the entry of a URL or of any path. Outside `root`, the whole path forms the key."""
    _, is_url, url_path = path.partition("://")
    if is_url:
        remote_file = PurePosixPath(url_path.partition("?")[0])
        extension = remote_file.suffix[1:].lower()
        return Entry(key=derive_key(remote_file), image=path, extension=extension, stat=(0, path))
    file = Path(os.path.normpath(root / path))
    if file.is_relative_to(root):
        return Entry.of_file(file, derive_key(file.relative_to(root).as_posix()))
    return Entry.of_file(file, derive_key(file.as_posix().lstrip("/")))
