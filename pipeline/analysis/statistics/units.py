"""Say which images are independent, and how much evidence dependent images hold.

A *unit* is a set of images that are copies of one picture or show one subject, such as a patient.
Every image counts in a rate, but intervals, tests, samples and folds go by units.
"""

import json
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.cluster.hierarchy import DisjointSet

from ...core.storage import Storage
from .intervals import Interval, estimate_mean, estimate_proportion

COPIES_PATH = "findings/duplicates.json"
SIBLINGS_PATH = "findings/siblings.json"
SUBJECTS_PATH = "findings/subjects.json"
"""The files in a run directory that list the shard and key of each image of each group. Siblings
are copies of one training image."""

NAMES_PER_BATCH = 10_000
MAX_SHARE_WITHOUT_SUBJECT = 0.25
"""The images without a subject must fit into one fold of a repair."""

ImageName = tuple[str, str]
"""The shard and the key of an image."""
ImageGroups = Iterable[Iterable[Sequence[str]]]


class Units:
    """The units of a dataset. An image in no group is a unit of its own.

    Attributes:
        copies: The groups of copies of one picture.
        subjects: The images of each subject. The subjects' names are not kept.
    """

    def __init__(self, copies: ImageGroups = (), subjects: ImageGroups = ()):
        self.copies, self.subjects = _merge_groups(copies), _merge_groups(subjects)
        units = _merge_groups([*self.copies, *self.subjects])
        self._representatives = {image: unit[0] for unit in units for image in unit}

    @classmethod
    def load(
        cls, run: Storage, copies: ImageGroups | None = None, *, with_siblings: bool = True
    ) -> Units:
        """Read the stored groups, if any. `copies` replaces those of the last search."""

        def read(path: str) -> Any:
            stored = run.read_optional_json(path, dict, rebuilt_by="the audit or the search")
            return stored.get("groups", ())

        own = read(COPIES_PATH) if copies is None else copies
        return cls([*own, *(read(SIBLINGS_PATH) if with_siblings else ())], read(SUBJECTS_PATH))

    def get_representative(self, shard: str, key: str) -> ImageName:
        """Return the image that stands for the unit of an image."""
        return self._representatives.get((shard, key), (shard, key))

    def number_images(self, images: Iterable[Sequence[Any]]) -> np.ndarray:
        """Return the unit of each image, which begins with its shard and key, counted from 0."""
        first_indices: dict[ImageName, int] = {}  # It holds only the units with several images.
        units = (self._representatives.get((image[0], image[1])) for image in images)
        index_n = np.fromiter(
            (first_indices.setdefault(unit, i) if unit else i for i, unit in enumerate(units)), int
        )
        return np.unique(index_n, return_inverse=True)[1]


def unite_unknown_subjects(units: Units, image_sets: Sequence[Sequence[ImageName]]) -> Units | None:
    """Put all images without a subject into one unit, because they may show the same subject.

    It returns None if these images exceed `MAX_SHARE_WITHOUT_SUBJECT` of any of the sets.
    """
    with_subject = {image for group in units.subjects for image in group}
    unknown: list[ImageName] = []
    for images in image_sets:
        lacking = [image for image in images if image not in with_subject]
        if len(lacking) > MAX_SHARE_WITHOUT_SUBJECT * len(images):
            return None
        unknown += lacking
    return Units(units.copies, [*units.subjects, unknown]) if unknown else units


def save_groups(run: Storage, path: str, groups: ImageGroups) -> None:
    """Replace one of the files that `Units.load` reads."""
    run.write(run.path(path), json.dumps({"groups": groups}).encode())


def list_image_names(rows: pa.Table) -> list[ImageName]:
    """Return the shard and key of each row."""
    return list(iter_image_names(rows))


def iter_image_names(rows: pa.Table) -> Iterator[ImageName]:
    """Yield the shard and key of each row. The names of one shard share its text."""
    shards: dict[str, str] = {}
    for batch in rows.select(["shard", "key"]).to_batches(NAMES_PER_BATCH):
        for shard, key in zip(*(column.to_pylist() for column in batch.columns), strict=True):
            yield shards.setdefault(shard, shard), key


def group_images(values: Mapping[ImageName, Hashable]) -> list[list[ImageName]]:
    """Group the images by their value, and leave out those whose value is None."""
    groups: dict[Hashable, list[ImageName]] = {}
    for image, value in values.items():
        if value is not None:
            groups.setdefault(value, []).append(image)
    return list(groups.values())


def number_values(values: Iterable[Hashable]) -> np.ndarray:
    """Replace each value by a number, counted from 0 in the order of first appearance."""
    numbers: dict[Hashable, int] = {}
    return np.array([numbers.setdefault(value, len(numbers)) for value in values], int)


def estimate_design_effect(values_n: np.ndarray, unit_n: np.ndarray | None) -> float:
    """Return how many images hold as much evidence about their mean as one independent image.

    The measured ratio of variances (Korn and Graubard, Survey Methodology 1998) is unreliable when
    few units deviate from the usual value, as with rare mistakes. It is therefore averaged with
    Kish's ratio for images that agree within each unit, which has the weight of one deviating unit.
    """
    if unit_n is None or not len(unit_n):
        return 1.0
    size_u = np.unique(unit_n, return_counts=True)[1]
    if size_u.max() == 1 or len(size_u) == 1:
        return float(size_u.max())
    values_n = np.asarray(values_n, float)
    n_deviating = len(np.unique(unit_n[values_n != np.median(values_n)]))
    measured = max(1.0, estimate_mean(values_n, unit_n).design_effect)
    kish = (size_u**2).sum() / len(unit_n)
    return float(min(size_u.max(), (n_deviating * measured + kish) / (n_deviating + 1)))


def estimate_rate(flag_n: np.ndarray, unit_n: np.ndarray | None, confidence: float) -> Interval:
    """Return the mean of one or more flags, with Wilson's bounds for their effective number."""
    rate, n_effective = float(np.mean(flag_n)), len(flag_n) / estimate_design_effect(flag_n, unit_n)
    _, low, high = estimate_proportion(rate * n_effective, n_effective, confidence)
    return Interval(rate, low, high)


def assign_folds(unit_n: np.ndarray, n_folds: int) -> np.ndarray:
    """Deal the units to folds in turn. Images that are sorted by class give stratified folds."""
    return number_values(unit_n.tolist()) % n_folds


def _merge_groups(groups: ImageGroups) -> list[list[ImageName]]:
    """Join the groups that share an image, and keep the order of first appearance."""
    named = [[(shard, key) for shard, key in group] for group in groups]
    sets = DisjointSet(image for group in named for image in group)
    for first, *others in named:
        for image in others:
            sets.merge(first, image)
    return group_images({image: sets[image] for image in sets})


def format_image_ids(rows: pa.Table) -> pa.ChunkedArray:
    """Return the image ID of each row, which is its shard and key joined with a tab."""
    return pc.binary_join_element_wise(rows["shard"], rows["key"], "\t")
