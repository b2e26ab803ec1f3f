"""Notice when the mistakes cluster by a part of the images' paths, which then names subjects."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.units import estimate_rate, number_values
from ...data.identities import build_path_reader
from .accuracy import LabelledImages

MIN_SUBJECTS = 6
MIN_NAMED_SHARE = 0.9
MIN_DESIGN_EFFECT = 1.2
N_PERMUTATIONS = 500
MAX_P_VALUE = 0.005
"""The level for each of about ten ways to read the paths."""
MAX_NAME_PARTS = 3


class SuspectedSubjects(NamedTuple):
    """A value of `dataset.identity`, one subject, their number, and the accuracy by subject."""

    setting: str
    example: str
    n_subjects: int
    accuracy: Interval


def suspect_subjects(images: LabelledImages) -> SuspectedSubjects | None:
    """Return the reading of the paths by which the mistakes cluster most, if they clearly do."""
    if not images.is_wrong_n.any():
        return None
    paths = [key for _, key in images.names]
    # Copies of a mistake cluster anyway, and the intervals allow for that already.
    distinct = np.unique(images.unit_n, return_index=True)[1]
    class_m, is_wrong_m = (
        number_values(images.label_n[distinct].tolist()),
        images.is_wrong_n[distinct],
    )
    residual_m = is_wrong_m - (np.bincount(class_m, is_wrong_m) / np.bincount(class_m))[class_m]
    best, required = None, MIN_DESIGN_EFFECT * (residual_m**2).sum()
    for setting in _list_settings(paths):
        subjects = list(map(build_path_reader(setting), paths))
        counts = Counter(filter(None, subjects))
        if len(counts) < MIN_SUBJECTS or counts.total() < MIN_NAMED_SHARE * len(paths):
            continue
        subject_n = number_values(name or index for index, name in enumerate(subjects))
        spread = _measure_spread(subject_n[distinct], residual_m)
        if spread > required and _is_clustered(subject_n[distinct], residual_m, class_m):
            accuracy = estimate_rate(~images.is_wrong_n, subject_n, images.confidence)
            best = SuspectedSubjects(setting, counts.most_common(1)[0][0], len(counts), accuracy)
            required = MIN_DESIGN_EFFECT * spread  # The earlier settings are easier to read.
    return best


def _list_settings(paths: Sequence[str]) -> list[str]:
    """List the inner folders, the text before a word of nearly all names, and the first parts."""
    names = [path.rpartition("/")[2] for path in paths]
    words = Counter(
        word for name in names for word in dict.fromkeys(re.findall("[-_][A-Za-z]+", name))
    )
    common = [word for word, count in words.items() if count >= MIN_NAMED_SHARE * len(names)]
    return [
        *("-1", "-2"),
        # An underscore in a key can be a dot in the file's name.
        *(f"^(.+?){word.replace('_', '[_.]')}" for word in common[:MAX_NAME_PARTS]),
        "^[^-_. ]+",
        *(f"^(?:[^-_. ]+[-_. ]+){{{n_parts}}}" for n_parts in range(2, MAX_NAME_PARTS + 1)),
        "^(.+)[-_ ]",
    ]


def _measure_spread(subject_m: np.ndarray, residual_m: np.ndarray) -> float:
    return float((np.bincount(subject_m, residual_m) ** 2).sum())


def _is_clustered(subject_m: np.ndarray, residual_m: np.ndarray, class_m: np.ndarray) -> bool:
    """Test the spread between subjects against shuffles of the mistakes within each class."""
    rng, observed = np.random.default_rng(0), _measure_spread(subject_m, residual_m)
    sorted_subject_m = subject_m[np.argsort(class_m)]
    shuffles = (np.argsort(class_m + rng.random(len(class_m))) for _ in range(N_PERMUTATIONS))
    spreads = np.array([_measure_spread(sorted_subject_m, residual_m[order]) for order in shuffles])
    return bool((1 + (spreads >= observed - 1e-9).sum()) / (1 + N_PERMUTATIONS) <= MAX_P_VALUE)
