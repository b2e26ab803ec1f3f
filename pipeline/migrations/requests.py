"""Guess what a run directory has asked for, if its release has not recorded the requests.

Such a release has recorded only its last command, when that ended, and the gaps of its joins.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

JOIN_FILE = "scope/joined-gaps.json"
DECISION_FILE = "decision.json"
SELECTION_FIELDS = ("limit", "per_class", "seed", "keys", "split", "only_with_boxes")
"""The settings whose values a join has recorded, in this order."""


def upgrade_join_record(record: Mapping[str, Any], study: str) -> dict[str, Any]:
    """Convert the content of `JOIN_FILE` to today's record of requests."""
    if record.get("study") != study:
        return {"requests": [], "images": []}
    images = []
    for triples in record.get("images", ()):
        keys_by_shard = defaultdict(list)
        for _, shard, key in triples or ():
            keys_by_shard[shard].append(key)
        images.append(dict(keys_by_shard) or None)
    requests = [
        {
            "fingerprint": old["fingerprint"],
            "method": old["method"],
            "variants": [old["objective"]],
            "selection": dict(zip(SELECTION_FIELDS, json.loads(old["selection"]), strict=True)),
            "part": old["part"],
            "images": old["images"],
            "state": "open" if old["problem"] else "finished",
            "source": old["location"],
            "mismatch": old.get("mismatch", ""),
        }
        for old in record.get("requests", ())
    ]
    return {"requests": requests, "images": images}


def guess_request_state(untils: Iterable[Mapping[str, Any]], decision: Mapping[str, Any]) -> Any:
    """Return `decided` if early stopping has ended the last run, and otherwise `open`."""
    stops_early = any(until.get("method") for until in untils)
    return "decided" if stops_early and decision.get("verdict") else "open"


def has_killed_run(study: str, scope_files: Collection[str]) -> bool:
    """Check whether a run has begun and never ended, in a directory without `scope/last.json`."""
    return study == "curves" and any(name.endswith("-results.json") for name in scope_files)


def guess_variants(
    fingerprint: str, variants_by_fingerprint: Mapping[str, Collection[Any]]
) -> Sequence[Any]:
    """Return the variants of a result whose metadata does not list them.

    They are those that its rows have, or all variants of the directory if it has no rows.
    """
    all_variants = set().union(*variants_by_fingerprint.values()) or {None}
    return sorted(variants_by_fingerprint.get(fingerprint) or all_variants, key=str)


def guess_fingerprint(
    method: str,
    config: Mapping[str, Any],
    candidates: Iterable[tuple[Mapping[str, Any], Mapping[str, str]]],
    select: Callable[[Mapping[str, Any]], Mapping[str, Any]],
) -> str:
    """Guess the fingerprint of a method of which a killed command has only left `config.yaml`.

    Args:
        method: The method's name.
        config: The settings of the command.
        candidates: The settings and the fingerprints of the stored results, best first.
        select: Keeps the settings that affect rows.
    """

    def reduce(settings: Mapping[str, Any]) -> dict[str, Any]:
        kept = {key: x for key, x in select(settings).items() if key != "findings"}
        kept["methods"] = settings.get("methods", {}).get(method)
        for metric in settings.get("metrics", {}).values():  # Its name does not matter.
            kept["metrics"] = metric
        if model := settings.get("model"):  # Both values of `output` give the same rows.
            kept["model"] = {**model, "output": model.get("output") or "softmax"}
        kept["engine"] = {"precision": settings.get("engine", {}).get("precision")}
        # Orders from another run are identified by their fingerprints, not by that run's location.
        kept["orders"] = (settings.get("orders") or {}).get("fingerprints")
        return kept

    for settings, fingerprints in candidates:
        if method in fingerprints and _are_compatible(reduce(settings), reduce(config)):
            return fingerprints[method]
    return f"{method}, not computed yet"


def _are_compatible(first: Any, second: Any) -> bool:
    """Return whether nested settings agree on the keys that both have. A new key may be absent."""
    if isinstance(first, Mapping) and isinstance(second, Mapping):
        return all(_are_compatible(first[key], second[key]) for key in first.keys() & second.keys())
    return first == second
