"""Hold the destination of an export: its lock, its record, and the removal of its files.

    <to>/.export/lock/          the lock, as in a run directory
    <to>/.export/record.json    what was exported, whether that has finished, and what the run lacks
    <to>/.export/journal/       the progress within the current shard

The folder is hidden, so that the readers of Parquet tables pass over it.
"""

import json
import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from ...core.storage import Storage
from ...core.storage.files import TEMPORARY_NAME_PATTERN
from ...runtime.run.reuse.lock import Lock
from .index import INDEX_DIRECTORY
from .write_errors import wrap_write_errors

STATE_FOLDER = ".export"
RECORD_FILE = f"{STATE_FOLDER}/record.json"
JOURNAL_FOLDER = f"{STATE_FOLDER}/journal"
_TOP_FILE = re.compile(r".*\.tar|index\.csv|(steps|pairs)-.*")


@contextmanager
def hold_destination(
    destination: Storage, settings: Mapping[str, str], gaps: Sequence[str], wait_s: float
) -> Iterator[None]:
    """Let one export at a time write to a directory, and record whether it has finished.

    `gaps` holds the sentences on the rows that the run lacks.
    """
    state = Storage(f"{destination.out.rstrip('/')}/{STATE_FOLDER}")
    log = partial(print, flush=True)
    with Lock(state, wait_s=wait_s, log=log, subject=f"to={destination.out}") as lock:
        remove_temporary_files(destination, ["", INDEX_DIRECTORY, STATE_FOLDER, JOURNAL_FOLDER])
        record = {**settings, "gaps": list(gaps)}
        write_state(destination, RECORD_FILE, record | {"is_finished": False})
        yield
        lock.check()
        write_state(destination, RECORD_FILE, record | {"is_finished": True})


def write_state(destination: Storage, name: str, content: Any) -> None:
    """Write a JSON file of the hidden folder."""
    with wrap_write_errors(destination, name):
        destination.overwrite(destination.path(name), json.dumps(content).encode())


def find_existing(destination: Storage, paths: Iterable[str]) -> set[str]:
    """Return those of some relative paths that exist."""
    names_by_folder: dict[str, set[str]] = {}
    for folder, name in map(posixpath.split, paths):
        names_by_folder.setdefault(folder, set()).add(name)
    # The top folder may hold the tars of all shards, so it is not listed for each shard.
    destination.fs.invalidate_cache()
    top_names = names_by_folder.pop("", ())
    existing = {name for name in top_names if destination.fs.exists(destination.path(name))}
    for folder, names in names_by_folder.items():
        listed = destination.list_names(folder, include_temporary=True)
        existing.update(f"{folder}/{name}" for name in names.intersection(listed))
    return existing


def delete_files(destination: Storage, paths: Iterable[str]) -> None:
    """Delete files of the export, and the folders that this leaves empty."""
    for path in paths:
        if path.startswith("/") or ".." in path.split("/"):  # Anyone may have written the index.
            continue
        with wrap_write_errors(destination, path):
            destination.delete(destination.path(path))
        with suppress(OSError):
            while destination.is_local and (path := posixpath.dirname(path)):
                os.rmdir(destination.path(path))


def remove_temporary_files(destination: Storage, folders: Iterable[str]) -> None:
    """Delete the half-written files of a killed export in some folders."""
    for folder in folders if destination.is_local else ():
        for name in destination.list_names(folder, include_temporary=True):
            match = TEMPORARY_NAME_PATTERN.fullmatch(name)
            # Other commands may be writing other files to the top folder.
            if match and (folder or _TOP_FILE.fullmatch(match[1])):
                delete_files(destination, [posixpath.join(folder, name)])
