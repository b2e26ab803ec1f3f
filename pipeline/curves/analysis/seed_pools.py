"""Find methods that differ only in their seed, such as `random_0` and `random_1`.

Such methods are pooled: comparisons and charts treat their mean as one method.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ...analysis.report import GroupName
from ...core.components import compute_fingerprint
from ...studies.base.differences import INCIDENTAL_FIELDS, compute_identity
from ...studies.base.titles import GroupKey
from .row_settings import RowSettings

FREE_COLUMNS = ("method", "objective", "fingerprint")
FREE_FIELDS = (
    *INCIDENTAL_FIELDS,
    "method.component.seed",
    *("model.loader", "model.name", "method.orders"),  # The columns of the rows name the models.
    "metric.heatmap_rules",
)
"""The fields of a description in which the members of a pool may differ."""


@dataclass(frozen=True, kw_only=True)
class PooledSeeds:
    """One method that ran with several seeds, with a name such as `random (3 seeds)`."""

    fingerprints: tuple[str, ...]
    name: GroupName


def find_seed_pools(
    keys: Sequence[GroupKey], names: Mapping[str, GroupName], settings: Mapping[str, RowSettings]
) -> list[PooledSeeds]:
    """Find the sets of two or more groups whose settings differ only in the method's `seed`."""
    seeds_by_identity: dict[str, dict[str, int]] = {}
    for key in keys:
        own = settings[key["fingerprint"]]
        if "seed" in own.method_settings:
            labels = {column: x for column, x in key.items() if column not in FREE_COLUMNS}
            identity = compute_fingerprint([labels, compute_identity(own.description, FREE_FIELDS)])
            seeds = seeds_by_identity.setdefault(identity, {})
            seeds[key["fingerprint"]] = own.method_settings["seed"]
    members = [
        {fingerprint: names[fingerprint] for fingerprint in seeds}
        for seeds in seeds_by_identity.values()
        # A seed that occurs twice has been computed in two ways, which must not be averaged.
        if len(set(seeds.values())) == len(seeds) > 1
    ]
    short_titles = [_build_pool_name(list(own.values())).title for own in members]
    return [
        PooledSeeds(
            fingerprints=tuple(own),
            name=_build_pool_name(list(own.values()), keeps_numbers=short_titles.count(title) > 1),
        )
        for own, title in zip(members, short_titles, strict=True)
    ]


def _build_pool_name(names: Sequence[GroupName], *, keeps_numbers: bool = False) -> GroupName:
    """Name a pool after its methods, by default without the numbers at the ends of their names."""
    methods = (name.method for name in names)
    stems = dict.fromkeys(x if keeps_numbers else re.sub(r"_?\d+$", "", x) for x in methods)
    entries = (x for x in names[0].variant.split(", ") if x and not x.startswith("seed="))
    return replace(
        names[0], method=f"{' and '.join(stems)} ({len(names)} seeds)", variant=", ".join(entries)
    )
