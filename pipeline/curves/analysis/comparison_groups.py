"""Arrange methods that were evaluated in the same way as a matrix of images and methods.

Only methods that agree in all `GROUP_LABELS` can be compared image by image. A method that ran with
several seeds takes one column, which holds the mean of its seeds.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from ...analysis.report import GroupName
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.methods.base import MethodTraits
from ...attribution.metrics.direction import Directions, get_direction_sign
from ...core.components import build_component
from ...errors import UsageError
from ...studies.base.titles import LABEL_HEADINGS, GroupKey
from .seed_pools import PooledSeeds

GROUP_LABELS = (
    "dataset",
    "model",
    "weights",
    "players",
    "curve_masking",
    "judge",
    "question",
    "objective",
    "measure",
)
"""The labels in which all methods of a comparison group agree."""
GROUP_HEADINGS = {**LABEL_HEADINGS, "question": "with"}
"""The labels that can name a comparison group, with the words that precede their values."""

_KeysByMethod = dict[tuple[str, ...], list[int]]
"""Indices into `ScoredRows.keys`, by the fingerprints of a method. There is one for each seed."""


@dataclass(frozen=True, kw_only=True)
class ScoredRows:
    """The N rows of a run, each with the value by which methods are compared.

    Attributes:
        stored_rows: The index of the rows.
        keys: The labels, objective and fingerprint of each group of rows.
        names: The display name of each fingerprint.
        measures: The measure of each group in `keys`.
        group_N: The index in `keys` of each row.
        value_N: The value of each row, or NaN.
        cluster_N: A code for the cluster of each row. Without clusters, it is the image's number.
        unit_N: The bootstrap unit of each row.
        pools: The methods that ran with several seeds.
        directions: The metric's declaration `more_is_better` for each fingerprint.
        quantity: The name of the column that `value_N` comes from.
        provenance: The metadata of the run's Parquet files.
        plugins: The packages whose classes may be imported.
    """

    stored_rows: StoredRows
    keys: Sequence[GroupKey]
    names: Mapping[str, GroupName]
    measures: Sequence[str]
    group_N: np.ndarray
    value_N: np.ndarray
    cluster_N: np.ndarray
    unit_N: np.ndarray
    pools: Sequence[PooledSeeds]
    directions: Mapping[str, Directions]
    quantity: str
    provenance: Sequence[Mapping[str, Any]]
    plugins: Sequence[str]


@dataclass(frozen=True, kw_only=True)
class ComparedMethod:
    """One method in a comparison group.

    Attributes:
        label: A short name that identifies the same method in other comparison groups.
        fingerprints: The fingerprint of the method's rows, or one for each of its seeds.
        own_masking: Whether the method searched under the masking with which it is scored here,
            which gives it an advantage.
        is_control: Whether the method does not use the model, as a random order does not.
    """

    name: GroupName
    label: str
    fingerprints: tuple[str, ...]
    own_masking: bool
    is_control: bool = False


@dataclass(frozen=True, kw_only=True)
class ComparisonGroup:
    """The values of M comparable methods on n images.

    Attributes:
        labels: The values of `GROUP_LABELS`.
        members: The methods.
        value_nM: The value of each method on each image. It is NaN if the row failed or is missing.
        image_n: The number of each image, in ascending order.
        cluster_n: The cluster code of each image.
        unit_n: The bootstrap unit of each image.
        seeds_sd: For each method, the standard deviation of the means of its seeds. It is NaN for a
            method with one seed.
        sign: +1 if higher values are better, and -1 if lower values are better.
    """

    labels: Mapping[str, Any]
    members: Sequence[ComparedMethod]
    value_nM: np.ndarray
    image_n: np.ndarray
    cluster_n: np.ndarray
    unit_n: np.ndarray
    seeds_sd: Sequence[float]
    sign: int

    @cached_property
    def complete_n(self) -> np.ndarray:
        """Whether every method has a value, for each image."""
        return np.asarray(np.isfinite(self.value_nM).all(1))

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
    pool_by_fingerprint = {
        fingerprint: pool.fingerprints
        for pool in scored_rows.pools
        for fingerprint in pool.fingerprints
    }
    methods_by_labels: dict[tuple[Any, ...], _KeysByMethod] = {}
    for index, key in enumerate(scored_rows.keys):
        all_labels = {**key, "measure": scored_rows.measures[index]}
        labels = tuple(all_labels.get(column) for column in GROUP_LABELS)
        fingerprints = pool_by_fingerprint.get(key["fingerprint"], (key["fingerprint"],))
        methods_by_labels.setdefault(labels, {}).setdefault(fingerprints, []).append(index)
    return [
        _build_group(scored_rows, dict(zip(GROUP_LABELS, labels, strict=True)), keys_by_method)
        for labels, keys_by_method in methods_by_labels.items()
    ]


def _build_group(
    scored_rows: ScoredRows, labels: Mapping[str, Any], keys_by_method: _KeysByMethod
) -> ComparisonGroup:
    """Build the matrix of values for the methods that share these labels."""
    first_fingerprint = next(iter(keys_by_method))[0]
    directions = scored_rows.directions.get(first_fingerprint)
    keys_by_method = _drop_methods_without_values(scored_rows, keys_by_method)
    all_key_indices = [index for indices in keys_by_method.values() for index in indices]
    in_group_N = np.isin(scored_rows.group_N, all_key_indices)
    image_n, first_rows = np.unique(scored_rows.stored_rows.image_N[in_group_N], return_index=True)

    members = []
    value_columns = []
    seeds_sd = []
    for fingerprints, key_indices in keys_by_method.items():
        members.append(_build_member(scored_rows, fingerprints, scored_rows.keys[key_indices[0]]))
        values_by_seed = [_get_image_values(scored_rows, index, image_n) for index in key_indices]
        value_columns.append(np.mean(values_by_seed, axis=0))
        seeds_sd.append(_compute_seed_deviation(values_by_seed))
    return ComparisonGroup(
        labels=labels,
        members=_make_labels_unique(members),
        value_nM=np.stack(value_columns, 1),
        image_n=image_n,
        cluster_n=scored_rows.cluster_N[in_group_N][first_rows],
        unit_n=scored_rows.unit_N[in_group_N][first_rows],
        seeds_sd=seeds_sd,
        sign=get_direction_sign(
            str(labels["measure"]), str(labels["objective"]), directions, scored_rows.quantity
        ),
    )


def _drop_methods_without_values(
    scored_rows: ScoredRows, keys_by_method: _KeysByMethod
) -> _KeysByMethod:
    """Drop the methods that failed on every image, unless all methods did.

    Such a method would leave no image on which all methods can be compared.
    """
    has_value_N = scored_rows.stored_rows.ok_N & np.isfinite(scored_rows.value_N)
    keys_with_values = set(scored_rows.group_N[has_value_N].tolist())
    remaining = {
        fingerprints: key_indices
        for fingerprints, key_indices in keys_by_method.items()
        if not keys_with_values.isdisjoint(key_indices)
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
    searches, is_control = _inspect_method(scored_rows, key["fingerprint"])
    return ComparedMethod(
        name=name,
        label=str(label),
        fingerprints=fingerprints,
        own_masking=searches and key.get("masking") == key.get("curve_masking"),
        is_control=is_control,
    )


def _inspect_method(scored_rows: ScoredRows, fingerprint: str) -> tuple[bool, bool]:
    """Return whether the method behind a fingerprint is a search, and whether it is a control.

    A control is a method that does not use the model, such as a random order. Both results are
    False if the method can no longer be built.
    """
    method = build_stored_method(scored_rows.provenance, fingerprint, scored_rows.plugins)
    is_free = hasattr(method, "most_forwards") and method.most_forwards(2) == 0
    is_control = is_free and not MethodTraits(method).is_stored
    return bool(MethodTraits(method).searches), is_control


def build_stored_method(
    provenance: Sequence[Mapping[str, Any]], fingerprint: str, plugins: Sequence[str]
) -> Any:
    """Build the method of some stored rows, or return None if its class no longer exists."""
    with suppress(UsageError, AttributeError):
        return build_component(_find_method_settings(provenance, fingerprint), allowed=plugins)
    return None


def _find_method_settings(provenance: Sequence[Mapping[str, Any]], fingerprint: str) -> Any:
    """Return the method settings from the last metadata with this fingerprint, or None."""
    for metadata in reversed(provenance):
        for name, method_fingerprint in metadata.get("fingerprints", {}).items():
            if method_fingerprint == fingerprint:
                return metadata.get("config", {}).get("methods", {}).get(name)
    return None


def _get_image_values(scored_rows: ScoredRows, key_index: int, image_n: np.ndarray) -> np.ndarray:
    """Return one group's value on each of these images, or NaN where it has no successful row."""
    stored_rows = scored_rows.stored_rows
    ok_N = (scored_rows.group_N == key_index) & stored_rows.ok_N
    value_n = np.full(len(image_n), np.nan)
    value_n[np.searchsorted(image_n, stored_rows.image_N[ok_N])] = scored_rows.value_N[ok_N]
    return value_n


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
