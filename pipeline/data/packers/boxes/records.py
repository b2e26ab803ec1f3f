"""The form in which every annotation format delivers its boxes."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from ...description import LeftOutFile
from ..entries import Box

BoxClass = str | int | None
"""The class of a box: a name, or an index if the annotations have no names, or None."""


@dataclass(kw_only=True, slots=True)
class ImageBoxes:
    """The boxes of one image.

    Attributes:
        names: The paths by which the annotation refers to its image, with the most reliable first.
        split: The split that the annotation belongs to, or an empty string.
        size: The width and height of the image that was annotated, if the annotation states them.
        boxes: Four numbers per box. `coordinates.convert_to_corners` turns them into corners.
        classes: The class of each box.
        are_fractions: Whether the corners are fractions of the image instead of pixels.
        is_upright: Whether the format defines its boxes on the image after its EXIF rotation.
        problem: Why an object of the image has no box. The other boxes are then not used either.
    """

    names: tuple[str, ...]
    split: str = ""
    size: tuple[float, float] | None = None
    boxes: list[Box] = field(default_factory=list)
    classes: list[BoxClass] = field(default_factory=list)
    are_fractions: bool = False
    is_upright: bool = False
    problem: str = ""

    def add_box(self, numbers: Sequence[Any], box_class: BoxClass) -> None:
        """Append a box, or raise ValueError or TypeError unless it has four numbers."""
        first, second, third, fourth = map(float, numbers)
        self.boxes.append((first, second, third, fourth))
        self.classes.append(box_class)

    def to_json_fields(self) -> dict[str, Any]:
        """Return the fields of a sample's JSON that `players.bounding_boxes` reads."""
        if self.problem:
            return {"boxes": [], "box_error": self.problem}
        frame: dict[str, Any] = {"units": "fractions" if self.are_fractions else "pixels"}
        if self.size:
            frame["size"] = self.size
        if self.is_upright:
            frame["upright"] = True
        return {"boxes": self.boxes, "box_classes": self.classes, "box_frame": frame}


@dataclass(kw_only=True)
class BoxSet:
    """The boxes of one or more annotation files.

    Attributes:
        source: A phrase that names the files, such as "the COCO file val.json".
        images: The annotated images. An image may have no boxes.
        declared_classes: The class names in the order that the files declare, if they do.
        convention: How the coordinates were read, such as "xywh in pixels".
        left_out: The boxes that are not used.
    """

    source: str
    images: list[ImageBoxes] = field(default_factory=list)
    declared_classes: list[str] = field(default_factory=list)
    convention: str = ""
    left_out: list[LeftOutFile] = field(default_factory=list)

    def list_class_names(self) -> list[str]:
        """Return the declared class names, followed by all other names in alphabetical order."""
        used = {name for image in self.images for name in image.classes if isinstance(name, str)}
        return [*self.declared_classes, *sorted(used.difference(self.declared_classes))]

    def describe_source(self) -> str:
        """Return the source of the boxes together with the convention of their coordinates."""
        return f"{self.source}, read as {self.convention}" if self.convention else self.source


def parse_image_size(width: Any, height: Any) -> tuple[float, float] | None:
    """Parse a width and height, or return None if either is missing or a placeholder such as 0."""
    try:
        size = float(width), float(height)
    except TypeError, ValueError:
        return None
    return size if all(1 < side < math.inf for side in size) else None
