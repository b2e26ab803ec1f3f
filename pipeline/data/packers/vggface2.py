"""VGGFace2 (Cao et al., FG 2018): 3.3 million faces of 9,131 people, 500 of them for testing."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pipeline.data.labels import parse_integer, parse_number
from pipeline.data.packers import Entry, derive_key
from pipeline.data.packers.folder import (
    find_images_below,
    list_subdirectories,
    locate_in_distribution,
    require_directory,
)
from pipeline.data.packers.lines import (
    KeyedAnnotations,
    box_from_xywh,
    build_choice_parser,
    read_keyed_annotations,
)
from pipeline.errors import UsageError


@dataclass(frozen=True, kw_only=True)
class VggFace2:
    """`<root>/<split>/n000001/0001_01.jpg` and identity_meta.csv, in `root` or in its folder meta.

    People for training come first, sorted by id, 0 to 8,630 as recognisers of 8,631 people have
    them; people for testing follow. `boxes`: CSV files, relative to `root`, of lines
    `n000001/0001_01,x,y,width,height`, such as bb_landmark/loose_bb_test.csv. A first line with
    names of columns, and extensions of images, may be there or not.
    """

    root: str
    splits: list[str] = field(default_factory=lambda: ["train", "test"])  # folders to pack
    # CSV files such as bb_landmark/loose_bb_train.csv
    boxes: list[str] = field(default_factory=list)

    def entries(self) -> Iterator[Entry]:
        """Split after split, person after person. Raises UsageError for what is wrong."""
        root = require_directory(self.root)
        people = self._people(root)
        index = {person: label for label, person in enumerate(_in_order(people))}
        boxes = [self._boxes(root / path) for path in self.boxes]
        boxed = 0
        for split in self.splits:
            for of_person in list_subdirectories(require_directory(root / split, "source.splits")):
                name, _, _, gender = people.of(of_person.name, str(of_person))
                for image in find_images_below(of_person):
                    key = derive_key(f"{of_person.name}/{image}")
                    found = next((held[key] for held in boxes if key in held), None)
                    boxed += found is not None
                    yield Entry.of_file(
                        of_person / image,
                        key,
                        label=index[of_person.name],
                        split=split,
                        boxes=() if found is None else (box_from_xywh(*found),),
                        identity=of_person.name,
                        attributes={"name": name.replace("_", " "), "gender": gender},
                    )
        if boxes and not boxed:
            first = next((key for held in boxes for key in held), "none")
            raise UsageError(
                f"source.boxes={self.boxes}: no box of an image in {', '.join(self.splits)}; the "
                f"first image there is {first!r}"
            )

    def class_names(self) -> list[str]:
        """Names of the people."""
        people = self._people(require_directory(self.root))
        return [people.rows[person].values[0].replace("_", " ") for person in _in_order(people)]

    def _people(self, root: Path) -> KeyedAnnotations:
        path = locate_in_distribution(root, "identity_meta.csv", "meta")
        expected = "<id>, <name>, <number of images>, <1 train, 0 test>, <m or f>"
        kinds = (str, parse_integer, build_choice_parser("0", "1"), build_choice_parser("m", "f"))
        return read_keyed_annotations(path, kinds, expected, header=True, comma=True)

    def _boxes(self, path: Path) -> Mapping[str, tuple[float, float, float, float]]:
        """Boxes by the keys of their images."""
        if not path.exists():
            raise UsageError(f"source.boxes: {path} does not exist; give [] for none")
        expected = "<id>/<image>,<x>,<y>,<width>,<height>"
        rows = read_keyed_annotations(
            path, (parse_number,) * 4, expected, header=True, comma=True
        ).rows
        return {derive_key(name.replace("\\", "/")): row.values for name, row in rows.items()}


def _in_order(people: KeyedAnnotations) -> list[str]:
    """Ids of those for training, then of the others."""
    return sorted(people.rows, key=lambda person: (people.rows[person].values[2] == "0", person))
