"""Store several provenances in the metadata of one Parquet file.

The rows of all metrics share their files, because Parquet then stores each heatmap only once. The
footer holds the first provenance as it is, and its entry `other_provenances` lists the others. They
only name the entries (`same`) and the settings (`same_config`) that they share with the first.
Otherwise, every staged file would repeat thousands of class names for each metric.
"""

import json
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

OTHERS_KEY = "other_provenances"

Entries = Mapping[str, Any]
"""A provenance, or its settings."""


def build_footer(provenances: Sequence[Entries]) -> dict[str, Any]:
    """Combine provenances, of which no two may list the same fingerprint."""
    first, *others = provenances
    stored = []
    for other in others:
        own, same = _omit_shared(other, first)
        if "config" in own:
            own["config"], own["same_config"] = _omit_shared(own["config"], first.get("config", {}))
        stored.append(own | {"same": same})
    return {**first, OTHERS_KEY: stored} if stored else dict(first)


def split_footer(footer: Entries) -> list[dict[str, Any]]:
    """Return the provenances that `build_footer` has combined."""
    first = {name: value for name, value in footer.items() if name != OTHERS_KEY}
    provenances = [first]
    for own in map(dict, footer.get(OTHERS_KEY, ())):
        if "config" in own:
            same = own.pop("same_config")
            own["config"] = _add_shared(own["config"], same, first.get("config", {}))
        same = own.pop("same")
        provenances.append(_add_shared(own, same, first))
    return provenances


def _omit_shared(entries: Entries, first: Entries) -> tuple[dict[str, Any], list[str]]:
    """Return the entries that differ, and the names of the rest. 1, 1.0 and True all differ."""
    encode = partial(json.dumps, sort_keys=True)
    same = sorted(x for x in entries if x in first and encode(entries[x]) == encode(first[x]))
    return {name: value for name, value in entries.items() if name not in same}, same


def _add_shared(entries: Entries, same: Sequence[str], first: Entries) -> dict[str, Any]:
    """Undo `_omit_shared`."""
    return dict(sorted({**entries, **{name: first[name] for name in same}}.items()))
