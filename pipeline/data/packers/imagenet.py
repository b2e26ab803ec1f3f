"""Read ImageNet (ILSVRC2012): 1,000 classes, 1.28 million training and 50,000 validation images.

A class index is the rank of the class's WordNet ID among all 1,000 sorted IDs, as in released
models. ILSVRC's own IDs, from 1 to 1,000, are in a different order, which meta.mat defines.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

from ...core.system.error_messages import translate_errors
from ...errors import UsageError
from ..classes.class_matching import load_imagenet_spellings
from ..parsing.number_parsing import parse_number
from ..parsing.strings import flatten_whitespace
from .directories import (
    find_images_below,
    list_subdirectories,
    require_directory,
)
from .entries import Box, Entry, derive_key
from .lines import (
    WORD_PATTERN,
    build_line_error,
    detect_separator,
    read_numbered_lines,
    split_fields,
)

_WORDNET_ID = re.compile(r"n[0-9]{8}")
_CLASS_LINE = re.compile(r'"?(n[0-9]{8})"?(?:[\s,;|]+"?(.*?)[",;|\s]*)?')
"""Matches a WordNet ID and its names, with any quotes and separators from a spreadsheet."""


class _Annotation(NamedTuple):
    """The class and boxes of one validation image, and the `file:line` that gives them."""

    wordnet_id: str
    boxes: tuple[Box, ...]
    origin: str


_GroundTruth = Mapping[str, _Annotation]
"""The annotation of each image, by its file name without the extension."""


@dataclass(frozen=True, kw_only=True)
class ImageNet:
    """The reader for ImageNet, with one directory per class or with flat validation images.

    Attributes:
        root: The directory to which all other paths are relative.
        val: The directory of validation images. It holds class directories such as `n01440764`, or
            the images themselves, as distributed.
        train: The directory of training images, which holds class directories.
        truth: The classes of the validation images: LOC_val_solution.csv, whose boxes are packed
            too, or a text file with one line per image in the order of the images.
        synsets: The file that translates ILSVRC's own IDs into WordNet IDs.
        classes: A class list such as LOC_synset_mapping.txt, to replace the usual 1,000 classes.
    """

    root: str
    val: str | None = "val"  # The directory of validation images below `images`. null skips them.
    train: str | None = None  # The directory of training images, such as train. null skips them.
    # The labels if val has no class directories: ILSVRC2012_validation_ground_truth.txt or
    # LOC_val_solution.csv.
    truth: str | None = None
    # If truth holds ILSVRC's own IDs: meta.mat, or a list of WordNet IDs in the order of those IDs.
    synsets: str | None = None
    # For other classes than the usual 1,000: a file with <WordNet id> <name> lines by class index.
    classes: str | None = None

    def __post_init__(self):
        if self.val is None and self.train is None:
            raise UsageError(
                "source.val and source.train are both null. Set at least one of them to a "
                "directory."
            )

    def entries(self) -> Iterator[Entry]:
        """Yield the training images, and then the validation images.

        A split whose setting (`train` or `val`) is None is left out.
        """
        root = require_directory(self.root)
        if self.train is not None:
            train_directory = require_directory(root / self.train, "source.train")
            yield from self._read_class_directories(train_directory, "train", {})
        if self.val is None:
            return
        val_directory = require_directory(root / self.val, "source.val")
        if self.truth is None:
            truth = {}
        elif Path(self.truth).suffix.lower() == ".csv":
            truth = _read_solution_csv(root / self.truth)
        else:
            truth = _read_ground_truth_lines(root / self.truth, root, self.synsets)
        if list_subdirectories(val_directory):
            yield from self._read_class_directories(val_directory, "validation", truth)
        else:
            yield from self._read_flat_directory(val_directory, truth)

    def class_names(self) -> list[str]:
        """Return the first WordNet name of each class."""
        return list(self._name_by_wordnet_id.values())

    def _read_class_directories(
        self, directory: Path, split: str, truth: _GroundTruth
    ) -> Iterator[Entry]:
        """Yield the images in class directories, checked against the ground truth if it exists."""
        for class_directory in list_subdirectories(directory):
            wordnet_id = class_directory.name
            label = self._get_label(wordnet_id, str(class_directory))
            for name in find_images_below(class_directory):
                annotation = truth.get(Path(name).stem)
                if annotation is not None and annotation.wordnet_id != wordnet_id:
                    raise UsageError(
                        f"{annotation.origin}: This line assigns {name} to "
                        f"{annotation.wordnet_id}, but the image lies in {class_directory}. Move "
                        "the image, or correct source.truth."
                    )
                yield Entry.of_file(
                    class_directory / name,
                    derive_key(f"{wordnet_id}/{name}"),
                    label=label,
                    split=split,
                    boxes=() if annotation is None else annotation.boxes,
                    details={"synset": wordnet_id},
                )

    def _read_flat_directory(self, directory: Path, truth: _GroundTruth) -> Iterator[Entry]:
        """Yield validation images that lie in one directory, labelled by the ground truth."""
        if not truth:
            raise UsageError(
                f"source.truth: {directory} has no class directories, so a file must give the "
                "classes. Set source.truth to ILSVRC2012_validation_ground_truth.txt or "
                "LOC_val_solution.csv."
            )
        for name in find_images_below(directory):
            annotation = truth.get(Path(name).stem)
            if annotation is None:
                raise UsageError(
                    f"source.truth={self.truth}: The file has no line for {directory / name}. Add "
                    "the line, or remove the image."
                )
            yield Entry.of_file(
                directory / name,
                derive_key(name),
                label=self._get_label(annotation.wordnet_id, annotation.origin),
                split="validation",
                boxes=annotation.boxes,
                details={"synset": annotation.wordnet_id},
            )

    def _get_label(self, wordnet_id: str, origin: str) -> int:
        """Return a WordNet ID's class index, or raise a UsageError with `origin` if it has none."""
        labels = self._label_by_wordnet_id
        if wordnet_id not in labels:
            raise UsageError(
                f"{origin}: {wordnet_id} is not one of the {len(labels)} classes. For other "
                "classes, set source.classes to a file that lists them."
            )
        return labels[wordnet_id]

    @cached_property
    def _label_by_wordnet_id(self) -> dict[str, int]:
        """The class index of each WordNet ID."""
        return {wordnet_id: label for label, wordnet_id in enumerate(self._name_by_wordnet_id)}

    @cached_property
    def _name_by_wordnet_id(self) -> dict[str, str]:
        """The first name of each class, in the order of the class indices.

        The names come from the file `classes` if it is set, and otherwise from the built-in
        ImageNet list. A class without a name is named by its ID.
        """
        if self.classes is None:
            return {wordnet_id: name for name, *_, wordnet_id, _ in load_imagenet_spellings()}
        path = require_directory(self.root) / self.classes
        names: dict[str, str] = {}
        for line_number, line in read_numbered_lines(path):
            match = _CLASS_LINE.fullmatch(line.strip())
            if match is None or match[1] in names:
                expected = "<WordNet id> <name>, with each id only once"
                raise build_line_error(path, line_number, line, expected)
            wordnet_id, synonyms = match.groups()
            names[wordnet_id] = flatten_whitespace(synonyms or wordnet_id).split(",")[0]
        return names


def _read_ground_truth_lines(path: Path, root: Path, synsets: str | None) -> _GroundTruth:
    """Read a file whose n-th line is the ILSVRC ID or WordNet ID of the n-th validation image."""
    truth: dict[str, _Annotation] = {}
    wordnet_ids = None  # They are read only if a line needs them.
    for line_number, line in read_numbered_lines(path):
        words = WORD_PATTERN.findall(line)
        class_id = words[0] if len(words) == 1 else ""
        if class_id.isascii() and class_id.isdigit():
            wordnet_ids = wordnet_ids or _read_synsets(root, synsets)
            if not 1 <= int(class_id) <= len(wordnet_ids):
                expected = f"an ILSVRC2012 id from 1 to {len(wordnet_ids)}"
                raise build_line_error(path, line_number, line, expected)
            class_id = wordnet_ids[int(class_id) - 1]
        if not _WORDNET_ID.fullmatch(class_id):
            raise build_line_error(path, line_number, line, "only an ILSVRC2012 id or a WordNet id")
        image_name = f"ILSVRC2012_val_{len(truth) + 1:08}"
        truth[image_name] = _Annotation(class_id, (), f"{path}:{line_number}")
    return truth


def _read_solution_csv(path: Path) -> _GroundTruth:
    """Read the classes and boxes in Kaggle's LOC_val_solution.csv.

    The result is keyed by image name without `.JPEG`. A header line is skipped.
    """
    expected = "<image>,<WordNet id> <left> <top> <right> <bottom>, with the last five once per box"
    lines = list(read_numbered_lines(path))
    separator = detect_separator([line for _, line in lines[:3]], 2, ",")
    truth: dict[str, _Annotation] = {}
    for row_index, (line_number, line) in enumerate(lines):
        fields = split_fields(line, separator, 2)
        words = fields[1].split() if len(fields) == 2 else []
        is_header = row_index == 0 and words and not re.search("[0-9]", fields[1])
        if is_header:
            continue
        try:
            wordnet_id, boxes = _parse_solution(words)
        except ValueError:
            raise build_line_error(path, line_number, line, expected) from None
        image_name = fields[0].removesuffix(".JPEG")
        truth[image_name] = _Annotation(wordnet_id, boxes, f"{path}:{line_number}")
    return truth


def _parse_solution(words: list[str]) -> tuple[str, tuple[Box, ...]]:
    """Parse groups of a WordNet ID and four coordinates into the common ID and the boxes."""
    if len(set(words[::5])) != 1 or not _WORDNET_ID.match(words[0]):
        raise ValueError(words)
    boxes = []
    for start in range(0, len(words), 5):
        left, top, right, bottom = map(parse_number, words[start + 1 : start + 5])
        boxes.append((left, top, right, bottom))
    return words[0], tuple(boxes)


def _read_synsets(root: Path, name: str | None) -> list[str]:
    """Read the WordNet IDs in the order of ILSVRC's own IDs, from meta.mat or from a text file."""
    if name is None:
        raise UsageError(
            "source.synsets is not set, but source.truth holds ILSVRC's own IDs, whose order "
            "differs from the class indices. Set source.synsets to meta.mat from the development "
            "kit, as a path relative to the directory `images`."
        )
    path = root / name
    if path.suffix == ".mat":
        return _read_meta_mat(path)
    wordnet_ids = []
    for line_number, line in read_numbered_lines(path):
        wordnet_id = WORD_PATTERN.findall(line)[0]
        if not _WORDNET_ID.fullmatch(wordnet_id):
            raise build_line_error(path, line_number, line, "a WordNet id (n and eight digits)")
        wordnet_ids.append(wordnet_id)
    return wordnet_ids


def _read_meta_mat(path: Path) -> list[str]:
    """Read the WordNet IDs of the classes, which are the leaves of the hierarchy in meta.mat."""
    from scipy.io import loadmat

    with translate_errors(
        f"source.synsets: {path} cannot be read as the meta.mat of ILSVRC2012",
        "Check the path, and use the file from the development kit.",
    ):
        synsets: Any = loadmat(path, squeeze_me=True)["synsets"]
        leaves = {
            int(row["ILSVRC2012_ID"]): str(row["WNID"])
            for row in synsets
            if int(row["num_children"]) == 0
        }
        return [leaves[ilsvrc_id] for ilsvrc_id in sorted(leaves)]
