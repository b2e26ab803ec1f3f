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
from typing import NamedTuple

import numpy as np
from scipy.special import ndtr, ndtri
from scipy.stats import hypergeom

from ...analysis.statistics.paired import apply_holm_correction
from ...analysis.statistics.units import ImageName
from ...core.components import compute_fingerprint
from ..findings.rows import FAMILYWISE_ALPHA, ID_DIGITS
from .accuracy import LabelledImages, RateEstimate
from .split import Split

MAX_CHOICE_P = 0.05
"""A group is chosen if it has this p-value without the images of the groups chosen before it."""

MAX_SHORTLISTED = 300
MAX_CHOSEN = 12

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
        self.labels, self._class_m = np.unique(images.label_n[is_included_n], return_inverse=True)
        self._is_wrong_m = images.is_wrong_n[is_included_n]
        self._unit_m = images.unit_n[is_included_n]
        self._is_independent = len(np.unique(self._unit_m)) == len(self._unit_m)
        self._size_K, self._wrong_K = self._count(np.ones(len(self._class_m), bool))

    def exclude(self, candidate: _Candidate) -> "_StratifiedTest":
        """Return the same test without the images of a candidate."""
        return _StratifiedTest(
            self._images, self._is_included_n & ~_compute_member_mask(self._images, candidate)
        )

    def compute_p_value(self, split: Split, label: int | None) -> float:
        """Return the chance of as many mistakes in the split, if they fall at random in a class."""
        is_member_m = split.is_member_n[self._is_included_n]
        members_K, wrong_members_K = self._count(is_member_m)
        is_informative_K = (members_K > 0) & (self._wrong_K > 0)
        if label is not None:
            is_informative_K &= self.labels == label
        distribution = np.ones(1)
        for k in np.flatnonzero(is_informative_K):
            counts = np.arange(min(members_K[k], self._wrong_K[k]) + 1)
            log_pmf = hypergeom.logpmf(counts, self._size_K[k], self._wrong_K[k], members_K[k])
            distribution = np.convolve(distribution, np.exp(log_pmf))
        p_value = min(1.0, float(distribution[wrong_members_K[is_informative_K].sum() :].sum()))
        if self._is_independent or p_value >= 0.5:
            return p_value
        score_m = (
            (is_member_m - (members_K / self._size_K)[self._class_m])
            * (self._is_wrong_m - (self._wrong_K / self._size_K)[self._class_m])
            * is_informative_K[self._class_m]
        )
        design_effect = (np.bincount(self._unit_m, score_m) ** 2).sum() / (score_m**2).sum()
        z = ndtri(max(p_value, np.finfo(float).tiny))
        return float(ndtr(z / np.sqrt(max(1.0, design_effect))))

    def screen(self, split: Split) -> Iterator[_Candidate]:
        """Yield the parts of a split whose p-value is at most `MAX_CHOICE_P`."""
        members_K, wrong_members_K = self._count(split.is_member_n[self._is_included_n])
        excess_K = wrong_members_K - members_K * self._wrong_K / self._size_K
        labels: list[int | None] = self.labels[(excess_K > 0) & (wrong_members_K > 1)].tolist()
        if excess_K.sum() > 0 and np.count_nonzero(wrong_members_K) > 1:
            labels.append(None)
        for label in labels:
            if (p_value := self.compute_p_value(split, label)) <= MAX_CHOICE_P:
                yield _Candidate(split, label, p_value)

    def _count(self, is_member_m: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Return the number of members in each class, and the number of misclassified members."""
        return (
            np.bincount(self._class_m[is_member_m], minlength=len(self.labels)),
            np.bincount(self._class_m[is_member_m & self._is_wrong_m], minlength=len(self.labels)),
        )


def find_failure_groups(
    images: LabelledImages, splits: Iterable[Split], name_class: Callable[[int], str]
) -> list[FailureGroup]:
    """Return the confirmed groups, the one with the most mistakes first.

    A group that only repeats the mistakes of a more significant group is merged with it.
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
            shortlist[:] = _keep_most_significant([*shortlist, *half.screen(split)])

    confirmed: list[_Candidate] = []
    for choosing, testing, shortlist in zip(halves, halves[::-1], shortlists, strict=True):
        chosen = _drop_redundant(shortlist, choosing)[:MAX_CHOSEN]
        p_values = [testing.compute_p_value(split, label) for split, label, _ in chosen]
        corrected = len(halves) * apply_holm_correction(p_values) if chosen else []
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


def _keep_most_significant(candidates: Sequence[_Candidate]) -> list[_Candidate]:
    """Return the candidates with the lowest p-values. Among equals, the earliest comes first."""
    return heapq.nsmallest(MAX_SHORTLISTED, candidates, key=lambda candidate: candidate.p_value)


def _drop_redundant(candidates: Sequence[_Candidate], test: _StratifiedTest) -> list[_Candidate]:
    """Keep each candidate that still has too many mistakes outside the candidates kept before."""
    kept = []
    for candidate in candidates:
        if test.compute_p_value(candidate.split, candidate.label) <= MAX_CHOICE_P:
            kept.append(candidate)
            test = test.exclude(candidate)
    return kept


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
    is_member_n = _compute_member_mask(images, candidate)
    best, size = candidate, is_member_n.sum()
    is_mistake_n = is_member_n & images.is_wrong_n
    for split in clusters:
        core = candidate._replace(split=split)
        is_core_n = _compute_member_mask(images, core)
        n_core, n_shared = is_core_n.sum(), (is_core_n & is_mistake_n).sum()
        is_inside = (is_core_n & is_member_n).sum() >= MIN_INSIDE_SHARE * n_core
        is_denser = n_shared * is_member_n.sum() > is_mistake_n.sum() * n_core
        has_most = n_shared >= MIN_SHARED_MISTAKES * is_mistake_n.sum()
        if is_inside and is_denser and has_most and n_core < size:
            best, size = core, n_core
    return best


def _compute_member_mask(images: LabelledImages, candidate: _Candidate) -> np.ndarray:
    """Return whether each image belongs to a candidate."""
    is_member_n = candidate.split.is_member_n
    return (
        is_member_n
        if candidate.label is None
        else is_member_n & (images.label_n == candidate.label)
    )


def _build_group(
    images: LabelledImages, candidate: _Candidate, name_class: Callable[[int], str]
) -> FailureGroup | None:
    """Measure a confirmed candidate on all images. Return None unless its rate is clearly high."""
    split, label, p_value = candidate
    is_member_n, is_wrong_n = _compute_member_mask(images, candidate), images.is_wrong_n
    is_rest_n = ~is_member_n & np.isin(images.label_n, images.label_n[is_member_n])
    rate, rest = (images.estimate_rate(is_wrong_n, side_n) for side_n in (is_member_n, is_rest_n))
    if rate.value < max(MIN_RATE_RATIO * rest.value, rest.value + MIN_RATE_DIFFERENCE):
        return None

    members = np.flatnonzero(is_member_n)
    if split.score_n is not None:
        members = members[np.argsort(-split.score_n[members], kind="stable")]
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
