"""Arrange methods that were evaluated in the same way as a matrix of images and methods.

Only methods that agree in all `GroupLabels` can be compared image by image. A method that ran with
several seeds takes one column, which holds the mean of its seeds.
"""

import math
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from ...analysis.report import GroupName
from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.intervals import UNBOUNDED, Range
from ...analysis.statistics.stored_rows import StoredRows
from ...analysis.statistics.value_ranges import get_value_range
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.methods.controls import AlmostFlat, PixelNoise
from ...attribution.metrics.direction import get_direction_sign
from ...studies.base.titles import LABEL_HEADINGS, GroupKey
from .row_settings import RowSettings
from .seed_pools import PooledSeeds


class GroupLabels(NamedTuple):
    """The labels in which all methods of a comparison group agree. They identify a table's column.

    Attributes:
        judge: The label of the `StoredMetric`, which stands for all its settings.
        question: The target and the preprocessing, if a model of the run has several.
    """

    dataset: str | None = None
    model: str | None = None
    weights: str | None = None
    players: str | None = None
    curve_masking: str | None = None
    judge: str | None = None
    question: str | None = None
    objective: str = ""
    measure: str = ""

    @classmethod
    def from_row(cls, row: GroupKey) -> GroupLabels:
        """Select the labels of a summary or of a comparison."""
        return cls(**{label: row[label] for label in cls._fields if label in row})


SETUP_LABELS = ("dataset", "model", "weights", "players", "question")
"""The labels in which all columns of a table agree."""
GROUP_HEADINGS = {**LABEL_HEADINGS, "question": "with"}
"""The labels that can name a comparison group, with the words that precede their values."""

ROUNDING_TOLERANCE = 1e-12
"""Means whose relative difference is smaller count as equal."""
RANK_POOLING_TOLERANCE = 1e-6
"""The same for a metric that pools ranks. It gives a method and its copy the same orders, so the
model's rounding in different batches must not make one of them better."""

_KeysByMethod = dict[tuple[str, ...], list[int]]
"""Indices into `ScoredRows.keys`, by the fingerprints of a method. There is one for each seed."""


@dataclass(frozen=True, kw_only=True)
class ScoredRows:
    """The N rows of a run, each with the value by which methods are compared.

    Attributes:
        keys: The labels, objective and fingerprint of each group of rows.
        names: The display name of each fingerprint.
        measures: The measure of each group in `keys`.
        group_N: The index in `keys` of each row.
        counted_N: Whether each row has succeeded on an image that its whole column covers.
        value_N: The value of each row, or NaN.
        cluster_N: A code for the cluster of each row. Without clusters, it is the image's number.
        unit_C: The ID under which the bootstrap knows each cluster code.
        pools: The methods that ran with several seeds.
        quantity: The name of the column that `value_N` comes from.
        settings: What produced the rows of each fingerprint.
        unranked: The fingerprint and objective of the groups whose column has no best method.
        plugins: The packages whose classes may be imported.
    """

    stored_rows: StoredRows
    keys: Sequence[GroupKey]
    names: Mapping[str, GroupName]
    measures: Sequence[str]
    group_N: np.ndarray
    counted_N: np.ndarray
    value_N: np.ndarray
    cluster_N: np.ndarray
    unit_C: np.ndarray
    pools: Sequence[PooledSeeds]
    quantity: str
    settings: Mapping[str, RowSettings]
    unranked: Container[tuple[str, str]]
    plugins: Sequence[str]

    @cached_property
    def counted_rows(self) -> list[np.ndarray]:
        """The ascending indices of the counted rows of each of `keys`."""
        return split_by_group(np.where(self.counted_N, self.group_N, -1), len(self.keys))

    def select_counted_rows(self, groups: Sequence[int]) -> np.ndarray:
        """Return the indices of the counted rows of some groups, group after group."""
        return np.concatenate([np.zeros(0, int), *(self.counted_rows[group] for group in groups)])

    def mark_groups(self, groups: Sequence[int]) -> np.ndarray:
        """Return whether each row belongs to one of some groups."""
        is_marked = np.zeros(len(self.keys) + 1, bool)  # The last entry serves the group -1.
        is_marked[list(groups)] = True
        return is_marked[self.group_N]

    def find_groups(self, fingerprints: Container[str], objective: str | None = None) -> list[int]:
        """Return the indices of the `keys` that have one of some fingerprints, and an objective."""
        return [
            index
            for index, key in enumerate(self.keys)
            if key["fingerprint"] in fingerprints and objective in (None, key["objective"])
        ]

    def get_value_range(self, group: int, quantity: str = "value") -> Range:
        """Return the bounds of a column of one group of rows."""
        metric = self.settings[self.keys[group]["fingerprint"]].metric
        return get_value_range(self.measures[group], quantity, metric.own_measures)

    def list_seeds(self, fingerprint: str) -> tuple[str, ...]:
        """Return the fingerprints of all seeds that are pooled with a fingerprint, including it."""
        pools = (pool.fingerprints for pool in self.pools)
        return next((seeds for seeds in pools if fingerprint in seeds), (fingerprint,))


@dataclass(frozen=True, kw_only=True)
class ComparedMethod:
    """One method in a comparison group.

    Attributes:
        label: A short name that identifies the same method in other comparison groups.
        fingerprints: The fingerprint of the method's rows, or one for each of its seeds.
        own_masking: Whether the method searched under the masking with which it is scored here,
            which gives it an advantage.
        component: The method, if it can be built from the stored settings.
    """

    name: GroupName
    label: str
    fingerprints: tuple[str, ...]
    own_masking: bool
    component: Method | None = None

    @property
    def is_control(self) -> bool:
        """Whether the method declares that it ignores the model."""
        return MethodTraits(self.component).is_control


@dataclass(frozen=True, kw_only=True)
class ComparisonGroup:
    """The values of M comparable methods on n images.

    Attributes:
        value_nM: The value of each method on each image. It is NaN if the row is not counted.
        mean_M: The mean that tables display for each method.
        image_n: The number of each image, in ascending order.
        cluster_n: The cluster code of each image.
        unit_n: The bootstrap unit of each image.
        seeds_sd: For each method, the standard deviation of the means of its seeds. It is NaN for a
            method with one seed.
        sign: +1 if higher values are better, and -1 if lower values are better.
        value_range: The lowest and the highest possible value.
        rounding_tolerance: The relative difference below which two means are equal.
        is_ranked: Whether a method may be called the best.
    """

    labels: GroupLabels
    members: Sequence[ComparedMethod]
    value_nM: np.ndarray
    mean_M: np.ndarray
    image_n: np.ndarray
    cluster_n: np.ndarray
    unit_n: np.ndarray
    seeds_sd: Sequence[float]
    sign: int
    value_range: Range = UNBOUNDED
    rounding_tolerance: float = ROUNDING_TOLERANCE
    is_ranked: bool = True

    @cached_property
    def complete_n(self) -> np.ndarray:
        """Whether every method has a value, for each image."""
        return np.asarray(np.isfinite(self.value_nM).all(1))

    @cached_property
    def scored(self) -> list[int]:
        """The indices of the methods that have a finite mean, and can therefore be ranked."""
        return np.flatnonzero(np.isfinite(self.mean_M)).tolist()

    @cached_property
    def leaders(self) -> list[int]:
        """The indices of the methods with the best mean."""
        best = self.sign * max(self.sign * self.mean_M[self.scored], default=math.nan)
        return [index for index in self.scored if not self.compare_means(self.mean_M[index], best)]

    @property
    def best(self) -> int | None:
        """The index of the method with which all others are compared, if there is one."""
        return next(iter(self.leaders), None) if self.is_ranked else None

    @property
    def has_controls(self) -> bool:
        """Whether the members include the preset `controls`. A random order alone is too weak."""
        return any(isinstance(member.component, AlmostFlat | PixelNoise) for member in self.members)

    def compare_means(self, first: float, second: float) -> int:
        """Return +1 if the first mean is better, 0 if they are equal, and otherwise -1."""
        if math.isclose(first, second, rel_tol=self.rounding_tolerance):
            return 0
        return 1 if self.sign * (first - second) > 0 else -1

    def subtract(self, first: int, second: int) -> tuple[np.ndarray, np.ndarray]:
        """Return `first` minus `second` on the images that both have, and their clusters."""
        difference_n = self.value_nM[:, first] - self.value_nM[:, second]
        is_common_n = np.isfinite(difference_n)
        return difference_n[is_common_n], self.cluster_n[is_common_n]

    def find_method(self, method: str | None) -> int | None:
        """Return the index of the first member with this title, method name or label, if any."""
        for index, member in enumerate(self.members):
            if method in (member.name.title, member.name.method, member.label):
                return index
        return None


def build_comparison_groups(scored_rows: ScoredRows) -> list[ComparisonGroup]:
    """Divide the methods of a run into groups that can be compared image by image.

    The groups are in the order in which their first methods occur in the keys.
    """
    methods_by_labels: dict[GroupLabels, _KeysByMethod] = {}
    for index, key in enumerate(scored_rows.keys):
        labels = GroupLabels.from_row({**key, "measure": scored_rows.measures[index]})
        fingerprints = scored_rows.list_seeds(key["fingerprint"])
        methods_by_labels.setdefault(labels, {}).setdefault(fingerprints, []).append(index)
    return [
        _build_group(scored_rows, labels, keys_by_method)
        for labels, keys_by_method in methods_by_labels.items()
    ]


def find_differing_labels(groups: Sequence[ComparisonGroup]) -> list[dict[str, str]]:
    """Return each group's values in those labels of `GROUP_HEADINGS` that vary between groups.

    A metric has its name, and the masking is left out if each metric has only one.
    """
    all_labels = [x.labels._replace(judge=x.members[0].name.metric) for x in groups]
    if len({(x.model, x.weights) for x in all_labels}) > len({x.model for x in all_labels}):
        models = (x.members[0].name.model for x in groups)
        all_labels = [x._replace(model=y) for x, y in zip(all_labels, models, strict=True)]
    if len({(x.judge, x.curve_masking) for x in all_labels}) == len({x.judge for x in all_labels}):
        all_labels = [x._replace(curve_masking=None) for x in all_labels]
    varying = [
        name
        for name in GroupLabels._fields
        if name in GROUP_HEADINGS and len({getattr(labels, name) for labels in all_labels}) > 1
    ]
    return [{name: str(getattr(labels, name)) for name in varying} for labels in all_labels]


def format_labels(labels: Mapping[str, str]) -> str:
    """Name a group by some of its labels, as in `model resnet18, judged under blur`."""
    return ", ".join(f"{GROUP_HEADINGS[name]} {value}" for name, value in labels.items())


def _build_group(
    scored_rows: ScoredRows, labels: GroupLabels, keys_by_method: _KeysByMethod
) -> ComparisonGroup:
    """Build the matrix of values for the methods that share these labels."""
    first_fingerprint = next(iter(keys_by_method))[0]
    directions = scored_rows.settings[first_fingerprint].metric.directions
    keys_by_method = _drop_methods_without_values(scored_rows, keys_by_method)
    all_key_indices = [index for indices in keys_by_method.values() for index in indices]
    rows = np.flatnonzero(scored_rows.mark_groups(all_key_indices))
    image_N = scored_rows.stored_rows.image_N
    first_rows = rows[np.diff(image_N[rows], prepend=-1) != 0]
    image_n, cluster_n = image_N[first_rows], scored_rows.cluster_N[first_rows]

    members = []
    value_columns = []
    means = []
    seeds_sd = []
    for fingerprints, key_indices in keys_by_method.items():
        members.append(_build_member(scored_rows, fingerprints, scored_rows.keys[key_indices[0]]))
        values_by_seed = [_get_image_values(scored_rows, index, image_n) for index in key_indices]
        value_columns.append(np.ma.masked_invalid(values_by_seed).mean(0).filled(np.nan))
        own_rows = scored_rows.select_counted_rows(key_indices)
        means.append(scored_rows.value_N[own_rows].mean() if len(own_rows) else math.nan)
        seeds_sd.append(_compute_seed_deviation(values_by_seed))
    metric = scored_rows.settings[scored_rows.keys[all_key_indices[0]]["fingerprint"]].metric
    pools_ranks = metric.settings.get("pooling") == "rank"
    return ComparisonGroup(
        labels=labels,
        members=_make_labels_unique(members),
        value_nM=np.stack(value_columns).T,
        mean_M=np.array(means),
        image_n=image_n,
        cluster_n=cluster_n,
        unit_n=scored_rows.unit_C[cluster_n],
        seeds_sd=seeds_sd,
        sign=get_direction_sign(labels.measure, labels.objective, directions, scored_rows.quantity),
        value_range=scored_rows.get_value_range(all_key_indices[0], scored_rows.quantity),
        rounding_tolerance=RANK_POOLING_TOLERANCE if pools_ranks else ROUNDING_TOLERANCE,
        is_ranked=(first_fingerprint, labels.objective) not in scored_rows.unranked,
    )


def _drop_methods_without_values(
    scored_rows: ScoredRows, keys_by_method: _KeysByMethod
) -> _KeysByMethod:
    """Drop the methods without a counted row, unless no method has one."""
    remaining = {
        fingerprints: key_indices
        for fingerprints, key_indices in keys_by_method.items()
        if np.isfinite(scored_rows.value_N[scored_rows.select_counted_rows(key_indices)]).any()
    }
    return remaining or keys_by_method


def _build_member(
    scored_rows: ScoredRows, fingerprints: tuple[str, ...], key: GroupKey
) -> ComparedMethod:
    """Describe a method or a pool of seeds. `key` belongs to its first seed."""
    name = scored_rows.names[key["fingerprint"]]
    label = key["method"]
    for pool in scored_rows.pools:
        if pool.fingerprints == fingerprints:
            name = pool.name
            label = pool.name.method
    method = scored_rows.settings[key["fingerprint"]].method
    traits = MethodTraits(method)
    return ComparedMethod(
        name=name,
        label=str(label),
        fingerprints=fingerprints,
        own_masking=bool(traits.searches) and key.get("masking") == key.get("curve_masking"),
        component=method,
    )


def _get_image_values(scored_rows: ScoredRows, key_index: int, image_n: np.ndarray) -> np.ndarray:
    """Return one group's value on each of these images, or NaN where it has no counted row."""
    rows = scored_rows.counted_rows[key_index]
    value_I = np.full(image_n[-1] + 1, np.nan)
    value_I[scored_rows.stored_rows.image_N[rows]] = scored_rows.value_N[rows]
    return value_I[image_n]


def _compute_seed_deviation(values_by_seed: Sequence[np.ndarray]) -> float:
    """Return the standard deviation of the seeds' means over images, or NaN for a single seed."""
    if len(values_by_seed) < 2:
        return math.nan
    means = [
        float(np.nanmean(value_n)) if np.isfinite(value_n).any() else math.nan
        for value_n in values_by_seed
    ]
    return float(np.std(means, ddof=1))


def _make_labels_unique(members: Sequence[ComparedMethod]) -> list[ComparedMethod]:
    """Use the full title as the label of members whose short labels are equal."""
    labels = [member.label for member in members]
    return [
        member if labels.count(member.label) == 1 else replace(member, label=member.name.title)
        for member in members
    ]
