"""Compute the IDs, names and logged settings of tracked runs. Secrets are never included.

Settings keep their names and nesting, so that the runs of a sweep can be compared by them. If a
run directory contains several evaluations, a setting in which they differ lists all its values.
"""

import json
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ...core.components import compute_fingerprint
from ...core.components.run_settings import select_row_settings
from ...core.storage import Storage
from ...core.storage.provenance import StoredSettings
from ...core.system.credentials import redact_secrets
from ...core.system.share_links import hide_links, note_links
from ...studies.base import StudySummary

ALSO_LOGGED = ("out", "plugins", "until", "display_names")
"""These settings affect no row, but are logged. They thus enter the names of runs."""
NAME_RULES = {
    "artifact": (r"[^a-zA-Z0-9_.-]", 128),
    "project": (r"[^ -~]|[/\\#?%:]", 128),
    "label": (r"[^ -~]", 128),
    "tag": (r"[^ -~]", 64),
    "key": (r"[^a-zA-Z0-9_/]", 1000),
}
"""The characters that W&B rejects in each kind of name, and the maximum length. A "label" is the
name of a run or a group, and a "key" is the name of a logged value, which W&B can sort and filter
only without these characters."""
KEY_SEPARATORS = re.compile(r", |[ =.]|(?<=\w)-(?=\w)")
"""In a key, these become "_" without a hash, so that the usual keys stay readable."""
TIME_KEY = "checked_at"
"""The key under which a step of a history has its time, in seconds since 1970."""


def resolve_location(out: str) -> str:
    """Return the absolute path of a local run directory, or its URL without a trailing slash."""
    storage = Storage(out)
    return str(Path(storage.path()).resolve()) if storage.is_local else out.rstrip("/")


def get_directory_name(out: str) -> str:
    """Return the name of a run directory, which is the default name of its tracked runs."""
    return resolve_location(out).rstrip("/").rpartition("/")[2]


def sanitize_name(kind: str, name: str) -> str:
    """Make a name acceptable to W&B without letting two names collide.

    `kind` is a key of `NAME_RULES`. A valid name is unchanged. In any other name, rejected
    characters become "_", the length is limited, and a hash of the original name is appended.
    In a key, the hash follows the affected part, so that a mean and its bounds keep one prefix.
    """
    name = hide_links(name)
    if kind == "key":
        parts = KEY_SEPARATORS.sub("_", name).split("/")
        name = "/".join(_replace_rejected(kind, part) for part in parts)
    return _replace_rejected(kind, name)


def _replace_rejected(kind: str, name: str) -> str:
    rejected_pattern, max_length = NAME_RULES[kind]
    if len(name) <= max_length and not re.search(rejected_pattern, name):
        return name
    separator = "_" if kind == "key" else "-"
    suffix = f"{separator}{compute_fingerprint(name)[:8]}"
    return re.sub(rejected_pattern, "_", name)[: max_length - len(suffix)] + suffix


def compute_evaluation_id(settings: Mapping[str, Any]) -> str:
    """Hash the run directory and the logged settings, by which an evaluation finds its run."""
    location = resolve_location(settings["out"])
    logged_settings = select_logged_settings(settings)
    return compute_fingerprint({"out": location, "settings": logged_settings})


def compute_aggregation_id(settings: Mapping[str, Any], summaries: Sequence[StudySummary]) -> str:
    """Hash the run directory, the settings, the weights and the results into a content ID."""
    names = [name for name in settings if name not in ("out", "join", "lock")]
    other_settings = {name: settings[name] for name in names}
    results = [
        [
            list(map(dict, summary.rows)),
            dict(summary.numbers),
            summary.document.texts,
            sorted({stored.weights_hash for stored in summary.run.read_stored_settings()}),
        ]
        for summary in summaries
    ]
    location = resolve_location(settings["out"])
    return compute_fingerprint(
        {"out": location, "settings": other_settings, "found": json.dumps(results, default=str)}
    )


def select_logged_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the config of a tracked run, with its secrets redacted."""
    return redact_secrets(select_row_settings(settings, keep=ALSO_LOGGED))


def merge_evaluation_settings(summaries: Sequence[StudySummary]) -> dict[str, Any]:
    """Combine the logged settings of all evaluations whose rows were aggregated."""
    settings_by_fingerprints = {
        json.dumps(stored.fingerprints): select_logged_settings(stored.command_settings)
        for summary in summaries
        for stored in summary.run.read_stored_settings()
    }
    return merge_settings(list(settings_by_fingerprints.values()))


def name_checkpoints(results: Iterable[StoredSettings]) -> dict[str, str]:
    """Return the `model`, the hash of the `weights` and the `checkpoint` file of some results."""
    names = [
        {
            "model": stored.model.get("label") or stored.model.get("name") or "",
            "weights": stored.weights_hash[:8],
            "checkpoint": name_weights_file(stored.model),
        }
        for stored in results
    ]
    return redact_secrets(merge_settings(names))


def name_weights_file(model: Mapping[str, Any]) -> str:
    """Return the last part of the setting `weights` of a model, without the query of a URL."""
    location = redact_secrets(str(model.get("weights") or ""))
    note_links(location)
    return posixpath.basename(hide_links(location).partition("?")[0].rstrip("/"))


def merge_settings(configs: Sequence[Any]) -> Any:
    """Merge trees of settings into one tree. Values that differ become a text such as "7, 14"."""
    if all(isinstance(config, Mapping) for config in configs):
        keys = dict.fromkeys(key for config in configs for key in config)
        return {
            key: merge_settings([config[key] for config in configs if key in config])
            for key in keys
        }
    distinct_texts = list(dict.fromkeys(map(format_value, configs)))
    return configs[0] if len(distinct_texts) == 1 else ", ".join(distinct_texts)


def flatten_settings(settings: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield pairs such as ("players.grid", 7), for trackers that do not support nesting.

    Lists are yielded as single values, and empty mappings are left out.
    """
    for key, value in settings.items():
        if isinstance(value, Mapping):
            yield from flatten_settings(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def format_value(value: Any) -> str:
    """Return a string unchanged, and any other value as JSON."""
    return value if isinstance(value, str) else json.dumps(value, default=str)
