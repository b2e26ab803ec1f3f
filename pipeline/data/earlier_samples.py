"""Keep the images of the random samples that earlier releases have drawn for a run directory.

`<out>/scope/earlier-samples.json` lists them, and is empty in a directory that never had any. A
directory without that file is searched for them.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import numpy as np

from ..core.storage import Storage, parts
from ..core.storage.outdated import SCOPE_FOLDER
from ..core.storage.requests import SAMPLES_FILE
from ..core.storage.selections import Selection
from ..core.system.command_caches import cache_for_command
from ..errors import UsageError
from ..migrations.samples import (
    EarlierRequest,
    KeptImages,
    find_kept_images,
    iter_last_requests,
)
from .moving import get_command_places

ROW_FOLDERS = ("results", "evidence", "masks")


def find_earlier_images(
    dataset: Mapping[str, Any], names: Iterable[tuple[str, str]], label_n: np.ndarray
) -> KeptImages:
    """Return the candidates that a sample has to keep for the run directories of this command."""
    requests = [x for out in get_command_places().directories for x in _load_for_command(out)]
    return find_kept_images(asdict(Selection.read(dataset)), requests, names, label_n)


def has_earlier_sample(run: Storage, selection: Selection) -> bool:
    """Check whether an earlier release has drawn a selection for a directory."""
    return any(request.selection == asdict(selection) for request in _load_for_command(run.out))


def save_earlier_samples(run: Storage, sources: Sequence[Storage] = ()) -> None:
    """Record the earlier samples of a directory, and add those of some joined directories.

    The caller must hold the lock, and must not have written any row or request yet.
    """
    if sources or not run.fs.exists(run.path(SAMPLES_FILE)):
        requests = {json.dumps(x): x for directory in (run, *sources) for x in _load(directory)}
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
    images_by_request: dict[tuple[Selection, str], set[tuple[str, str]]] = {}
    for folder in ROW_FOLDERS:
        for name in run.list_names(folder):
            if name.endswith(".parquet") and not name.startswith("."):
                rows = parts.read_table(run.fs, run.path(folder, name), ["shard", "key"], {})
                images, _ = parts.find_distinct_rows(rows, ["shard", "key"])
                for stored in parts.parse_settings(rows):
                    images_by_request.setdefault(_identify(stored.dataset), set()).update(images)
    # The files of a command lack the images that were reused, and those that it did not reach.
    for dataset, images in iter_last_requests(
        run.read_optional_json(f"{SCOPE_FOLDER}/last.json", dict)
    ):
        images_by_request[_identify(dataset)] = set(map(tuple, images))
    return [
        EarlierRequest(asdict(selection), part, sorted(images))
        for (selection, part), images in images_by_request.items()
        if selection.seed is not None
    ]


def _identify(dataset: Mapping[str, Any]) -> tuple[Selection, str]:
    return Selection.read(dataset), dataset.get("slice") or "0/1"
