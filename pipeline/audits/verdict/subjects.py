"""Notice a part of the images' paths that names subjects, such as patients, slides or tracks.

The evidence is that copies of training images share that part, that the mistakes cluster by it, or
that its images look alike while the training has the same names.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

import numpy as np
from scipy.sparse import csr_array
from scipy.stats import binom
from sklearn.preprocessing import normalize

from ...analysis.statistics.classifications import read_matrix
from ...analysis.statistics.intervals import Interval, estimate_mean
from ...analysis.statistics.units import estimate_rate, number_values
from ...data.identities import build_path_reader, list_path_settings
from ...data.named_subjects import MIN_NAMED_SHARE, MIN_SUBJECTS
from ..similarity.leaks import Copy, LeakSearch
from .accuracy import LabelledImages
from .leaks import MIN_BLOCKING_SHARE

MAX_COLLISION_RATE = 0.35
"""If two images of a large class share a name more often, the name is a batch or a source."""
MIN_LARGE_CLASS_SHARE = 0.1
MAX_SIZE_RATIO = 10
MAX_OVERSIZED_SHARE = 0.2
"""Names are batches too if those with that many times the median size hold more than this share."""
MIN_AGREEING_SHARE = 0.5
"""This share of the copies must have the same name as their training image."""
MIN_COPIED_SHARE = 0.1
"""The copies in a batch share its name too, but they are a smaller share of its images."""
MIN_ALIKE_SUBJECTS = 20
MIN_ALIKE_SIMILARITY = 0.1
"""The images of a subject look alike if their features, without the mean of their class, have this
mean cosine. It is about 0 for unrelated images, and must be measured on that many subjects.

A name counts as shared with the training only under the same label, and not if it is a word without
digits, such as a breed.
"""
MIN_DESIGN_EFFECT = 1.2
N_PERMUTATIONS = 500
MAX_P_VALUE = 0.005
"""The level for each of about ten ways to read the paths."""


class SuspectedSubjects(NamedTuple):
    """A reading of the paths that seems to name subjects.

    Attributes:
        setting: The value of `dataset.identity`.
        example: One subject.
        n_subjects: Their number.
        accuracy: The accuracy with an interval by subject.
        evidence: Whether `copies` share the names, the `mistakes` cluster by them, or `looks` do.
        n_shared_images: The images whose subject is in the training. It is None if that is unknown,
            or if the names have no digits, because the training rightly has the same breeds.
    """

    setting: str
    example: str
    n_subjects: int
    accuracy: Interval
    evidence: Literal["copies", "mistakes", "looks"] = "mistakes"
    n_shared_images: int | None = None


class _Reading(NamedTuple):
    """The subjects that a setting reads, and how often two images of one class share a subject."""

    setting: str
    subjects: Sequence[str]
    subject_n: np.ndarray
    collision_rate: float


def suspect_subjects(images: LabelledImages, leaks: LeakSearch | None) -> SuspectedSubjects | None:
    """Return the reading of the paths with the strongest kind of evidence, if there is any."""
    copies = leaks.copies if leaks else ()
    evidence, reading = "copies", _choose_by_copies(images, copies)
    if reading is None:
        evidence, reading = "mistakes", _choose_by_mistakes(images)
    if reading is None and leaks and leaks.shared_names:
        evidence, reading = "looks", _choose_by_looks(images, leaks)
    if reading is None:
        return None
    counts = Counter(filter(None, reading.subjects))
    return SuspectedSubjects(
        reading.setting,
        counts.most_common(1)[0][0],
        len(counts),
        estimate_rate(~images.is_wrong_n, reading.subject_n, images.confidence),
        evidence,
        _count_shared_images(reading, leaks),
    )


def _count_shared_images(reading: _Reading, leaks: LeakSearch | None) -> int | None:
    """Count the images whose subject is in the training, if the names are IDs and not words."""
    shared = leaks.shared_names.get(reading.setting) if leaks else None
    counts = Counter(reading.subjects)
    if shared is None or 2 * sum(any(map(str.isdigit, name)) for name in counts) < len(counts):
        return None
    return sum(counts[name] for name in shared)


def _iter_readings(images: LabelledImages) -> Iterator[_Reading]:
    """Yield the readings that give nearly all images a subject, and that are no batches."""
    paths = [key for _, key in images.names]
    for setting in list_path_settings(paths):
        subjects = list(map(build_path_reader(setting), paths))
        counts = Counter(filter(None, subjects))
        if len(counts) < MIN_SUBJECTS or counts.total() < MIN_NAMED_SHARE * len(paths):
            continue
        subject_n = number_values(name or index for index, name in enumerate(subjects))
        rate, largest_rate = _measure_collisions(subject_n, images.numbered_classes[1])
        size_s = np.bincount(subject_n)
        oversized_share = size_s[size_s > MAX_SIZE_RATIO * np.median(size_s)].sum() / len(paths)
        if largest_rate <= MAX_COLLISION_RATE and oversized_share <= MAX_OVERSIZED_SHARE:
            yield _Reading(setting, subjects, subject_n, rate)


def _measure_collisions(subject_n: np.ndarray, class_n: np.ndarray) -> tuple[float, float]:
    """Return how often two images of a class share a subject, and the maximum of large classes."""
    size_K = np.bincount(class_n)
    cells, size_c = np.unique(subject_n * len(size_K) + class_n, return_counts=True)
    n_pairs_K = np.bincount(cells % len(size_K), size_c * (size_c - 1))
    rate_K = n_pairs_K / (size_K * (size_K - 1)).clip(1)
    rate = float(np.average(rate_K, weights=size_K))
    return rate, float(rate_K[size_K >= MIN_LARGE_CLASS_SHARE * len(class_n)].max(initial=rate))


def _choose_by_copies(images: LabelledImages, copies: Sequence[Copy]) -> _Reading | None:
    """Return the reading under which most copies have the subject of their training image.

    A copy with the same file name agrees under every reading, so it is no evidence.
    """
    pairs = {
        copy.key: copy.training_key
        for copy in copies
        if copy.key.rpartition("/")[2] != copy.training_key.rpartition("/")[2]
    }
    best, n_required = None, MIN_AGREEING_SHARE * len(pairs)
    for reading in _iter_readings(images) if pairs else ():
        read = build_path_reader(reading.setting)
        agreeing = [name for key in pairs if (name := read(key)) and name == read(pairs[key])]
        counts = Counter(reading.subjects)
        n_relatives = sum(counts[name] for name in set(agreeing))
        chance = max(reading.collision_rate, 1 / len(counts))
        is_significant = binom.sf(len(agreeing) - 1, len(pairs), chance) <= MAX_P_VALUE
        if is_significant and len(agreeing) >= max(n_required, MIN_COPIED_SHARE * n_relatives):
            # The earlier settings are easier to read, so a later one must be clearly better.
            best, n_required = reading, MIN_DESIGN_EFFECT * len(agreeing)
    return best


def _choose_by_mistakes(images: LabelledImages) -> _Reading | None:
    """Return the reading by which the mistakes cluster most, if they clearly do."""
    if not images.is_wrong_n.any():
        return None
    # Copies of a mistake cluster anyway, and the intervals allow for that already.
    distinct = np.unique(images.unit_n, return_index=True)[1]
    class_m, is_wrong_m = (
        number_values(images.label_n[distinct].tolist()),
        images.is_wrong_n[distinct],
    )
    residual_m = is_wrong_m - (np.bincount(class_m, is_wrong_m) / np.bincount(class_m))[class_m]
    best, required = None, MIN_DESIGN_EFFECT * (residual_m**2).sum()
    for reading in _iter_readings(images):
        subject_m = reading.subject_n[distinct]
        spread = _measure_spread(subject_m, residual_m)
        if spread > required and _is_clustered(subject_m, residual_m, class_m):
            best, required = reading, MIN_DESIGN_EFFECT * spread
    return best


def _choose_by_looks(images: LabelledImages, leaks: LeakSearch) -> _Reading | None:
    """Return the first reading that the training shares, and whose subjects' images look alike."""
    sample = images.sampled
    if (embedding_mD := read_matrix(sample.rows, "embedding")) is None:
        return None
    index_m = np.array(images.locate(sample.names))
    distinct = np.unique(sample.unit_n, return_index=True)[1]
    index_m, residual_mD = (
        index_m[distinct],
        np.nan_to_num(embedding_mD[distinct]).astype(np.float32),
    )
    class_m = images.numbered_classes[1][index_m]
    for label in np.unique(class_m):
        residual_mD[class_m == label] -= residual_mD[class_m == label].mean(0)
    direction_mD = np.asarray(normalize(residual_mD))
    for reading in _iter_readings(images):
        if (_count_shared_images(reading, leaks) or 0) < MIN_BLOCKING_SHARE * len(images.names):
            continue
        cell_m = number_values(
            zip(reading.subject_n[index_m].tolist(), class_m.tolist(), strict=True)
        )
        size_c = np.bincount(cell_m)
        sum_cD = csr_array((np.ones(len(cell_m)), (cell_m, np.arange(len(cell_m))))) @ direction_mD
        similarity_s = (((sum_cD**2).sum(1) - size_c) / (size_c * (size_c - 1)).clip(1))[size_c > 1]
        if len(similarity_s) >= MIN_ALIKE_SUBJECTS:
            similarity = estimate_mean(similarity_s, confidence=1 - 2 * MAX_P_VALUE)
            if similarity.mean >= MIN_ALIKE_SIMILARITY and similarity.low > 0:
                return reading
    return None


def _measure_spread(subject_m: np.ndarray, residual_m: np.ndarray) -> float:
    return float((np.bincount(subject_m, residual_m) ** 2).sum())


def _is_clustered(subject_m: np.ndarray, residual_m: np.ndarray, class_m: np.ndarray) -> bool:
    """Test the spread between subjects against shuffles of the mistakes within each class."""
    rng, observed = np.random.default_rng(0), _measure_spread(subject_m, residual_m)
    sorted_subject_m = subject_m[np.argsort(class_m)]
    shuffles = (np.argsort(class_m + rng.random(len(class_m))) for _ in range(N_PERMUTATIONS))
    spreads = np.array([_measure_spread(sorted_subject_m, residual_m[order]) for order in shuffles])
    return bool((1 + (spreads >= observed - 1e-9).sum()) / (1 + N_PERMUTATIONS) <= MAX_P_VALUE)
