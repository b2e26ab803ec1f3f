"""Keep snapshots in the user's private folder, because no pattern can recognise every secret.

    <private folder>/<digest>-<owner>.zip   a snapshot, for the run directory that `owner` hashes
    <out>/code/<digest>.json                that owner, and the defaults that reports show
    <out>/code/<digest>.zip                 a copy, in a baseline or where the user has asked for it

A digest covers only the code that a function uses. The owner keeps the other code of one project
from reaching the copies of another project.
"""

import json
import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from ....errors import UsageError
from ...system.cache_directory import open_private_directory
from ...system.error_messages import translate_errors
from ...system.files import write_atomically
from ..fingerprints import compute_fingerprint
from .snapshot import Snapshot

CODE_FOLDER = "code"
DIGEST_PATTERN = "[0-9a-f]{16}"
SNAPSHOT_FILE = re.compile(rf"{DIGEST_PATTERN}\.(json|zip)")
"""Matches the names of the files in `CODE_FOLDER` that belong to a snapshot."""
SUBMITTED_OWNER = "submitted"
"""The owner of the snapshots that this machine has sent to a job."""
Directory = Any
"""A `Storage`, which belongs to a higher layer."""


def keep_snapshot(snapshot: Snapshot, directory: Directory) -> None:
    """Write a snapshot to the private folder, and let a run directory refer to it."""
    owner = compute_fingerprint(directory.location())
    write_private_snapshot(snapshot, owner)
    record = json.dumps({"owner": owner, "defaults": snapshot.defaults}).encode()
    directory.write_with_retries(directory.path(CODE_FOLDER, f"{snapshot.digest}.json"), record)


def write_private_snapshot(snapshot: Snapshot, owner: str) -> None:
    """Write a snapshot to the private folder."""
    path = open_private_directory() / f"{snapshot.digest}-{owner}.zip"
    write_atomically(str(path), snapshot.encode())


def read_snapshot(digest: str, directories: Sequence[Directory]) -> Snapshot:
    """Load a user's stored function from the private cache or `<out>/code`, without running it."""
    with translate_errors(
        f"The stored function {digest} of {directories[0].out} cannot be read",
        "Repeat the command or the call that names the function, which keeps the finished rows. "
        "On the machine of the run, `pixel-quorum export what=code` copies it into the directory.",
    ):
        return Snapshot.decode(_read_archive(digest, directories))


def read_defaults(digest: str, directory: Directory) -> Mapping[str, Any]:
    """Return the defaults of a function's parameters, or none if they are not stored."""
    if record := _read_record(digest, directory):
        return record.get("defaults", {})
    with suppress(UsageError):
        return read_snapshot(digest, [directory]).defaults
    return {}


def list_private_networks(settings: Sequence[Mapping[str, Any]]) -> list[Path]:
    """List the private files of the modules that Python has passed with the user's own code.

    The run of a regression check may name its baseline's copy instead.
    """
    files = {Path(str(own.get("model", {}).get("name"))) for own in settings}
    saved = [file for file in sorted(files) if file.suffix == ".pickle"]
    return [
        own
        for file in saved
        if file.exists()
        and (file.parent.name == CODE_FOLDER or file.parent == open_private_directory())
        for own in sorted(file.parent.iterdir())
        if own.name.startswith(file.name)
    ]


def find_copied_network(settings: Mapping[str, Any], directory: Directory) -> Mapping[str, Any]:
    """Point settings at a directory's copy of a private module, if this machine lacks the file."""
    name = str(settings.get("model", {}).get("name"))
    if not name.endswith(".pickle") or os.path.exists(name):
        return settings
    copy = directory.location(CODE_FOLDER, os.path.basename(name))
    if not os.path.exists(copy):
        return settings
    return {**settings, "model": {**settings["model"], "name": copy}}


def _read_record(digest: str, directory: Directory) -> Mapping[str, Any]:
    return directory.read_optional_json(f"{CODE_FOLDER}/{digest}.json", dict)


def _read_archive(digest: str, directories: Sequence[Directory]) -> bytes:
    owner = _read_record(digest, directories[0]).get("owner")
    with suppress(FileNotFoundError):
        return _read_private_archive(f"{digest}-{owner}.zip")
    for directory in directories:
        with suppress(FileNotFoundError):
            return directory.read_with_retries(directory.path(CODE_FOLDER, f"{digest}.zip"))
    with suppress(FileNotFoundError):
        return _read_private_archive(f"{digest}-{SUBMITTED_OWNER}.zip")
    raise FileNotFoundError("A run directory holds no code, and this machine has no copy of it")


def _read_private_archive(name: str) -> bytes:
    # Anyone may have written the run directory from which the name comes.
    return (open_private_directory() / os.path.basename(name)).read_bytes()
