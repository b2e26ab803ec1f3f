"""Store several provenances in the metadata of one Parquet file.

The rows of all metrics share their files, because Parquet then stores each heatmap only once. The
footer holds the first provenance as it is. Its entry `other_provenances` lists the others, each
without the entries and settings that it shares with the first. It names those under `same` and
`same_config`.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any

from ..components.user_code.versions import names_user_code

OTHERS_KEY = "other_provenances"


def build_footer(provenances: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Combine provenances, of which no two may list the same fingerprint."""
    first, *others = provenances
    if not others:
        return dict(first)
    return {**first, OTHERS_KEY: [_omit_shared_entries(other, first) for other in others]}


def split_footer(footer: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the provenances that `build_footer` has combined."""
    first = {name: value for name, value in footer.items() if name != OTHERS_KEY}
    return [first, *(_add_shared_entries(other, first) for other in footer.get(OTHERS_KEY, ()))]


def list_fingerprints(provenance: Mapping[str, Any]) -> set[str]:
    """Return the fingerprints of the rows that a provenance describes."""
    return set(_get_fingerprints(provenance).values())


def find_owners(provenances: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Map each fingerprint to the name of its method if that is the user's code, or else to ""."""
    owners = {}
    for provenance in provenances:
        config = provenance.get("config")
        methods = (isinstance(config, Mapping) and config.get("methods")) or {}
        for name, fingerprint in _get_fingerprints(provenance).items():
            owners[fingerprint] = name if names_user_code(methods.get(name)) else ""
    return owners


def select_provenances(
    provenances: Sequence[Mapping[str, Any]], fingerprints: Collection[str]
) -> Sequence[Mapping[str, Any]]:
    """Keep the provenances that list any of the fingerprints, or all if none of them does."""
    listing = [x for x in provenances if not list_fingerprints(x).isdisjoint(fingerprints)]
    return listing or provenances


def _get_fingerprints(provenance: Mapping[str, Any]) -> dict[str, str]:
    """Return the fingerprint of each method. A damaged entry lists none."""
    listed = provenance.get("fingerprints")
    entries = listed.items() if isinstance(listed, Mapping) else ()
    return {name: fingerprint for name, fingerprint in entries if isinstance(fingerprint, str)}


def _omit_shared_entries(provenance: Mapping[str, Any], first: Mapping[str, Any]) -> dict[str, Any]:
    own, same = _separate_equal_values(provenance, first)
    if "config" in own:
        own["config"], own["same_config"] = _separate_equal_values(
            own["config"], first.get("config", {})
        )
    return own | {"same": same}


def _separate_equal_values(
    values: Mapping[str, Any], others: Mapping[str, Any]
) -> tuple[dict[str, Any], list[str]]:
    """Return the values that differ, and the names of the rest. 1, 1.0 and True all differ."""
    encode = partial(json.dumps, sort_keys=True)
    same = [
        x for x in sorted(values.keys() & others.keys()) if encode(values[x]) == encode(others[x])
    ]
    return {name: value for name, value in values.items() if name not in same}, same


def _add_shared_entries(stored: Mapping[str, Any], first: Mapping[str, Any]) -> dict[str, Any]:
    def add(own: Mapping[str, Any], others: Mapping[str, Any], same: list[str]) -> dict[str, Any]:
        return dict(sorted({**own, **{name: others[name] for name in same}}.items()))

    own = dict(stored)
    if "config" in own:
        own["config"] = add(own["config"], first.get("config", {}), own.pop("same_config"))
    same = own.pop("same")
    return add(own, first, same)
