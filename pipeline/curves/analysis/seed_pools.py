"""Find methods that differ only in their seed, such as `random_0` and `random_1`.

Such methods are pooled: comparisons and charts treat their mean as one method.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ...analysis.report import GroupName
from ...core.storage.provenance import ComponentSettings
from ...studies.base.titles import GroupKey
from .row_settings import RowSettings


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
        fingerprint = key["fingerprint"]
        method_settings = settings[fingerprint].method_settings
        if "seed" in method_settings:
            identity = _describe_without_seed(key, method_settings, names[fingerprint])
            seeds_by_identity.setdefault(identity, {})[fingerprint] = method_settings["seed"]
    return [
        PooledSeeds(
            fingerprints=tuple(seeds),
            name=_build_pool_name([names[fingerprint] for fingerprint in seeds]),
        )
        for seeds in seeds_by_identity.values()
        if len(set(seeds.values())) > 1
    ]


def _describe_without_seed(
    key: GroupKey, method_settings: ComponentSettings, name: GroupName
) -> str:
    """Return a text that is equal for two groups exactly if they differ only in their seed."""
    other_settings = {field: value for field, value in method_settings.items() if field != "seed"}
    labels = {
        column: value
        for column, value in key.items()
        if column not in ("method", "objective", "fingerprint")
    }
    return json.dumps([other_settings, labels, _get_variant_without_seed(name)], sort_keys=True)


def _get_variant_without_seed(name: GroupName) -> str:
    """Return the part of a title after the method, without any `seed=` entry."""
    entries = name.variant.split(", ")
    return ", ".join(entry for entry in entries if entry and not entry.startswith("seed="))


def _build_pool_name(names: Sequence[GroupName]) -> GroupName:
    """Name a pool after its methods, without the numbers at the ends of their names."""
    stems = dict.fromkeys(re.sub(r"_?\d+$", "", name.method) for name in names)
    return GroupName(
        method=f"{' and '.join(stems)} ({len(names)} seeds)",
        variant=_get_variant_without_seed(names[0]),
        model=names[0].model,
    )
