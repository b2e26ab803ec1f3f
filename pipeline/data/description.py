"""What a source of images says about the way in which it was read. `summary` presents it."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple


class LeftOutFile(NamedTuple):
    """A file, directory or annotation that is not part of the dataset.

    Attributes:
        name: Its path below the dataset's root, or the `file:line` of an annotation.
        reason: A phrase that groups it with others, such as "not an image". It contains no name.
    """

    name: str
    reason: str


@dataclass(frozen=True, kw_only=True)
class SourceDescription:
    """The facts about a source that its index does not show. Unknown facts stay empty.

    A dataset returns it from `describe_source`, and a reader may return it from `describe`.

    Attributes:
        form: What the images are in, such as "a folder" or "the list val.csv".
        n_images: The number of images, if the source declares it, as a manifest does.
        class_source: Where the labels come from, such as "the column breed".
        has_label_sets: Whether some images have several labels. An index holds only the first.
        splits: The number of images of each split, or None for a split that was not counted.
        box_source: Where the boxes come from, such as "the VOC files in Annotations/".
        left_out: Everything that was found but is not used.
        notes: Complete sentences about decisions that the user may want to change.
    """

    form: str = ""
    n_images: int | None = None
    class_source: str = ""
    has_label_sets: bool = False
    splits: Mapping[str, int | None] = field(default_factory=dict)
    n_boxes: int = 0
    n_images_with_boxes: int = 0
    box_source: str = ""
    left_out: Sequence[LeftOutFile] = ()
    notes: Sequence[str] = ()


def describe_reader(reader: Any) -> SourceDescription:
    """Ask a reader how it has read its source. Call this after its entries are exhausted."""
    return reader.describe() if hasattr(reader, "describe") else SourceDescription()


def join_examples(names: Iterable[str], limit: int = 3) -> str:
    """Join up to `limit` names with commas, and end in an ellipsis if there are more."""
    first = list(islice(names, limit + 1))
    return ", ".join([*first[:limit], "..."] if len(first) > limit else first)
