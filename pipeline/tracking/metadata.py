"""Names, ids and settings of a tracked run, without secrets.

Settings keep their names and nesting, so that runs of one sweep compare by them. Where a run
directory holds several evaluations, a setting in which they differ lists its values.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from pipeline.components import compute_fingerprint
from pipeline.storage import Storage
from pipeline.studies import StudySummary
from pipeline.system.credentials import redact_secrets

ELSEWHERE = ("cluster", "lock", "tracking", "retry", "max_failed", "published", "table")
"""Settings that do not say what is computed, or that are no settings to compare runs by."""
REFUSED = {
    "artifact": (r"[^a-zA-Z0-9_.-]", 128),
    "project": (r"[^ -~]|[/\\#?%:]", 128),
    "label": (r"[^ -~]", 128),
    "tag": (r"[^ -~]", 64),
    "key": (r"\*", 1000),
}
"""What W&B does not take in names, and how long they may be; a label is that of a run or group, a
key that of a number."""


def resolve_location(out: str) -> str:
    """Where a run directory is, for people and stores elsewhere: an absolute path, or its URL."""
    place = Storage(out)
    return str(Path(place.path()).resolve()) if place.is_local else out.rstrip("/")


def get_directory_name(out: str) -> str:
    """The last part of its place."""
    return resolve_location(out).rstrip("/").rpartition("/")[2]


def sanitize_name(kind: str, name: str) -> str:
    """A name as W&B takes it: as it is, or without what is refused and with a hash of what it was,
    so that no two become one."""
    refused, most = REFUSED[kind]
    if len(name) <= most and not re.search(refused, name):
        return name
    return f"{re.sub(refused, '_', name)[: most - 9]}-{compute_fingerprint(name)[:8]}"


def compute_evaluation_id(settings: Mapping[str, Any]) -> str:
    """Id of an evaluation: the same settings in the same place are the same run."""
    return compute_fingerprint(
        {"out": resolve_location(settings["out"]), "settings": select_logged_settings(settings)}
    )


def compute_aggregation_id(settings: Mapping[str, Any], found: Sequence[StudySummary]) -> str:
    """Id of an aggregation by what it found: the same rows, seen alike, are the same run."""
    told = {key: value for key, value in settings.items() if key != "out"}
    rows = json.loads(json.dumps([list(map(dict, one.rows)) for one in found], default=str))
    return compute_fingerprint(
        {"out": resolve_location(settings["out"]), "settings": told, "found": repr(rows)}
    )


def select_logged_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Settings that say what is computed, without secrets."""
    return redact_secrets({key: value for key, value in settings.items() if key not in ELSEWHERE})


def merge_evaluation_settings(found: Sequence[StudySummary]) -> dict[str, Any]:
    """The settings of all evaluations whose rows were found, as those of one."""
    made = {
        json.dumps(entry["fingerprints"]): select_logged_settings(entry["config"])
        for one in found
        for entry in one.run.read_all_metadata()
    }
    return merge_settings(list(made.values()))


def merge_settings(configs: Sequence[Any]) -> Any:
    """One tree of several; a leaf in which they differ lists its values as text."""
    if all(isinstance(config, Mapping) for config in configs):
        keys = dict.fromkeys(key for config in configs for key in config)
        return {key: merge_settings([one[key] for one in configs if key in one]) for key in keys}
    texts = list(dict.fromkeys(map(_text, configs)))
    return configs[0] if len(texts) == 1 else ", ".join(texts)


def flatten_settings(node: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Leaves by dotted name, for trackers that do not nest."""
    for key, value in node.items():
        if isinstance(value, Mapping):
            yield from flatten_settings(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def _text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, default=str)
