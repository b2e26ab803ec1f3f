"""Read CelebA (Liu et al., ICCV 2015): 202,599 faces of 10,177 people, with 40 attributes each."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from ...core.components.limits import check_limits, inside, setting
from ...errors import UsageError
from ..parsing.number_parsing import parse_integer, parse_number
from .directories import locate_in_distribution, require_directory
from .entries import Entry, derive_key
from .lines import (
    WORD_PATTERN,
    FieldParser,
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    build_line_error,
    read_keyed_annotations,
    read_numbered_lines,
)
from .person_splits import split_within_people

SPLITS = ("train", "validation", "test")
"""The splits that 0, 1 and 2 stand for in list_eval_partition.txt."""
N_PEOPLE = 10_177


@dataclass(frozen=True, kw_only=True)
class CelebA:
    """The reader for CelebA as its authors or Kaggle distribute it.

    Kaggle's copy has CSV files in place of the text files, and does not say who the people are.

    Attributes:
        root: The directory that holds the files, directly or in Img, Anno and Eval.
        target: "identity", or the attribute that becomes the label.
        images: The name of the directory with the image files.
        boxes: The name of the file with the face boxes, or None to pack no boxes.
    """

    root: str
    # The label: identity (the person's number minus one), or an attribute such as Smiling (1 if the
    # face has it).
    target: str = "identity"
    images: str = "img_align_celeba"  # The directory with the image files.
    # list_bbox_celeba.txt adds face boxes. They refer to the unaligned images in img_celeba.
    boxes: str | None = None
    # The share of each person's images that form the split test, such as 0.2. null keeps the
    # official splits, which share no person.
    held_out: float | None = setting(None, inside(0, 1))

    def __post_init__(self):
        check_limits(self, "source")
        if self.boxes is not None and "align" in self.images:
            raise UsageError(
                f"source.boxes={self.boxes}: These boxes refer to the unaligned images. Set "
                "source.images=img_celeba, or source.boxes=null."
            )

    def entries(self) -> Iterator[Entry]:
        """List the faces in the official splits, or in those of `held_out`."""
        entries = self._read_entries()
        return entries if self.held_out is None else split_within_people(entries, self.held_out)

    def _read_entries(self) -> Iterator[Entry]:
        """Join the annotation files by image name."""
        image_directory = require_directory(self._locate(self.images))
        if (image_directory / self.images).is_dir():
            image_directory /= self.images
        splits = self._read_list(
            "list_eval_partition.txt", build_choice_parser("0", "1", "2"), "<image> <0, 1 or 2>"
        )
        attribute_names, attributes = _read_table(
            self._locate("list_attr_celeba.txt"), "-1 or 1", _parse_sign
        )
        boxes = None
        if self.boxes:
            _, boxes = _read_table(self._locate(self.boxes), "a number", parse_number)
        if self.target not in ("identity", *attribute_names):
            raise UsageError(
                f"source.target={self.target}: Use identity or one of {', '.join(attribute_names)}."
            )
        people = self._read_people()
        for name, row in splits.rows.items():
            origin = f"{splits.path}:{row.number}"
            (person,) = people.get_values(name, origin) if people else (0,)
            if people and not 1 <= person <= N_PEOPLE:
                raise people.build_error(name, f"a person's number from 1 to {N_PEOPLE}")
            signs = dict(zip(attribute_names, attributes.get_values(name, origin), strict=True))
            yield Entry.of_file(
                image_directory / name,
                derive_key(name),
                label=person - 1 if self.target == "identity" else int(signs[self.target] == 1),
                split=SPLITS[int(row.values[0])],
                boxes=(box_from_xywh(*boxes.get_values(name, origin)),) if boxes else (),
                identity=str(person) if people else None,
                attributes=signs,
                origin=origin,
            )

    def _read_people(self) -> KeyedAnnotations | None:
        """Read the person of each image. The file may be missing unless a setting needs it."""
        if (path := self._locate("identity_CelebA.txt")).exists():
            return self._read_list(path.name, parse_integer, "<image> <number of the person>")
        if self.target == "identity" or self.held_out is not None:
            raise UsageError(
                f"{path} does not exist, so the people are unknown. Add this file from CelebA's "
                "authors, or choose an attribute, as in source.target=Smiling source.held_out=null."
            )
        return None

    def _read_list(self, name: str, parse: FieldParser, expected: str) -> KeyedAnnotations:
        path = self._locate(name)
        return read_keyed_annotations(path, (parse,), expected, header=path.suffix == ".csv")

    def class_names(self) -> list[str]:
        """Return the numbers of the people, or "not <attribute>" and "<attribute>"."""
        if self.target == "identity":
            return [str(person) for person in range(1, N_PEOPLE + 1)]
        attribute = self.target.replace("_", " ")
        return [f"not {attribute}", attribute]

    def _locate(self, name: str) -> Path:
        """Find a file, its CSV copy or a directory, in `root` or in one of its subdirectories."""
        root = require_directory(self.root)
        names = (name, name.replace(".txt", ".csv"))
        paths = [locate_in_distribution(root, x, "Img", "Anno", "Eval") for x in names]
        return next(filter(Path.exists, paths), paths[0])


def _read_table(
    path: Path, expected_value: str, parse_value: FieldParser
) -> tuple[list[str], KeyedAnnotations]:
    """Return the columns and rows of a file, which may state their number above its header."""
    first_lines = list(islice(read_numbered_lines(path), 2))
    if len(first_lines) < 2:
        raise UsageError(
            f"{path}: Expected the number of images, the column names and one line per image. "
            "Download the file again."
        )
    (count_line_number, count_line), _ = first_lines
    has_count = not count_line.lower().lstrip('" ').startswith("image_id")
    header = first_lines[has_count][1]
    columns = [name for name in WORD_PATTERN.findall(header) if name.lower() != "image_id"]
    expected = f"<image> and {expected_value} for each of the {len(columns)} columns of the header"
    table = read_keyed_annotations(
        path, (parse_value,) * len(columns), expected, skip=1 + has_count
    )
    if has_count and WORD_PATTERN.findall(count_line) != [str(len(table.rows))]:
        expected = f"the number of images ({len(table.rows)} lines follow)"
        fix = "Download the file again if it is incomplete, or correct the number."
        raise build_line_error(path, count_line_number, count_line, expected, fix)
    return columns, table


def _parse_sign(text: str) -> int:
    """Parse the value of an attribute, which is 1 if the face has it and -1 otherwise."""
    if text not in ("-1", "1"):
        raise ValueError(text)
    return int(text)
