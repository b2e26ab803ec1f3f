"""Read and write the record of the random samples that a run directory has to keep.

`<out>/scope/earlier-samples.json` is empty in a directory that never had any. For a directory
without that file, `migrations.samples` recovers them from the stored rows.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import numpy as np

from ...errors import UsageError
from ...migrations.samples import (
    ROW_FOLDERS,
    EarlierRequest,
    KeptImages,
    StoredImages,
    find_kept_images,
    recover_requests,
)
from ..system.command_caches import cache_for_command
from . import parts
from .files import Storage
from .outdated import SCOPE_FOLDER
from .requests import SAMPLES_FILE
from .selections import Selection


def find_earlier_images(
    directories: Iterable[str],
    dataset: Mapping[str, Any],
    names: Iterable[tuple[str, str]],
    label_n: np.ndarray,
) -> KeptImages:
    """Return the candidates that a sample has to keep for some run directories."""
    requests = [request for out in directories for request in _load_for_command(out)]
    return find_kept_images(_read_selection(dataset), requests, names, label_n)


def has_earlier_sample(run: Storage, selection: Selection) -> bool:
    """Check whether a selection is among the recorded samples of a directory."""
    return any(request.selection == asdict(selection) for request in _load_for_command(run.out))


def save_earlier_samples(run: Storage, sources: Sequence[Storage] = ()) -> None:
    """Record the earlier samples of a directory, and add those of some joined directories.

    The caller must hold the lock, and must not have written any row or request yet.
    """
    if sources or not run.fs.exists(run.path(SAMPLES_FILE)):
        requests = {
            json.dumps(request): request
            for directory in (run, *sources)
            for request in _load(directory)
        }
        content = json.dumps({"requests": list(requests.values())}).encode()
        run.write_with_retries(run.path(SAMPLES_FILE), content)


@cache_for_command
def _load_for_command(out: str) -> list[EarlierRequest]:
    with suppress(UsageError, OSError):  # The command explains an unusable directory itself.
        return _load(Storage(out))
    return []


def _load(run: Storage) -> list[EarlierRequest]:
    if record := run.read_optional_json(SAMPLES_FILE, dict):
        return list(map(EarlierRequest._make, record["requests"]))
    last_scope = run.read_optional_json(f"{SCOPE_FOLDER}/last.json", dict)
    return recover_requests(_iter_stored_images(run), last_scope, _read_selection)


def _iter_stored_images(run: Storage) -> Iterator[StoredImages]:
    """Yield the images of each Parquet file, once for each data set that its metadata names."""
    for folder in ROW_FOLDERS:
        for name in run.list_names(folder):
            if name.endswith(".parquet") and not name.startswith("."):
                rows = parts.read_table(run.fs, run.path(folder, name), ["shard", "key"], {})
                images, _ = parts.find_distinct_rows(rows, ["shard", "key"])
                for stored in parts.parse_settings(rows):
                    yield stored.dataset, images


def _read_selection(dataset: Mapping[str, Any]) -> dict[str, Any]:
    return asdict(Selection.read(dataset))
