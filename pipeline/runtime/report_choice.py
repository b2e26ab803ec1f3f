"""Remember which rows and statistics a report shows, so that renaming a method changes no number.

The record is `<out>/scope/report.json`. It holds until another command computes or joins rows.
"""

import hashlib
import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from ..core.storage import RowKind, RunView, Storage, open_rows
from ..core.storage.outdated import SCOPE_FOLDER
from ..core.storage.scope import LAST_SCOPE_FILE
from .config.composition import quote_text
from .config.job_schemas import AggregateConfig

CHOICE_FILE = f"{SCOPE_FOLDER}/report.json"
PRESENTATION_SETTINGS = (
    "out",
    "display_names",
    "gallery",
    "tracking",
    "plugins",
    "lock",
    "shards",
    "table",
)
"""The settings of `aggregate` that change no number of the report."""
PLAIN_TEXT = re.compile(r"(?!(null|true|false|inf|nan)$)[a-z][\w.:/-]*", re.ASCII | re.IGNORECASE)
"""A value that Hydra's grammar reads as text without quotes."""


def record_choice(run: Storage, config: AggregateConfig) -> None:
    """Store the settings of a report that differ from their defaults and can change a number."""
    changed = _select_changed_settings(config)
    changed.pop("join", None)  # The rows have been copied.
    record = {"settings": changed, "last_command": _hash_last_scope(run)}
    run.write(run.path(CHOICE_FILE), json.dumps(record).encode())


def recall_choice(config: AggregateConfig, typed_names: Collection[str]) -> dict[str, Any]:
    """Return the settings of the present report, if a command only gives methods other names.

    `typed_names` are the settings on the command line, which count even with their default values.
    """
    chooses = _select_changed_settings(config) or set(typed_names) & set(_get_defaults())
    if chooses or not config.display_names:
        return {}
    return load_choice(Storage(config.out))


def format_arguments(config: AggregateConfig, display_names: Mapping[str, str]) -> list[str]:
    """Return the arguments with which `aggregate` writes the same report again, except `out`."""
    changed = _select_changed_settings(config)
    changed.pop("join", None)  # The command log has the join.
    for name in ("gallery", "plugins"):
        if (value := getattr(config, name)) != getattr(AggregateConfig(), name):
            changed[name] = value
    changed |= {f"display_names.{method}": name for method, name in display_names.items()}
    return [f"{name}={_format_value(value)}" for name, value in changed.items()]


def open_reported_rows(out: str, kind: RowKind) -> RunView:
    """Open the rows that the present report shows, or else the current ones."""
    return open_rows(out, kind, load_choice(Storage(out)).get("rows", "current"))


def load_choice(run: Storage) -> dict[str, Any]:
    """Return the settings of the present report that differ from their defaults."""
    record = run.read_optional_json(CHOICE_FILE, dict)
    if record.get("last_command") != _hash_last_scope(run):
        return {}
    return {name: value for name, value in record["settings"].items() if name in _get_defaults()}


def _format_value(value: object) -> str:
    """Write a value in Hydra's grammar."""
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_format_value, value))}]"
    if not isinstance(value, str) or PLAIN_TEXT.fullmatch(value):
        return str(value)
    return quote_text(value.replace("${", "\\${"))


def _get_defaults() -> dict[str, Any]:
    defaults = asdict(AggregateConfig())
    return {name: value for name, value in defaults.items() if name not in PRESENTATION_SETTINGS}


def _select_changed_settings(config: AggregateConfig) -> dict[str, Any]:
    values = asdict(config)
    return {
        name: values[name] for name, default in _get_defaults().items() if values[name] != default
    }


def _hash_last_scope(run: Storage) -> str:
    with suppress(FileNotFoundError):
        content: Any = run.fs.cat_file(run.path(LAST_SCOPE_FILE))
        return hashlib.sha256(content).hexdigest()
    return ""
