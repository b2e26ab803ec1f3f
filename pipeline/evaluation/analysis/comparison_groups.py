"""Methods that were judged alike, as a matrix of images and methods, those that differ only in a
seed as one.
"""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from pipeline.components import build_component
from pipeline.errors import UsageError
from pipeline.metrics.direction import Directions, get_direction_sign
from pipeline.report import GroupName
from pipeline.statistics.attributes import read_metric_directions
from pipeline.statistics.stored_rows import StoredRows
from pipeline.studies.titles import GroupKey

GROUP_LABELS = (
    "dataset",
    "model",
    "weights",
    "players",
    "curve_masking",
    "judge",
    "objective",
    "measure",
)
"""Labels in which methods of a group agree."""


@dataclass(frozen=True, kw_only=True)
class PooledSeeds:
    """Fingerprints of the seeds, in the order of groups, and the name of them together."""

    fingerprints: tuple[str, ...]
    name: GroupName


def find_seed_pools(
    keys: Sequence[GroupKey],
    named: Mapping[str, GroupName],
    provenance: Sequence[Mapping[str, Any]],
) -> list[PooledSeeds]:
    """Of all groups; `named` and `provenance` as of `studies.names`."""
    made = {
        f: entry["config"]["methods"][method]
        for entry in provenance
        for method, f in entry.get("fingerprints", {}).items()
        if method in entry.get("config", {}).get("methods", {})
    }
    alike: dict[str, dict[str, Any]] = {}
    for key in keys:
        fingerprint = key["fingerprint"]
        node = made.get(fingerprint)
        if not isinstance(node, Mapping) or "seed" not in node:
            continue
        others = {name: value for name, value in node.items() if name != "seed"}
        labels = {c: key.get(c) for c in key if c not in ("method", "objective", "fingerprint")}
        without_seed = json.dumps([others, labels, _variant(named[fingerprint])], sort_keys=True)
        alike.setdefault(without_seed, {})[fingerprint] = node["seed"]
    return [
        PooledSeeds(fingerprints=tuple(seeds), name=_name([named[f] for f in seeds]))
        for seeds in alike.values()
        if len(set(seeds.values())) > 1
    ]


def _variant(name: GroupName) -> str:
    return ", ".join(p for p in name.variant.split(", ") if p and not p.startswith("seed="))


def _name(names: Sequence[GroupName]) -> GroupName:
    stems = dict.fromkeys(re.sub(r"_?\d+$", "", name.method) for name in names)
    return GroupName(
        method=f"{' and '.join(stems)} ({len(names)} seeds)",
        variant=_variant(names[0]),
        model=names[0].model,
    )


@dataclass(frozen=True, kw_only=True)
class ComparedMethod:
    """A method of a group, or the seeds of one: `label` is alike wherever the method is judged;
    `own`: it searched under the masking that judges it now; a `control` asks the model nothing."""

    name: GroupName
    label: str
    fingerprints: tuple[str, ...]
    own_masking: bool
    is_control: bool = False


@dataclass(frozen=True, kw_only=True)
class ComparisonGroup:
    """M methods judged alike on n images: the quantity of each (NaN where there is none), where
    `sign` +1 says that more is better, -1 that less is; `seeds_sd`: the standard deviation of the
    means of a method's seeds, NaN of one alone."""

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
        """Images of which every method has a value."""
        return np.asarray(np.isfinite(self.value_nM).all(1))

    def find_method(self, method: str) -> int | None:
        """Of a method by its title or label."""
        names = [(m.name.title, m.name.method, m.label) for m in self.members]
        return next((i for i, name in enumerate(names) if method in name), None)


@dataclass(frozen=True, kw_only=True)
class ScoredRows:
    """What these are made of: groups' keys, names by fingerprint, measures; of each of N rows its
    group, quantity, cluster (its image, unless images are clustered) and unit (see `bootstrap`);
    `provenance`: how the run's parts say that they were made, by classes of ours or `plugins`."""

    scan: StoredRows
    keys: Sequence[GroupKey]
    names: Mapping[str, GroupName]
    measures: Sequence[str]
    group_N: np.ndarray
    value_N: np.ndarray
    cluster_N: np.ndarray
    unit_N: np.ndarray
    pools: Sequence[PooledSeeds]
    quantity: str
    provenance: Sequence[Mapping[str, Any]]
    plugins: Sequence[str]


def build_comparison_groups(judged: ScoredRows) -> list[ComparisonGroup]:
    """All of them, in the order in which methods come."""
    seeds_of = {f: pool.fingerprints for pool in judged.pools for f in pool.fingerprints}
    declared = read_metric_directions(judged.provenance, judged.plugins)
    groups: dict[tuple[Any, ...], dict[tuple[str, ...], list[int]]] = {}
    for i, key in enumerate(judged.keys):
        labels = dict(key) | {"measure": judged.measures[i]}
        prints = seeds_of.get(key["fingerprint"], (key["fingerprint"],))
        members = groups.setdefault(tuple(labels.get(c) for c in GROUP_LABELS), {})
        members.setdefault(prints, []).append(i)
    return [
        _group(dict(zip(GROUP_LABELS, labels, strict=True)), members, judged, declared)
        for labels, members in groups.items()
    ]


def _group(
    labels: Mapping[str, Any],
    groups: Mapping[tuple[str, ...], list[int]],
    judged: ScoredRows,
    declared: Mapping[str, Directions],
) -> ComparisonGroup:
    scan, pools = judged.scan, {pool.fingerprints: pool.name for pool in judged.pools}
    said = declared.get(next(iter(groups))[0])
    valued = set(judged.group_N[scan.ok_N & np.isfinite(judged.value_N)].tolist())
    # one that failed on every image would leave no image on which all can be compared
    groups = {prints: mine for prints, mine in groups.items() if valued & {*mine}} or groups
    mine_N = np.isin(judged.group_N, [i for every in groups.values() for i in every])
    image_n, first = np.unique(scan.image_N[mine_N], return_index=True)
    members, columns, spreads = [], [], []
    for prints, every in groups.items():
        key = judged.keys[every[0]]
        searches, control = _kind(key["fingerprint"], judged)
        members.append(
            ComparedMethod(
                name=pools.get(prints, judged.names[key["fingerprint"]]),
                label=str(pools[prints].method if prints in pools else key["method"]),
                fingerprints=prints,
                own_masking=searches and key.get("masking") == labels["curve_masking"],
                is_control=control,
            )
        )
        seeds = []
        for i in every:  # the quantity by image, NaN where it failed
            good_N, value_n = (judged.group_N == i) & scan.ok_N, np.full(len(image_n), np.nan)
            value_n[np.searchsorted(image_n, scan.image_N[good_N])] = judged.value_N[good_N]
            seeds.append(value_n)
        columns.append(np.mean(seeds, axis=0))
        means = [float(np.nanmean(seed)) if np.isfinite(seed).any() else np.nan for seed in seeds]
        spreads.append(float(np.std(means, ddof=1)) if len(means) > 1 else float("nan"))
    known = [m.label for m in members]
    members = [m if known.count(m.label) == 1 else replace(m, label=m.name.title) for m in members]
    return ComparisonGroup(
        labels=labels,
        members=members,
        value_nM=np.stack(columns, 1),
        image_n=image_n,
        cluster_n=judged.cluster_N[mine_N][first],
        unit_n=judged.unit_N[mine_N][first],
        seeds_sd=spreads,
        sign=get_direction_sign(
            str(labels["measure"]), str(labels["objective"]), said, judged.quantity
        ),
    )


def _kind(fingerprint: str, judged: ScoredRows) -> tuple[bool, bool]:
    """Whether the method that made rows searches, and whether it asks the model nothing, whatever
    the players."""
    entry: Mapping[str, Any] = {}
    for made in judged.provenance:
        entry = made if fingerprint in made.get("fingerprints", {}).values() else entry
    prints, searches, nothing = entry.get("fingerprints", {}), False, False
    name = next((method for method, print_ in prints.items() if print_ == fingerprint), None)
    with suppress(UsageError, AttributeError):  # of a class that is there no more
        method = build_component(
            entry.get("config", {}).get("methods", {}).get(name), allowed=judged.plugins
        )
        searches = bool(getattr(method, "searches", False))
        nothing = method.most_forwards(2) == 0
    return searches, nothing
