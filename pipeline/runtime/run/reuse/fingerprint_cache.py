"""Cache the request of a finished run, so that repeating the command need not load the model.

A row's fingerprint depends on the model's weights, and loading the model takes longer than all the
rest of a run that has nothing to compute. A successful run therefore stores its request in
`<out>/finished.json`. The key is a hash of everything that it depends on: the settings, the files
that the settings name, our source code and the installed packages. A run whose inputs can change
unnoticed, such as weights in a hub repository, has no key and is not cached.

The cache does not record which rows exist. A cached request still goes through `reconcile`.
This module does not import PyTorch.
"""

import hashlib
import json
import logging
import os
import platform
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from functools import cache
from pathlib import Path

from ....core.components.options import Settings
from ....core.components.run_settings import select_row_settings
from ....core.storage import Storage
from ....core.system.reference_location import get_reference_location
from ....core.system.training_files import read_options_beside
from ....data import build_dataset
from ....studies.base.result import Result
from ..request import RunRequest
from ..settings import RunOptions

logger = logging.getLogger(__name__)

CACHE_FILE = "finished.json"
MAX_CACHE_ENTRIES = 100
"""The number of most recent entries that a run directory keeps."""
CHECKED_SETTINGS = ("published", "table")
"""These settings affect no row, but only a run that builds its work checks them."""
UNCACHEABLE_SETTINGS = ("plugins", "orders", "sweep")
CACHEABLE_MODELS = (
    "pixel_quorum.models.timm.TimmModel",
    "pixel_quorum.models.torchvision.TorchvisionModel",
)
CACHEABLE_DATASETS = ("pixel_quorum.data.shards.Shards", "pixel_quorum.data.unpacked.Images")
ARCHITECTURE_NAME_PATTERN = re.compile(r"[\w.-]+")
"""Matches a model name that is neither a hub repository nor a path."""
NOT_A_PATH_PATTERN = re.compile(r"[^./\\:~]*")
"""Matches text without any character that is typical of a path or a URL."""


def compute_cache_key(study: str, settings: Settings, options: RunOptions) -> str | None:
    """Hash everything that determines the fingerprints of a run, without loading the model.

    Returns:
        The hash, or None if an input could change without changing the hash.
    """
    if any(map(settings.get, UNCACHEABLE_SETTINGS)) or not _is_cacheable(options):
        return None
    row_settings = select_row_settings(settings, keep=CHECKED_SETTINGS)
    class_names = None if options.dataset.get("class_names") else build_dataset(settings).names()
    inputs = [
        study,
        row_settings,
        [list(options.methods or ()), list(options.metrics or ())],  # Their order counts.
        class_names,
        *describe_installation(),
    ]
    weights = Path(str(options.model.get("weights")))
    if os.path.isfile(weights) and read_options_beside(weights):
        return None  # The options of the training, and the files that they name, shape the model.
    text = json.dumps(inputs, sort_keys=True, default=str)
    digest = hashlib.blake2b(text.encode(), digest_size=16)
    for value in _iter_strings(_select_possible_paths(row_settings, options)):
        if os.path.isfile(value):
            with open(value, "rb") as file:
                digest.update(hashlib.file_digest(file, "sha256").digest())
        elif os.path.isdir(value) or not NOT_A_PATH_PATTERN.fullmatch(value):
            return None  # It may be a URL or a directory, whose content is not hashed.
    return digest.hexdigest()


@cache  # This process keeps running the code that it has imported.
def describe_installation() -> list[object]:
    """Return values that change with Python, with our source code and with any package."""
    return [platform.python_version(), _list_source_files(), _list_installed_packages()]


def load_cached_request(storage: Storage, cache_key: str | None) -> RunRequest | None:
    """Look up the request of an earlier successful run, without its images and its settings."""
    # A broken directory is reported when the run first writes to it.
    with suppress(OSError, KeyError, TypeError):
        entry = storage.read_optional_json(CACHE_FILE, dict)[cache_key]
        results = (
            Result(**x | {"variants": tuple(x["variants"]), "draws": tuple(x["draws"])})
            for x in entry["results"]
        )
        return RunRequest(**entry | {"results": tuple(results)})
    return None


def save_cached_request(storage: Storage, cache_key: str | None, request: RunRequest) -> None:
    """Add a request to the cache. If that fails, the next command simply loads the model.

    An existing entry with this key is kept, unless the split has changed. Errors are logged and not
    raised. Without a key, nothing is stored.
    """
    try:
        cache = storage.read_optional_json(CACHE_FILE, dict)
        is_stored = cache.get(cache_key, {}).get("split_stamp") == request.split_stamp
        if cache_key is not None and not is_stored and not (request.code or request.trials):
            entry = asdict(replace(request, images=(), settings={}))
            del entry["images"]
            recent = dict([*cache.items(), (cache_key, entry)][-MAX_CACHE_ENTRIES:])
            storage.write(storage.path(CACHE_FILE), json.dumps(recent).encode())
    except Exception as error:
        logger.debug("%s could not be written: %s", CACHE_FILE, error)


def _is_cacheable(options: RunOptions) -> bool:
    """Return whether the run uses only features, models and datasets that the key can cover."""
    if get_reference_location():
        return False  # The model must be compared with the caller's before any row is reused.
    return (
        not options.until.method
        and options.model.get("_target_") in CACHEABLE_MODELS
        and options.dataset.get("_target_") in CACHEABLE_DATASETS
        and ARCHITECTURE_NAME_PATTERN.fullmatch(str(options.model.get("name"))) is not None
    )


def _select_possible_paths(row_settings: Settings, options: RunOptions) -> Settings:
    """Return the settings that could name a file whose content matters to the fingerprints.

    The images are left out, because shard stamps cover them. So are weights from an installed
    package, which the package's version covers.
    """
    weights = options.model.get("weights")
    is_packaged = str(weights).startswith("package:")
    return {
        **row_settings,
        "dataset": [options.dataset.get(name) for name in ("keys", "class_names", "labels")],
        "model": {**options.model, "name": "", "weights": "" if is_packaged else weights},
    }


def _iter_strings(settings: Settings) -> Iterator[str]:
    """Yield every string value in nested settings, except the paths of our own classes."""
    stack: list[object] = [settings]
    while stack:
        value = stack.pop()
        if isinstance(value, Mapping):
            is_our_class = str(value.get("_target_")).startswith("pixel_quorum.")
            stack += [item for key, item in value.items() if key != "_target_" or not is_our_class]
        elif isinstance(value, list | tuple):
            stack += value
        elif isinstance(value, str):
            yield value


def _list_source_files() -> list[tuple[str, int, int]]:
    """Return the path, size and modification time of each of this library's source files."""
    root = Path(__file__).parents[3]
    paths = (path for path in root.rglob("*.*") if "__pycache__" not in path.parts)
    files = [(str(path.relative_to(root)), path.stat()) for path in paths if path.is_file()]
    return sorted((name, stat.st_size, stat.st_mtime_ns) for name, stat in files)


def _list_installed_packages() -> list[str]:
    """Return the names of the installed packages' metadata directories, which hold the versions."""
    # `sys.path` may also hold the working directory, which must not influence the key.
    directories = [path for path in sys.path if path.endswith("-packages") and os.path.isdir(path)]
    return sorted({name for path in directories for name in os.listdir(path) if "-info" in name})
