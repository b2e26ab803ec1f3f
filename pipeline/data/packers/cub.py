"""Read CUB-200-2011 (Wah et al., 2011): 11,788 images of 200 bird species, each with a box."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from ...errors import UsageError
from ..description import SourceDescription
from ..parsing.number_parsing import parse_integer, parse_number
from .directories import require_directory
from .entries import Entry, derive_key
from .lines import (
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    read_keyed_annotations,
)

LABEL_FILE = "image_class_labels.txt"
SPLIT_FILE = "train_test_split.txt"
BOX_FILE = "bounding_boxes.txt"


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
            root / LABEL_FILE, (parse_integer,), "<image id> <class id>"
        )
        splits = read_keyed_annotations(
            root / SPLIT_FILE,
            (build_choice_parser("0", "1"),),
            "<image id> <1 for train, 0 for test>",
        )
        boxes = None
        if (box_file := root / BOX_FILE).exists():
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


class CubFolder(Cub):
    """CUB_200_2011 read in place. Its images and classes are named as those of any other folder."""

    @property
    def has_boxes(self) -> bool:
        """Whether the copy has its list of boxes."""
        return Path(self.root, BOX_FILE).exists()

    def entries(self) -> Iterator[Entry]:
        """Yield the entries in the order of their paths, with keys that start at the root."""
        for entry in sorted(super().entries(), key=lambda entry: str(entry.image)):
            yield replace(entry, key=f"images/{entry.key}")

    def class_names(self) -> list[str]:
        """Return the species as their folders are named."""
        return [row.values[0] for row in _read_classes(Path(self.root)).rows.values()]

    def describe(self) -> SourceDescription:
        """Name the files that give the labels and the boxes."""
        box_source = BOX_FILE if self.has_boxes else ""
        return SourceDescription(form="a folder", class_source=LABEL_FILE, box_source=box_source)


def is_cub(directory: str) -> bool:
    """Check whether a directory has the lists and the image folder of CUB_200_2011."""
    names = ("images", "images.txt", "classes.txt", LABEL_FILE, SPLIT_FILE)
    return all(Path(directory, name).exists() for name in names)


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
