"""Read VGGFace2 (Cao et al., FG 2018): 3.3 million faces of 9,131 people, 500 for testing."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ...core.components.limits import check_limits, inside, setting
from ...errors import UsageError
from ..parsing.number_parsing import parse_integer, parse_number
from .directories import (
    find_images_below,
    list_subdirectories,
    locate_in_distribution,
    require_directory,
)
from .entries import Entry, derive_key
from .lines import (
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    read_keyed_annotations,
)
from .person_splits import split_within_people


@dataclass(frozen=True, kw_only=True)
class VggFace2:
    """The reader for VGGFace2 as it is distributed: `<root>/<split>/n000001/0001_01.jpg`.

    The people for training come first, sorted by ID. They get the labels 0 to 8,630, as in models
    that recognise 8,631 people. The people for testing follow.

    Attributes:
        root: The directory with the splits, and with identity_meta.csv directly or in `meta`.
        splits: The split directories to read.
        boxes: CSV files, relative to `root`, with lines `n000001/0001_01,x,y,width,height`. The
            header line and the extensions of the images are optional.
    """

    root: str
    # The split directories to pack.
    splits: list[str] = field(default_factory=lambda: ["train", "test"])
    # CSV files with face boxes, such as bb_landmark/loose_bb_train.csv.
    boxes: list[str] = field(default_factory=list)
    # The share of each person's images that form the split test, such as 0.2. null keeps the
    # official splits, which share no person.
    held_out: float | None = setting(None, inside(0, 1))

    def __post_init__(self):
        check_limits(self, "source")

    def entries(self) -> Iterator[Entry]:
        """List the faces in the official splits, or in those of `held_out`."""
        entries = self._read_entries()
        return entries if self.held_out is None else split_within_people(entries, self.held_out)

    def _read_entries(self) -> Iterator[Entry]:
        """Walk through the directories of the people."""
        root = require_directory(self.root)
        people = _read_people(root)
        label_by_person = {person: label for label, person in enumerate(_sort_people(people))}
        box_tables = [_read_boxes(root / path) for path in self.boxes]
        has_matched_box = False
        for split in self.splits:
            for directory in list_subdirectories(require_directory(root / split, "source.splits")):
                person = directory.name
                name, _, _, gender = people.get_values(person, str(directory))
                for image in find_images_below(directory):
                    key = derive_key(f"{person}/{image}")
                    xywh = next((table[key] for table in box_tables if key in table), None)
                    has_matched_box |= xywh is not None
                    yield Entry.of_file(
                        directory / image,
                        key,
                        label=label_by_person[person],
                        split=split,
                        boxes=() if xywh is None else (box_from_xywh(*xywh),),
                        identity=person,
                        attributes={"name": name.replace("_", " "), "gender": gender},
                    )
        if box_tables and not has_matched_box:
            first_key = next((key for table in box_tables for key in table), "none")
            raise UsageError(
                f"source.boxes={self.boxes}: No box belongs to an image in "
                f"{', '.join(self.splits)}. The first listed image is {first_key!r}. Give the box "
                "files of these splits."
            )

    def class_names(self) -> list[str]:
        """Return the names of the people, in the order of their labels."""
        people = _read_people(require_directory(self.root))
        return [people.rows[person].values[0].replace("_", " ") for person in _sort_people(people)]


def _read_people(root: Path) -> KeyedAnnotations:
    """Read each person's name, number of images, training flag and gender, by person ID."""
    path = locate_in_distribution(root, "identity_meta.csv", "meta")
    expected = "<id>, <name>, <number of images>, <1 train, 0 test>, <m or f>"
    parsers = (str, parse_integer, build_choice_parser("0", "1"), build_choice_parser("m", "f"))
    return read_keyed_annotations(path, parsers, expected, header=True, comma=True)


def _read_boxes(path: Path) -> Mapping[str, tuple[float, float, float, float]]:
    """Read the x, y, width and height of each face box, by the key of its image."""
    if not path.exists():
        raise UsageError(
            f"source.boxes: {path} does not exist. Check the path, or set source.boxes=[] to pack "
            "no boxes."
        )
    expected = "<id>/<image>,<x>,<y>,<width>,<height>"
    table = read_keyed_annotations(path, (parse_number,) * 4, expected, header=True, comma=True)
    return {derive_key(name.replace("\\", "/")): row.values for name, row in table.rows.items()}


def _sort_people(people: KeyedAnnotations) -> list[str]:
    """Return the sorted IDs of the people for training, followed by the IDs for testing."""
    is_test = {person: row.values[2] == "0" for person, row in people.rows.items()}
    return sorted(people.rows, key=lambda person: (is_test[person], person))
