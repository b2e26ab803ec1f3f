"""CelebA (Liu et al., ICCV 2015): 202,599 faces of 10,177 people, 40 attributes each."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

from pipeline.data.labels import parse_integer, parse_number
from pipeline.data.packers import Entry, derive_key
from pipeline.data.packers.folder import locate_in_distribution, require_directory
from pipeline.data.packers.lines import (
    WORD_PATTERN,
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    build_line_error,
    read_keyed_annotations,
    read_numbered_lines,
)
from pipeline.errors import UsageError

SPLITS = ("train", "validation", "test")
"""What 0, 1 and 2 of list_eval_partition.txt stand for."""
PEOPLE = 10_177
_FOLDERS = ("Img", "Anno", "Eval")


@dataclass(frozen=True, kw_only=True)
class CelebA:
    """The files as they are distributed, in `root` or in its folders Img, Anno and Eval."""

    root: str
    # what the class is: identity (the person's number less one), or an attribute such as Smiling (1
    # where it is there)
    target: str = "identity"
    images: str = "img_align_celeba"  # folder of the image files
    # list_bbox_celeba.txt, with images: img_celeba, whose pixels they are of
    boxes: str | None = None

    def __post_init__(self):
        if self.boxes is not None and "align" in self.images:
            raise UsageError(
                f"source.boxes={self.boxes}: these boxes are of the unaligned images; give "
                "source.images=img_celeba, or source.boxes=null"
            )

    def entries(self) -> Iterator[Entry]:
        """In the order of list_eval_partition.txt. Raises UsageError for what is wrong."""
        root = require_directory(self.root)
        images = require_directory(locate_in_distribution(root, self.images, *_FOLDERS))
        expected = "<image> <0, 1 or 2>"
        path = locate_in_distribution(root, "list_eval_partition.txt", *_FOLDERS)
        splits = read_keyed_annotations(path, (build_choice_parser("0", "1", "2"),), expected)
        path = locate_in_distribution(root, "identity_CelebA.txt", *_FOLDERS)
        people = read_keyed_annotations(path, (parse_integer,), "<image> <number of the person>")
        path = locate_in_distribution(root, "list_attr_celeba.txt", *_FOLDERS)
        names, attributes = _listed(path, "-1 or 1", _sign)
        boxes = (
            self.boxes
            and _listed(
                locate_in_distribution(root, self.boxes, *_FOLDERS), "a number", parse_number
            )[1]
        )
        if self.target not in ("identity", *names):
            known = ", ".join(names)
            raise UsageError(f"source.target={self.target}: use identity or one of {known}")
        for name, row in splits.rows.items():
            origin = f"{splits.path}:{row.number}"
            (person,) = people.of(name, origin)
            if not 1 <= person <= PEOPLE:
                raise people.refused(name, f"a person's number from 1 to {PEOPLE}")
            signs = dict(zip(names, attributes.of(name, origin), strict=True))
            yield Entry.of_file(
                images / name,
                derive_key(name),
                label=person - 1 if self.target == "identity" else int(signs[self.target] == 1),
                split=SPLITS[int(row.values[0])],
                boxes=(box_from_xywh(*boxes.of(name, origin)),) if boxes else (),
                identity=str(person),
                attributes=signs,
                origin=origin,
            )

    def class_names(self) -> list[str]:
        """Numbers of the people, or without and with the attribute."""
        if self.target == "identity":
            return [str(person) for person in range(1, PEOPLE + 1)]
        said = self.target.replace("_", " ")
        return [f"not {said}", said]


def _listed(
    path: Path, each: str, kind: Callable[[str], Any]
) -> tuple[list[str], KeyedAnnotations]:
    """Names of columns, and a row an image, of a file that begins with the number of images."""
    head = list(islice(read_numbered_lines(path), 2))
    if len(head) < 2:
        raise UsageError(f"{path}: expected the number of images, names of columns and a line each")
    (number_of_count, count), (_, header) = head
    names = [name for name in WORD_PATTERN.findall(header) if name.lower() != "image_id"]
    expected = f"<image> and {each} for each of the {len(names)} columns of line 2"
    rows = read_keyed_annotations(path, (kind,) * len(names), expected, skip=2)
    if WORD_PATTERN.findall(count) != [str(len(rows.rows))]:
        raise build_line_error(
            path, number_of_count, count, f"the number of images, {len(rows.rows)} lines follow"
        )
    return names, rows


def _sign(text: str) -> int:
    return int(build_choice_parser("-1", "1")(text))
