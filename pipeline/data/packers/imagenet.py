"""ImageNet, ILSVRC2012: 1,000 classes, 1.28 million training and 50,000 validation images.

A class index is the place of the class's WordNet id among all 1,000, sorted, as released models
have it. ILSVRC's own ids, 1 to 1,000, are in another order; meta.mat says which id is which class.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from pipeline.data.class_matching import load_imagenet_spellings
from pipeline.data.labels import flatten_whitespace, parse_number
from pipeline.data.packers import Box, Entry, derive_key
from pipeline.data.packers.folder import find_images_below, list_subdirectories, require_directory
from pipeline.data.packers.lines import (
    WORD_PATTERN,
    build_line_error,
    detect_separator,
    read_numbered_lines,
    split_fields,
)
from pipeline.errors import UsageError
from pipeline.system.error_messages import translate_errors

_WNID = re.compile(r"n[0-9]{8}")
_CLASS = re.compile(r'"?(n[0-9]{8})"?(?:[\s,;|]+"?(.*?)[",;|\s]*)?')
"""A WordNet id and names, with what a spreadsheet puts around them."""
Truth = Mapping[str, tuple[str, tuple[Box, ...], str]]
"""By the name of an image, without extension: its WordNet id, boxes, and the line that says so."""


@dataclass(frozen=True, kw_only=True)
class ImageNet:
    """`train` and `val` hold a folder a class (`n01440764`), or `val` the images themselves, as it
    is distributed. Then `truth` says their classes: LOC_val_solution.csv, whose boxes are taken
    too, or a line an image, in their order. `classes` may be LOC_synset_mapping.txt.
    """

    root: str
    val: str | None = "val"  # folder below images; null leaves it out
    train: str | None = None  # train: pack the training images too
    # where val has no folders: ILSVRC2012_validation_ground_truth.txt, LOC_val_solution.csv
    truth: str | None = None
    # of ILSVRC's own ids in the former: meta.mat, or WordNet ids in their order
    synsets: str | None = None
    # <WordNet id> <name> by class index, for other than the 1,000 classes
    classes: str | None = None

    def __post_init__(self):
        if self.val is None and self.train is None:
            raise UsageError("source.val and source.train are null: name the folder of one")

    def entries(self) -> Iterator[Entry]:
        """The training images, then those for validation. Raises UsageError for what is wrong."""
        root = require_directory(self.root)
        if self.train is not None:
            yield from self._in_folders(
                require_directory(root / self.train, "source.train"), "train", {}
            )
        if self.val is None:
            return
        val = require_directory(root / self.val, "source.val")
        truth = self._truth(root)
        if list_subdirectories(val):
            yield from self._in_folders(val, "validation", truth)
        else:
            yield from self._flat(val, truth)

    def class_names(self) -> list[str]:
        """The first name of each class."""
        return [name for _, name in self._known]

    def _in_folders(self, place: Path, split: str, truth: Truth) -> Iterator[Entry]:
        for of_class in list_subdirectories(place):
            label = self._label(of_class.name, str(of_class))
            for name in find_images_below(of_class):
                wnid, boxes, line = truth.get(Path(name).stem, (of_class.name, (), ""))
                if wnid != of_class.name:
                    raise UsageError(f"{line}: {name} is {wnid} there, but lies in {of_class}")
                yield Entry.of_file(
                    of_class / name,
                    derive_key(f"{of_class.name}/{name}"),
                    label=label,
                    split=split,
                    boxes=boxes,
                    details={"synset": wnid},
                )

    def _flat(self, place: Path, truth: Truth) -> Iterator[Entry]:
        if not truth:
            raise UsageError(
                f"source.truth: {place} has no folders of classes; name the file that says "
                "them, such as ILSVRC2012_validation_ground_truth.txt or LOC_val_solution.csv"
            )
        for name in find_images_below(place):
            if Path(name).stem not in truth:
                raise UsageError(f"source.truth={self.truth}: no line for {place / name}")
            wnid, boxes, line = truth[Path(name).stem]
            known = {"label": self._label(wnid, line), "boxes": boxes, "details": {"synset": wnid}}
            yield Entry.of_file(place / name, derive_key(name), split="validation", **known)

    def _label(self, wnid: str, where: str) -> int:
        if wnid not in self._index:
            raise UsageError(
                f"{where}: {wnid} is none of the {len(self._index)} classes; source.classes names "
                "a file of others"
            )
        return self._index[wnid]

    @cached_property
    def _index(self) -> dict[str, int]:
        return {wnid: label for label, (wnid, _) in enumerate(self._known)}

    @cached_property
    def _known(self) -> list[tuple[str, str]]:
        """WordNet ids and names by class index."""
        if self.classes is None:
            return [(wnid, name) for name, *_, wnid, _ in load_imagenet_spellings()]
        path = require_directory(self.root) / self.classes
        found: dict[str, str] = {}
        for at, line in read_numbered_lines(path):
            said = _CLASS.fullmatch(line.strip())
            if said is None or said[1] in found:
                raise build_line_error(path, at, line, "<WordNet id> <name>, each id once")
            found[said[1]] = flatten_whitespace(said[2] or said[1]).split(",")[0]
        return list(found.items())

    def _truth(self, root: Path) -> Truth:
        if self.truth is None:
            return {}
        path = root / self.truth
        if path.suffix.lower() == ".csv":
            return _solution(path)
        found: dict[str, tuple[str, tuple[Box, ...], str]] = {}
        order = None
        for at, line in read_numbered_lines(path):
            words = WORD_PATTERN.findall(line)
            said = words[0] if len(words) == 1 else ""
            if said.isascii() and said.isdigit():
                order = order or _synsets(root, self.synsets)
                if not 1 <= int(said) <= len(order):
                    raise build_line_error(
                        path, at, line, f"an ILSVRC2012 id from 1 to {len(order)}"
                    )
                said = order[int(said) - 1]
            if not _WNID.fullmatch(said):
                raise build_line_error(path, at, line, "an ILSVRC2012 id or a WordNet id alone")
            found[f"ILSVRC2012_val_{len(found) + 1:08}"] = (said, (), f"{path}:{at}")
        return found


def _solution(path: Path) -> Truth:
    """Kaggle's LOC_val_solution.csv: `<image>,<WordNet id> <left> <top> <right> <bottom> ...`."""
    found: dict[str, tuple[str, tuple[Box, ...], str]] = {}
    expected = "<image>,<WordNet id> <left> <top> <right> <bottom>, the last five once a box"
    numbered = list(read_numbered_lines(path))
    separator = detect_separator([line for _, line in numbered[:3]], 2, ",")
    for place, (at, line) in enumerate(numbered):
        fields = split_fields(line, separator, 2)
        words = fields[1].split() if len(fields) == 2 else []
        if place == 0 and words and not re.search("[0-9]", fields[1]):
            continue  # names of the columns
        try:
            groups = [words[i : i + 5] for i in range(0, len(words), 5)]
            boxes = tuple(
                (parse_number(a), parse_number(b), parse_number(c), parse_number(d))
                for _, a, b, c, d in groups
            )
        except ValueError:
            raise build_line_error(path, at, line, expected) from None
        if not groups or len({group[0] for group in groups}) > 1 or not _WNID.match(words[0]):
            raise build_line_error(path, at, line, expected)
        found[fields[0].removesuffix(".JPEG")] = (words[0], boxes, f"{path}:{at}")
    return found


def _synsets(root: Path, name: str | None) -> list[str]:
    """WordNet ids in the order of ILSVRC's own ids."""
    if name is None:
        raise UsageError(
            "source.synsets is not set: source.truth holds ILSVRC's own ids, whose order is not "
            "that of class indices; give source.synsets=<meta.mat of the development kit>"
        )
    path = root / name
    if path.suffix == ".mat":  # of the development kit, whose leaves are the classes
        from scipy.io import loadmat

        with translate_errors(f"source.synsets: {path} is no meta.mat of ILSVRC2012"):
            table: Any = loadmat(path, squeeze_me=True)["synsets"]
            leaves = {
                int(row["ILSVRC2012_ID"]): str(row["WNID"])
                for row in table
                if int(row["num_children"]) == 0
            }
            return [leaves[place] for place in sorted(leaves)]
    found = []
    for at, line in read_numbered_lines(path):
        wnid = WORD_PATTERN.findall(line)[0]
        if not _WNID.fullmatch(wnid):
            raise build_line_error(path, at, line, "a WordNet id, n and eight digits")
        found.append(wnid)
    return found
