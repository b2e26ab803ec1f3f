"""Record in `config.yaml` and `command.txt` which commands have produced a run directory."""

import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from ...core.system.credentials import redact_secrets
from ...core.system.hidden_settings import remember_given_settings
from ...core.system.share_links import note_links

COMMAND_FILE = "command.txt"
CURRENT_COMMAND: list[str] = []
"""The words of the command that this process is running. `Command` sets them."""


def list_typed_names() -> list[str]:
    """Return the settings that the present command names, even with their default values."""
    return [word.lstrip("+").partition("=")[0] for word in CURRENT_COMMAND if "=" in word]


def list_optional_methods() -> list[str]:
    """Name the default method that does not suit every model, unless the user chooses methods."""
    is_chosen = any(word.lstrip("+").startswith("methods") for word in CURRENT_COMMAND)
    return [] if is_chosen else ["gradcam"]


def record_command(cell_settings: Sequence[Mapping[str, Any]], is_repeat: bool = False) -> None:
    """Write the settings to `<out>/config.yaml`, and append the command to `<out>/command.txt`.

    Credentials are redacted in both files, and the command remembers them for its later steps.

    A cell of a sweep is one combination of the swept values.

    Args:
        cell_settings: The resolved settings of each cell of a sweep, or of the single run. Each
            becomes one YAML document. The first one gives the run directory.
        is_repeat: Whether this command is already in `command.txt`, which then stays as it is.
    """
    # Importing the storage layer takes longer than all of --help.
    from ...core.storage import Storage

    out = cell_settings[0]["out"]
    storage = Storage(out)
    for settings in cell_settings:
        remember_given_settings(settings)
        note_links(repr(settings))
    documents = [redact_secrets(settings) for settings in cell_settings]
    storage.write(
        storage.path("config.yaml"), yaml.safe_dump_all(documents, sort_keys=False).encode()
    )
    if is_repeat:
        return
    timestamp = datetime.now(UTC).isoformat(timespec="seconds")
    line = f"{timestamp} {shlex.join(redact_secrets(CURRENT_COMMAND))}\n"
    history = read_command_history(out) + line
    storage.write(storage.path(COMMAND_FILE), history.encode(errors="surrogateescape"))


def read_command_history(out: str) -> str:
    """Read `command.txt` of a run directory, or return "" if the file does not exist."""
    if "://" not in out:  # A local file is read without the storage layer, which is slow to import.
        try:
            return Path(out, COMMAND_FILE).expanduser().read_text("utf8", "surrogateescape")
        except FileNotFoundError, NotADirectoryError, RuntimeError:
            return ""
    from ...core.storage import Storage

    storage = Storage(out)
    path = storage.path(COMMAND_FILE)
    if not storage.fs.exists(path):
        return ""
    return storage.fs.cat_file(path).decode("utf8", "surrogateescape")  # pyright: ignore[reportAttributeAccessIssue]


def get_single_command(job: str) -> list[str]:
    """Return the present command without secrets, unless it is a sweep or another job."""
    is_own = CURRENT_COMMAND[:2] == ["pixel-quorum", job]
    is_sweep = not {"-m", "--multirun"}.isdisjoint(CURRENT_COMMAND)
    return redact_secrets(CURRENT_COMMAND.copy()) if is_own and not is_sweep else []
