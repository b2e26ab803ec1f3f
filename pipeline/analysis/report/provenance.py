"""Collect how a run's rows were produced: commands, settings, versions, weights and shards."""

import json
from collections.abc import Sequence
from typing import Any

from ...core.components.run_settings import select_row_settings
from ...core.storage import RunDir, RunView, Storage
from ...core.storage.provenance import StoredSettings, keep_distinct_settings
from ...core.system.credentials import redact_secrets
from ...core.system.share_links import note_links
from .commands import list_commands, list_stored_inputs

FILE_TITLES = {
    "dataset.txt": "How the data was read",
    "shards.json": "Shards",
    "shards-audit.json": "Shards of the audit",
    "shards-masks.json": "Shards of the masks",
}
"""The only files of a run directory that the report may show, and their titles.

`config.yaml` is not among them, because it also names the user's cluster and accounts.
"""
COMMAND_LOG = "command.txt"
MAX_FILE_CHARACTERS = 20_000


def collect_provenance(
    directory: Storage, runs: Sequence[RunDir], arguments: Sequence[str] = ()
) -> dict[str, Any]:
    """Collect the content of the report's provenance view. `arguments` are those of `aggregate`.

    Returns:
        A dictionary with the "commands" that reproduce the report, the "stored_inputs" that they
        read, the "files" to show as (name, title, text), and the distinct "configurations" of the
        result files. A configuration has "facts" as (name, value) pairs, and its "config" as JSON.
    """
    stored_settings = keep_distinct_settings(
        stored for run in runs for stored in run.read_stored_settings()
    )
    files = [(name, title, _read_text(directory, name)) for name, title in FILE_TITLES.items()]
    commands = list_commands(
        _read_text(directory, COMMAND_LOG, limit=None),
        directory.out,
        arguments,
        is_last_only=any(isinstance(run, RunView) and run.is_restricted for run in runs),
    )
    note_links("\n".join([*commands, *(text for _, _, text in files)]))
    return {
        "commands": commands,
        "stored_inputs": list_stored_inputs(commands, directory.out),
        "files": [
            (name, title, "\n".join(redact_secrets(text.splitlines())))
            for name, title, text in files
            if text
        ],
        "configurations": list(map(_describe_configuration, stored_settings)),
    }


def _describe_configuration(stored: StoredSettings) -> dict[str, Any]:
    """Return the main facts of a result file, and the settings on which its rows depend."""
    versions, fingerprints = stored.versions, stored.fingerprints
    facts = {
        "model": stored.model.get("name"),
        "weights": stored.weights_hash,
        "dataset": stored.dataset.get("name"),
        "schema version": stored.schema_version,
        "versions": ", ".join(f"{package} {version}" for package, version in versions.items()),
        "fingerprints": ", ".join(f"{method} {value}" for method, value in fingerprints.items()),
    }
    return {
        "facts": [(name, str(value)) for name, value in facts.items() if value],
        "config": json.dumps(
            redact_secrets(select_row_settings(stored.command_settings)), indent=2
        ),
    }


def _read_text(directory: Storage, name: str, limit: int | None = MAX_FILE_CHARACTERS) -> str:
    """Return the text of a file, truncated after `limit`, or "" if the file does not exist."""
    try:
        text = directory.fs.cat_file(directory.path(name)).decode(errors="replace")  # pyright: ignore[reportAttributeAccessIssue]
    except FileNotFoundError, NotADirectoryError:
        return ""
    return text if limit is None or len(text) <= limit else f"{text[:limit]}\n..."
