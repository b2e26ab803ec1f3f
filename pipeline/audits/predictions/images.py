"""Find the image of each row of a table, and the rows that are missing, doubled or unmatched."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import PurePosixPath
from typing import NamedTuple

import numpy as np

from ...data.folders.path_conventions import is_training_split
from ...data.folders.path_matching import PathMatcher
from ...data.listings import SELECTION_SETTINGS
from ...data.locations import to_local_path
from ...data.shards import Shards
from ...data.unpacked import Images
from .classes import NO_PREDICTION, Outputs
from .columns import PredictionColumns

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

ImageName = tuple[str, str]


class RowMatch(NamedTuple):
    """The rows of the M selected images that have a usable prediction.

    Attributes:
        images: The shard and key of each.
        row_M: The number of its row.
        problems: The keys of images, or the names in rows, by what is wrong with them.
    """

    images: list[ImageName]
    row_M: np.ndarray
    problems: dict[str, list[str]]


def match_rows(table: PredictionColumns, outputs: Outputs, data: Shards) -> RowMatch:
    """Match rows to images by the endings of their paths.

    A row of an image that is not selected, such as a training image, is ignored. So is a row that
    the table marks as training data, unless the user has named the split's column or asked for it.
    """
    names, selected = table.images, dict.fromkeys(_list_images(data))
    skips_training = not (data.split_column or is_training_split(data.split))
    split = None if isinstance(data, Images) else data.split  # Further tars are not indexed.
    images = _list_images(replace(data, split=split, **dict.fromkeys(SELECTION_SETTINGS)))
    problems: dict[str, list[str]] = {
        kind: [] for kind in (MISSING, TRAINING, CONFLICTING, AMBIGUOUS, UNMATCHED, REPEATED)
    }
    row_by_image: dict[ImageName, int] = {}
    conflicting: set[ImageName] = set()
    trained: set[ImageName] = set()
    for row, numbers in enumerate(_find_candidates(names, images, _get_folder_name(data))):
        candidates = [
            images[number] for number in numbers[:MAX_NAMESAKES] if images[number] in selected
        ]
        if skips_training and table.is_training_N[row]:
            trained.update(candidates)
        elif not numbers or len(candidates) > 1 or len(numbers) > MAX_NAMESAKES:
            problems[AMBIGUOUS if numbers else UNMATCHED].append(names[row])
        elif candidates and outputs.prediction_N[row] != NO_PREDICTION:
            first = row_by_image.setdefault(candidates[0], row)
            if first != row and _agree(outputs, first, row):
                problems[REPEATED].append(names[row])
            elif first != row:
                conflicting.add(candidates[0])
    problems[CONFLICTING] = sorted(key for _, key in conflicting)
    for image in selected:
        if image not in row_by_image:
            problems[TRAINING if image in trained else MISSING].append(image[1])
    usable = [image for image in selected if image in row_by_image and image not in conflicting]
    return RowMatch(usable, np.array([row_by_image[image] for image in usable], int), problems)


def _list_images(data: Shards) -> list[ImageName]:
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
