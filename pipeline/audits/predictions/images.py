"""Find the image of each row of a table, and the rows that are missing, doubled or unmatched."""

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import compress
from pathlib import PurePosixPath
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.units import ImageName
from ...data.folders.path_matching import PathMatcher
from ...data.listings import SELECTION_SETTINGS
from ...data.locations import to_local_path
from ...data.shards import Shards
from ...data.unpacked import Images
from .classes import NO_PREDICTION, Outputs

MAX_NAMESAKES = 100
"""A name that fits more images is ambiguous, even if only one of them is selected."""
SCORE_TOLERANCE = 1e-3
"""Two rows of one image agree if their logits differ by less."""
MISSING, TRAINING, UNMATCHED, AMBIGUOUS, REPEATED, CONFLICTING = (
    "missing",
    "training",
    "unmatched",
    "ambiguous",
    "repeated",
    "conflicting",
)
UNSELECTED, SEVERAL_IMAGES, NO_IMAGE = -1, -2, -3


class NamedRows(NamedTuple):
    """The images that the R rows of a table name. N of the rows are matched with some image.

    Attributes:
        names: The path or the ID in each row.
        image_R: The index in `selected`, or `UNSELECTED`, `SEVERAL_IMAGES` or `NO_IMAGE`.
        selected: The shard and key of each selected image.
    """

    names: Sequence[str]
    image_R: np.ndarray
    selected: list[ImageName]

    @property
    def is_matched_R(self) -> np.ndarray:
        """Whether each row names an image of the dataset, which a row of totals does not."""
        return self.image_R != NO_IMAGE


class RowMatch(NamedTuple):
    """The rows of the M selected images that have a usable prediction.

    Attributes:
        images: The shard and key of each.
        row_M: The number of its row among the matched rows.
        missing: The other selected images, without those that the table marks as training data.
        problems: The keys of images, or the names in rows, by what is wrong with them.
    """

    images: list[ImageName]
    row_M: np.ndarray
    missing: list[ImageName]
    problems: dict[str, list[str]]


def find_named_rows(names: Sequence[str], data: Shards) -> NamedRows:
    """Match the names in a table to images by the endings of their paths."""
    selected = list_images(data)
    places = {image: place for place, image in enumerate(selected)}
    split = None if isinstance(data, Images) else data.split  # Further tars are not indexed.
    images = list_images(replace(data, split=split, **dict.fromkeys(SELECTION_SETTINGS)))
    matches = _find_candidates(names, images, _get_folder_name(data))

    def locate(numbers: Sequence[int]) -> int:
        if not numbers:
            return NO_IMAGE
        found = [places[images[x]] for x in numbers[:MAX_NAMESAKES] if images[x] in places]
        if len(found) > 1 or len(numbers) > MAX_NAMESAKES:
            return SEVERAL_IMAGES
        return found[0] if found else UNSELECTED

    return NamedRows(names, np.fromiter(map(locate, matches), int), selected)


def match_rows(rows: NamedRows, is_training_R: np.ndarray, outputs: Outputs) -> RowMatch:
    """Choose the row of each selected image, and ignore the rows that are marked as training."""
    problems: dict[str, list[str]] = {
        kind: [] for kind in (MISSING, TRAINING, CONFLICTING, AMBIGUOUS, UNMATCHED, REPEATED)
    }
    problems[UNMATCHED] = list(compress(rows.names, (rows.image_R == NO_IMAGE) & ~is_training_R))
    names = list(compress(rows.names, rows.is_matched_R))
    image_N, is_training_N = rows.image_R[rows.is_matched_R], is_training_R[rows.is_matched_R]
    row_by_image: dict[int, int] = {}
    conflicting: set[int] = set()
    for row in np.flatnonzero(~is_training_N).tolist():
        if (place := int(image_N[row])) == SEVERAL_IMAGES:
            problems[AMBIGUOUS].append(names[row])
        elif place != UNSELECTED and outputs.prediction_N[row] != NO_PREDICTION:
            first = row_by_image.setdefault(place, row)
            if first != row and _agree(outputs, first, row):
                problems[REPEATED].append(names[row])
            elif first != row:
                conflicting.add(place)
    trained = set(np.setdiff1d(image_N[is_training_N], image_N[~is_training_N]).tolist())
    usable: dict[ImageName, int] = {}
    missing = []
    for place, image in enumerate(rows.selected):
        if place in trained:
            problems[TRAINING].append(image[1])
        elif place in row_by_image and place not in conflicting:
            usable[image] = row_by_image[place]
        else:
            problems[CONFLICTING if place in conflicting else MISSING].append(image[1])
            missing.append(image)
    return RowMatch(list(usable), np.array(list(usable.values()), int), missing, problems)


def list_images(data: Shards) -> list[ImageName]:
    """Return the shard and key of each selected image."""
    return [
        (index.shard, key)
        for index, positions in data.select_samples()
        for key in index.keys.take(positions).to_pylist()
    ]


def _get_folder_name(data: Shards) -> str:
    """Return the directory that the keys of a folder start below, such as `val`."""
    path = to_local_path(data.urls()[0]) if data.get_folder_layout() else None
    return PurePosixPath(path).name if path and isinstance(data, Images) else ""


def _find_candidates(
    names: Sequence[str], images: Sequence[ImageName], folder: str
) -> list[list[int]]:
    """Return the numbers of the images that each name can mean."""
    matcher = PathMatcher([_drop_leading_zeros(f"{folder}/{key}") for _, key in images])
    names = list(map(_drop_leading_zeros, names))
    matches = [matcher.find_ending_in(name) or matcher.find_ends_of(name) for name in names]
    return matcher.add_moved_files(names, matches)


def _drop_leading_zeros(path: str) -> str:
    """Spell a file name that is a number as a spreadsheet does, so that `007` matches `7.0`."""
    return re.sub(r"(?<![^/\\])0*(\d+?)(?:\.0$|(?=(?:\.\w+)?$))", r"\1", path)


def _agree(outputs: Outputs, first: int, second: int) -> bool:
    if outputs.logits_NK is None:
        return outputs.prediction_N[first] == outputs.prediction_N[second]
    return bool(
        np.abs(outputs.logits_NK[first] - outputs.logits_NK[second]).max() < SCORE_TOLERANCE
    )
