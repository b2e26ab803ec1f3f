"""Images of one prediction whose evidence is alike: to the model, and by where it lies.

Each class is looked at by itself, and of a large one a random part, so that no step compares all
images with all. `groups` are all candidates, from the whole class down to parts of it.
"""

import math
from collections.abc import Iterator
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.cluster.hierarchy import linkage, to_tree
from scipy.spatial.distance import pdist

MOST = 2000
"""Images of a class that are compared with one another."""
MIN_GROUP_SIZE = 5
"""Images that make a group."""
PART = 0.15
"""And so large a part of its class: of fewer that are most alike, pictures are next to the same."""
SMALLER = 0.8
"""A group is no more than this share of one that it is a part of."""
PLACE = 0.01
"""What the place counts beside what the model sees there. More would part the images of a mark that
moves, and a model that relies on a place sees it."""


def find_candidate_groups(rows: pa.Table, seed: int = 0) -> Iterator[list[int]]:
    """Of rows of evidence, by their numbers."""
    apart, predicted_n = _apart(rows, seed), np.asarray(rows["prediction"])
    drawn_n = np.random.default_rng(seed).permutation(len(rows))
    order_n = np.lexsort(
        (drawn_n, ~is_misclassified(rows), predicted_n)
    )  # mistakes are few, and of use
    seen = rows.select(["features", "cells"]).combine_chunks()
    for mine_m in np.split(order_n, np.flatnonzero(np.diff(predicted_n[order_n])) + 1):
        if len(mine_m) >= MIN_GROUP_SIZE:
            some_m = np.sort(mine_m[:MOST])
            yield from (some_m[part].tolist() for part in _parts(seen.take(some_m), apart))


def is_misclassified(rows: pa.Table) -> np.ndarray:
    """Whether each has a label and the model says something else."""
    return np.asarray(pc.fill_null(pc.not_equal(rows["label"], rows["prediction"]), False))


def _apart(rows: pa.Table, seed: int) -> float:
    """How far what the model sees of evidence for different classes lies apart: the median."""
    some = rows.take(np.random.default_rng(seed).permutation(len(rows))[:MOST])
    predicted_n = np.asarray(some["prediction"])
    other = pdist(predicted_n[:, None], "hamming") > 0
    return float(np.median(pdist(_matrix(some, "features"))[other])) if other.any() else 1.0


def _parts(rows: pa.Table, apart: float) -> Iterator[list[int]]:
    """All rows, and the parts into which Ward's method (J. Am. Stat. Assoc. 1963) takes them."""
    seen_nD = _matrix(rows, "features") / apart
    place_nD = _matrix(rows, "cells") * math.sqrt(PLACE / 2)
    least = max(MIN_GROUP_SIZE, PART * len(rows))
    tree: Any = to_tree(linkage(np.hstack([seen_nD, place_nD]), "ward"))
    left = [(tree, math.inf)]
    while left:
        part, above = left.pop()
        if part.count < least:
            continue
        if part.count <= SMALLER * above:
            above = part.count
            yield sorted(part.pre_order())
        left += [(part.get_left(), above), (part.get_right(), above)]


def _matrix(rows: pa.Table, column: str) -> np.ndarray:
    """Lists of equal length, as vectors of length 1."""
    values_nD = np.asarray(rows[column].combine_chunks().flatten(), float).reshape(len(rows), -1)
    return values_nD / np.linalg.norm(values_nD, axis=1, keepdims=True).clip(1e-9)
