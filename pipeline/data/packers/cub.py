"""Read CUB-200-2011 (Wah et al., 2011): 11,788 images of 200 bird species, each with a box."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ...errors import UsageError
from ..parsing.number_parsing import parse_integer, parse_number
from .directories import require_directory
from .entries import Entry, derive_key
from .lines import (
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    read_keyed_annotations,
)


@dataclass(frozen=True, kw_only=True)
class Cub:
    """The reader for the directory CUB_200_2011 as it is distributed.

    A label is the class ID minus one, from 0 to 199. The splits are `train` and `test`. The box
    from bounding_boxes.txt is converted from x, y, width and height to corners.

    A copy may lack bounding_boxes.txt, and may number its classes from 0.

    Attributes:
        root: The directory CUB_200_2011.
    """

    root: str

    def entries(self) -> Iterator[Entry]:
        """Join the annotation files by image ID."""
        root = require_directory(self.root)
        images = read_keyed_annotations(
            root / "images.txt", (str,), "<image id> <path below images>"
        )
        labels = read_keyed_annotations(
            root / "image_class_labels.txt", (parse_integer,), "<image id> <class id>"
        )
        splits = read_keyed_annotations(
            root / "train_test_split.txt",
            (build_choice_parser("0", "1"),),
            "<image id> <1 for train, 0 for test>",
        )
        boxes = None
        if (box_file := root / "bounding_boxes.txt").exists():
            expected = "<image id> <x> <y> <width> <height>"
            boxes = read_keyed_annotations(box_file, (parse_number,) * 4, expected)
        class_ids = [int(class_id) for class_id in _read_classes(root).rows]
        for image_id, row in images.rows.items():
            (path,) = row.values
            origin = f"{images.path}:{row.number}"
            (class_id,) = labels.get_values(image_id, origin)
            if class_id not in class_ids:
                expected = f"a class id from {class_ids[0]} to {class_ids[-1]}, as in classes.txt"
                raise labels.build_error(image_id, expected)
            (is_training,) = splits.get_values(image_id, origin)
            yield Entry.of_file(
                root / "images" / path,
                derive_key(path),
                label=class_id - class_ids[0],
                split="train" if is_training == "1" else "test",
                boxes=(box_from_xywh(*boxes.get_values(image_id, origin)),) if boxes else (),
                origin=origin,
            )

    def class_names(self) -> list[str]:
        """Return the species in classes.txt, without their numbers and underscores."""
        rows = _read_classes(require_directory(self.root)).rows.values()
        return [re.sub(r"^[0-9]+\.", "", row.values[0]).replace("_", " ") for row in rows]


def _read_classes(root: Path) -> KeyedAnnotations:
    """Read classes.txt, and raise UsageError unless its IDs count up from 0 or 1."""
    classes = read_keyed_annotations(root / "classes.txt", (str,), "<class id> <number>.<name>")
    if not classes.rows:
        raise UsageError(f"{classes.path} lists no class. Download the file again.")
    first_id = 0 if "0" in classes.rows else 1
    for expected_id, class_id in enumerate(classes.rows, first_id):
        if class_id != str(expected_id):
            raise classes.build_error(class_id, f"class id {expected_id} (ids have no gaps)")
    return classes
