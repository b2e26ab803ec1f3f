"""Copy a checkpoint from an object store into the cache of each machine that loads it."""

import hashlib
import json
import posixpath
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from ...core.storage import Storage
from ...core.system.cache_directory import get_cache_directory
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.file_stamps import get_file_stamp, is_lasting
from ...core.system.hidden_settings import restore_settings
from ...core.system.retry import call_with_retries
from ...errors import UsageError
from .checkpoint_files import INDEX_SUFFIX

COMPANION_SUFFIXES = (".json", ".yaml", ".txt")
"""Small files of these types beside a checkpoint may record its classes and its preprocessing."""
MAX_COMPANION_BYTES = 1 << 22
MAX_CACHED_CHECKPOINTS = 8

_Files = Mapping[str, Mapping[str, Any]]


def localise_model_files(model: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings below `model`, with a local copy for each URL in `weights` or `name`."""
    local = dict(model)
    for setting in ("weights", "name"):
        if "://" in (value := str(model.get(setting))):
            prefix = "local-dir:" if value.startswith("local-dir:") else ""
            local[setting] = prefix + fetch_checkpoint(value.removeprefix(prefix), setting)
    return local


def fetch_checkpoint(source: str, setting: str = "weights") -> str:
    """Download the checkpoint at a URL into the cache unless it is there, and return its path.

    The checkpoint is a file or a folder. A suffix such as `:ema`, which selects one state dict in
    the file, is appended to the path.
    """
    source = restore_settings(source, f"model.{setting}")
    folder, _, last = source.rstrip("/").rpartition("/")
    try:
        storage = Storage(folder)
        entries = call_with_retries(lambda: _list_entries(storage))
        name = last if last in entries else last.rpartition(":")[0]
        if name not in entries:
            raise FileNotFoundError(source)
        if entries[name]["type"] == "directory":
            storage = Storage(f"{folder}/{name}")
            files = _list_entries(storage)
            return str(_download(storage, [n for n in files if files[n]["type"] == "file"], files))
        copy = _download(storage, [name, *_list_companions(storage, name, entries)], entries)
        return str(copy / last)
    except (FileNotFoundError, PermissionError, ValueError, ImportError) as error:
        is_missing = isinstance(error, FileNotFoundError)
        cause = "There is no such file." if is_missing else end_sentence(format_one_line(error))
        raise UsageError(
            f"model.{setting}={redact_secrets(source)} cannot be read. {cause} Check the URL and "
            "the store's credentials, and that the cache (PIXEL_QUORUM_CACHE) is writable."
        ) from error


def _list_entries(storage: Storage) -> _Files:
    storage.fs.invalidate_cache()
    entries = storage.fs.ls(storage.path(), detail=True)
    return {posixpath.basename(entry["name"].rstrip("/")): entry for entry in entries}


def _list_companions(storage: Storage, name: str, entries: _Files) -> list[str]:
    """Return the other files of a folder that loading one of its files may read."""
    parts: set[str] = {f"{name}.data", f"{name}_data"}  # ONNX keeps large weights there.
    if name.endswith(INDEX_SUFFIX):
        parts.update(json.loads(storage.fs.cat_file(storage.path(name)))["weight_map"].values())
    return [
        other
        for other, entry in entries.items()
        if other != name and entry["type"] == "file"
        if other in parts
        or (other.endswith(COMPANION_SUFFIXES) and (entry.get("size") or 0) <= MAX_COMPANION_BYTES)
    ]


def _read_version(storage: Storage, name: str, entry: Mapping[str, Any]) -> str:
    """Return what changes with a file. If its listing tells nothing, the file is hashed."""
    if is_lasting(stamp := get_file_stamp(entry)):
        return stamp

    def hash_file() -> str:
        file: Any = storage.fs.open(storage.path(name), "rb")
        with file:
            return hashlib.file_digest(file, "sha256").hexdigest()

    return call_with_retries(hash_file)


def _download(storage: Storage, names: Sequence[str], entries: _Files) -> Path:
    """Return a folder with the files. It is named by their versions, and is never half written."""
    versions = [[name, _read_version(storage, name, entries[name])] for name in sorted(names)]
    digest = hashlib.sha256(repr([storage.out, versions]).encode()).hexdigest()[:24]
    cache = get_cache_directory("checkpoints")
    if not (copy := cache / digest).is_dir():
        cache.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache, prefix=".") as temporary:
            unfinished = Path(temporary, "files")
            unfinished.mkdir()
            for name in names:
                paths = (storage.path(name), str(unfinished / name))
                call_with_retries(lambda paths=paths: storage.fs.get_file(*paths))
            try:
                unfinished.rename(copy)
            except OSError:
                if not copy.is_dir():  # Otherwise another worker has finished first.
                    raise
    copy.touch()
    with suppress(FileNotFoundError):  # Another worker may be trimming the cache too.
        used = sorted(cache.glob("[!.]*"), key=lambda folder: folder.stat().st_mtime)
        for folder in used[:-MAX_CACHED_CHECKPOINTS]:
            shutil.rmtree(folder)
    return copy
