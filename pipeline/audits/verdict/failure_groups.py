"""Find the groups of images on which a model fails clearly more often than on the rest of a class.

The units are divided into two halves. A few groups are chosen on one half and tested on the other,
and then the halves swap their roles (cross-screening: Zhao, Small and Rosenbaum, JASA 2018). Each
direction gets half of `FAMILYWISE_ALPHA`, and Holm's correction covers the groups that it tests.

The test is Fisher's exact test, stratified by class, so a split is never confirmed merely because
it holds many images of a difficult class. Where images share units, its normal score is divided by
the root of the design effect, so a few difficult patients do not make their scanner a group.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import NamedTuple

import numpy as np
from scipy.special import ndtr, ndtri
from scipy.stats import binom, hypergeom

from ...analysis.statistics.paired import apply_holm_correction
from ...analysis.statistics.units import ImageName
from ...core.components import compute_fingerprint
from ..findings.rows import FAMILYWISE_ALPHA, ID_DIGITS
from .accuracy import LabelledImages, RateEstimate
from .group_kinds import Split

MAX_CHOICE_P = 0.05
"""A group is chosen if it has this p-value without the images of the groups chosen before it."""

MAX_EXACT_VARIANCE = 400
"""If the number of a split's mistakes varies more, the normal approximation is used."""

MAX_SHORTLISTED = 300
MAX_CHOSEN = 12
MAX_PLANNED_SIZE = 1000
MIN_GROUP_MISTAKES = 6
"""A group with fewer mistakes can hardly be confirmed."""

MIN_SHARED_MISTAKES = 2 / 3
"""Two groups are merged if each has this share of its mistakes in the other."""

MIN_INSIDE_SHARE = 0.8
"""A cluster lies in another if this share of its images does."""

MIN_RATE_RATIO = 1.5
MIN_RATE_DIFFERENCE = 0.05
"""The error rate of a group must exceed that of the rest by this factor, and by this difference."""


@dataclass(frozen=True, kw_only=True)
class FailureGroup:
    """A data slice with a significantly higher error rate than other images of the same classes.

    Attributes:
        id: A name such as `group-3fa2`.
        kind: What the images share: `column`, `look`, `brightness`, `sharpness`, `size`, or the
            kind of a shortcut.
        attribute: The name of the column or of the quality, or the ID of the context or concept.
        label: The class of the images, or None if the group spans all classes.
        description: The group in words.
        error_rate: The fraction of its images that are misclassified.
        rest_error_rate: The same fraction for the other images of its classes.
        p_value: The corrected p-value of the test on images that did not choose the group.
        images: The shard and key of each image, the most typical first.
        mistakes: Those of `images` that are misclassified.
        merged: The descriptions of groups by other attributes with mostly the same mistakes.
    """

    id: str
    kind: str
    attribute: str
    label: int | None
    description: str
    error_rate: RateEstimate
    rest_error_rate: RateEstimate
    p_value: float
    images: Sequence[ImageName] = field(repr=False)
    mistakes: Sequence[ImageName] = field(repr=False)
    merged: Sequence[str] = ()


class _Candidate(NamedTuple):
    """The images of a split in one class, or in all classes if `label` is None."""

    split: Split
    label: int | None
    p_value: float


class _StratifiedTest:
    """Fisher's exact test of a split's error rate, stratified by class, on a subset of images."""

    def __init__(self, images: LabelledImages, is_included_n: np.ndarray):
        self._images = images
        self._is_included_n = is_included_n
        self.labels, self._class_n = images.numbered_classes
        self._is_independent = np.bincount(images.unit_n[is_included_n]).max(initial=0) <= 1
        self._size_K, self._wrong_K = self._count(np.flatnonzero(is_included_n))
        self._error_rate_K = self._wrong_K / self._size_K.clip(1)

    def exclude(self, candidate: _Candidate) -> _StratifiedTest:
        """Return the same test without the images of a candidate."""
        is_included_n = self._is_included_n.copy()
        is_included_n[_list_members(self._images, candidate)] = False
        return _StratifiedTest(self._images, is_included_n)

    def compute_p_value(self, split: Split, label: int | None) -> float:
        """Return the chance of as many mistakes in the split, if they fall at random in a class."""
        members = _list_members(self._images, _Candidate(split, label, 1.0))
        members_K, wrong_members_K = self._count(members)
        is_informative_K = (members_K > 0) & (self._wrong_K > 0)
        counts = (self._size_K, self._wrong_K, members_K, wrong_members_K)
        p_value = _compute_tail(*(count_K[is_informative_K] for count_K in counts))
        if self._is_independent or p_value >= 0.5:
            return p_value
        index_m = np.flatnonzero(self._is_included_n & is_informative_K[self._class_n])
        class_m = self._class_n[index_m]
        score_m = (np.isin(index_m, members) - (members_K / self._size_K.clip(1))[class_m]) * (
            self._images.is_wrong_n[index_m] - self._error_rate_K[class_m]
        )
        unit_m = np.unique(self._images.unit_n[index_m], return_inverse=True)[1]
        design_effect = (np.bincount(unit_m, score_m) ** 2).sum() / (score_m**2).sum()
        z = ndtri(max(p_value, np.finfo(float).tiny))
        return float(ndtr(z / np.sqrt(max(1.0, design_effect))))

    def screen(self, split: Split) -> Iterator[_Candidate]:
        """Yield the parts of a split whose p-value is at most `MAX_CHOICE_P`."""
        members_K, wrong_members_K = self._count(split.members)
        excess_K = wrong_members_K - members_K * self._error_rate_K
        classes = np.flatnonzero((excess_K > 0) & (wrong_members_K > 1))
        labels: list[int | None] = []
        if len(classes):  # The design effect can only raise these p values.
            counts = (wrong_members_K - 1, self._size_K, self._wrong_K, members_K)
            tail_c = hypergeom.sf(*(count_K[classes] for count_K in counts))
            labels += self.labels[classes[tail_c <= 1.001 * MAX_CHOICE_P]].tolist()
        if excess_K.sum() > 0 and np.count_nonzero(wrong_members_K) > 1:
            labels.append(None)
        for label in labels:
            if (p_value := self.compute_p_value(split, label)) <= MAX_CHOICE_P:
                yield _Candidate(split, label, p_value)

    def _count(self, members: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Count the included members in each class, and the misclassified ones among them."""
        members = members[self._is_included_n[members]]
        class_m, is_wrong_m = self._class_n[members], self._images.is_wrong_n[members]
        return (
            np.bincount(class_m, minlength=len(self.labels)),
            np.bincount(class_m[is_wrong_m], minlength=len(self.labels)),
        )


def _compute_tail(
    size_K: np.ndarray, wrong_K: np.ndarray, members_K: np.ndarray, wrong_members_K: np.ndarray
) -> float:
    """Return the chance that a sum of hypergeometric counts reaches that of `wrong_members_K`."""
    mean_K = members_K * wrong_K / size_K
    variance = (mean_K * (1 - wrong_K / size_K) * (size_K - members_K) / (size_K - 1).clip(1)).sum()
    if variance > MAX_EXACT_VARIANCE:
        return float(ndtr((mean_K.sum() + 0.5 - wrong_members_K.sum()) / np.sqrt(variance)))
    distribution = np.ones(1)
    for size, n_wrong, n_members in zip(size_K, wrong_K, members_K, strict=True):
        log_pmf = hypergeom.logpmf(np.arange(min(n_members, n_wrong) + 1), size, n_wrong, n_members)
        distribution = np.trim_zeros(np.convolve(distribution, np.exp(log_pmf)), "b")
    return min(1.0, float(distribution[wrong_members_K.sum() :].sum()))


def find_failure_groups(
    images: LabelledImages,
    splits: Iterable[Split],
    name_class: Callable[[int], str],
    n_searches: int = 1,
) -> list[FailureGroup]:
    """Return the confirmed groups, the one with the most mistakes first.

    A group that only repeats the mistakes of a more significant group is merged with it.
    `n_searches` counts the calls that share `FAMILYWISE_ALPHA`.
    """
    if not images.is_wrong_n.any():
        return []
    is_first_half_n = _draw_stratified_half(images)
    whole_test = _StratifiedTest(images, np.ones(len(images.names), bool))
    halves = [_StratifiedTest(images, side) for side in (is_first_half_n, ~is_first_half_n)]
    shortlists: list[list[_Candidate]] = [[], []]
    clusters: list[Split] = []
    for split in splits:
        if split.needs_example:
            clusters.append(split)
        for half, shortlist in zip(halves, shortlists, strict=True):
            if screened := list(half.screen(split)):
                entries = [*shortlist, *screened]  # Among equal p-values, the earliest stays first.
                shortlist[:] = heapq.nsmallest(MAX_SHORTLISTED, entries, key=lambda x: x.p_value)

    confirmed: list[_Candidate] = []
    for choosing, testing, shortlist in zip(halves, halves[::-1], shortlists, strict=True):
        chosen = list(islice(_drop_redundant(shortlist, choosing), MAX_CHOSEN))
        p_values = [testing.compute_p_value(split, label) for split, label, _ in chosen]
        corrected = n_searches * len(halves) * apply_holm_correction(p_values) if chosen else []
        for candidate, p_value in zip(chosen, corrected, strict=True):
            if p_value <= FAMILYWISE_ALPHA:
                confirmed += _narrow_to_affected_classes(
                    candidate._replace(p_value=float(p_value)), whole_test
                )

    confirmed.sort(key=lambda entry: whole_test.compute_p_value(entry.split, entry.label))
    cores = (_narrow_to_core(images, candidate, clusters) for candidate in confirmed)
    groups = (_build_group(images, core, name_class) for core in cores)
    clear = {id(entry): group for entry, group in zip(confirmed, groups, strict=True) if group}
    kept = _drop_redundant([entry for entry in confirmed if id(entry) in clear], whole_test)
    merged = _merge_groups([clear[id(entry)] for entry in kept], list(clear.values()))
    return sorted(merged, key=lambda group: -len(group.mistakes))


def count_detectable_mistakes(error_rate: float) -> float:
    """Estimate the mistakes that it takes to confirm a group with half of the usual accuracy.

    Half of the group must pass the corrected test. The result is infinite for a model that is
    hardly ever right.
    """
    size_S = np.arange(1, MAX_PLANNED_SIZE)
    n_wrong_S = np.floor(size_S * (1 + error_rate) / 2)
    p_value_S = 2 * MAX_CHOSEN * binom.sf(n_wrong_S - 1, size_S, error_rate)
    n_wrong = n_wrong_S[p_value_S <= FAMILYWISE_ALPHA].min(initial=np.inf)
    return max(MIN_GROUP_MISTAKES, 2 * float(n_wrong))


def _merge_groups(
    kept: Sequence[FailureGroup], confirmed: Sequence[FailureGroup]
) -> list[FailureGroup]:
    """Keep the first of the groups with mostly the same mistakes, and let it name the others."""

    def overlap(first: FailureGroup, second: FailureGroup) -> bool:
        n_shared = len(set(first.mistakes) & set(second.mistakes))
        return n_shared >= MIN_SHARED_MISTAKES * max(len(first.mistakes), len(second.mistakes))

    groups: list[FailureGroup] = []
    for group in kept:
        if not any(overlap(group, earlier) for earlier in groups):
            others = {
                other.attribute: other.description
                for other in reversed(confirmed)
                if other.attribute != group.attribute and overlap(group, other)
            }
            groups.append(replace(group, merged=list(others.values())))
    return groups


def _draw_stratified_half(images: LabelledImages) -> np.ndarray:
    """Select a random half of the units, stratified by their error rate and their class."""
    unit_n = images.unit_n
    error_rate_n = np.bincount(unit_n, images.is_wrong_n)[unit_n] / np.bincount(unit_n)[unit_n]
    return images.draw_folds(2, error_rate_n) == 0


def _drop_redundant(
    candidates: Sequence[_Candidate], test: _StratifiedTest
) -> Iterator[_Candidate]:
    """Keep each candidate that still has too many mistakes outside the candidates kept before."""
    for candidate in candidates:
        if test.compute_p_value(candidate.split, candidate.label) <= MAX_CHOICE_P:
            yield candidate
            test = test.exclude(candidate)


def _narrow_to_affected_classes(
    candidate: _Candidate, whole_test: _StratifiedTest
) -> list[_Candidate]:
    """Divide a confirmed context or concept into the classes that it affects, if any stand out.

    It means something else in each class. The confirmation shows that it affects at least one
    class, so the correction counts one class less (Shaffer, JASA 1986). Its members were fixed
    without a look at the mistakes, so these tests may use all images.
    """
    if candidate.label is not None or candidate.split.own_class is None:
        return [candidate]
    n_tests = max(1, len(whole_test.labels) - 1)
    parts = [
        part._replace(p_value=max(candidate.p_value, n_tests * part.p_value))
        for part in whole_test.screen(candidate.split)
        if part.label is not None and n_tests * part.p_value <= FAMILYWISE_ALPHA
    ]
    return parts or [candidate]


def _narrow_to_core(
    images: LabelledImages, candidate: _Candidate, clusters: Sequence[Split]
) -> _Candidate:
    """Replace a confirmed cluster by the smallest cluster in it that has mostly its mistakes.

    The test favours large clusters, which mix the look that fails with its harmless neighbours.
    """
    if not candidate.split.needs_example:
        return candidate
    members = _list_members(images, candidate)
    is_member_n = np.isin(np.arange(len(images.names)), members)
    best, size, n_mistakes = candidate, len(members), images.is_wrong_n[members].sum()
    for split in clusters:
        core = candidate._replace(split=split)
        core_members = _list_members(images, core)
        inside = core_members[is_member_n[core_members]]
        n_core, n_shared = len(core_members), images.is_wrong_n[inside].sum()
        is_inside = len(inside) >= MIN_INSIDE_SHARE * n_core
        is_denser = n_shared * len(members) > n_mistakes * n_core
        has_most = n_shared >= MIN_SHARED_MISTAKES * n_mistakes
        if is_inside and is_denser and has_most and n_core < size:
            best, size = core, n_core
    return best


def _list_members(images: LabelledImages, candidate: _Candidate) -> np.ndarray:
    """Return the indices of a candidate's images, the most typical first."""
    members, label = candidate.split.members, candidate.label
    return members if label is None else members[images.label_n[members] == label]


def _build_group(
    images: LabelledImages, candidate: _Candidate, name_class: Callable[[int], str]
) -> FailureGroup | None:
    """Measure a confirmed candidate on all images. Return None unless its rate is clearly high."""
    split, label, p_value = candidate
    members, is_wrong_n = _list_members(images, candidate), images.is_wrong_n
    is_member_n = np.isin(np.arange(len(is_wrong_n)), members)
    is_rest_n = ~is_member_n & np.isin(images.label_n, images.label_n[is_member_n])
    rate, rest = (images.estimate_rate(is_wrong_n, side_n) for side_n in (is_member_n, is_rest_n))
    if rate.value < max(MIN_RATE_RATIO * rest.value, rest.value + MIN_RATE_DIFFERENCE):
        return None

    if label is not None:
        condition = split.own_condition if label == split.own_class else split.condition
        description = f"Images of {name_class(label)} {condition}"
    elif split.own_class is None:
        description = f"Images {split.condition}"
    else:
        description = (
            f"Images of {name_class(split.own_class)} {split.own_condition}, and other images "
            f"{split.condition}"
        )
    if split.needs_example:
        description += f" {images.names[members[0]][1]}"
    return FailureGroup(
        id=f"group-{compute_fingerprint([split.attribute, members.tolist()])[:ID_DIGITS]}",
        kind=split.kind,
        attribute=split.attribute,
        label=label,
        description=description,
        error_rate=rate,
        rest_error_rate=rest,
        p_value=p_value,
        images=[images.names[index] for index in members.tolist()],
        mistakes=[images.names[index] for index in members[is_wrong_n[members]].tolist()],
    )
