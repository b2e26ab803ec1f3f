"""Cache the fingerprints of a finished run, so that repeating the command need not load the model.

A row's fingerprint depends on the model's weights, and loading the model takes longer than all the
rest of a run that has nothing to compute. A successful run therefore stores its fingerprints in
`<out>/finished.json`. The key is a hash of everything that they depend on: the settings, the files
that the settings name, our source code and the installed packages. A run whose inputs can change
unnoticed, such as weights in a hub repository, has no key and is not cached.

The cache does not record which rows exist. That is always read from the parts. This module does not
import PyTorch.
"""

import hashlib
import json
import logging
import os
import platform
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from ...core.storage import Storage
from ...core.system.reference_location import get_reference_location
from ...core.system.training_files import read_options_beside
from ...data import build_dataset

if TYPE_CHECKING:
    from ...studies.base.work import Work

logger = logging.getLogger(__name__)

CACHE_FILE = "finished.json"
MAX_CACHE_ENTRIES = 100
"""The number of most recent entries that a run directory keeps."""
IGNORED_SETTINGS = (
    *("out", "cluster", "lock", "tracking"),
    *("label_check", "max_failed", "retry", "until"),
)
"""The settings that no row depends on."""
UNCACHEABLE_SETTINGS = ("plugins", "orders", "sweep")
CACHEABLE_MODELS = (
    "pipeline.models.timm.TimmModel",
    "pipeline.models.torchvision.TorchvisionModel",
)
CACHEABLE_DATASETS = ("pipeline.data.shards.Shards", "pipeline.data.unpacked.Images")
ARCHITECTURE_NAME_PATTERN = re.compile(r"[\w.-]+")
"""Matches a model name that is neither a hub repository nor a path."""
NOT_A_PATH_PATTERN = re.compile(r"[^./\\:~]*")
"""Matches text without any character that is typical of a path or a URL."""


class CachedFingerprints(NamedTuple):
    """The facts about a `Work` that are needed to check, count and describe its rows.

    Attributes:
        expected_rows: The (method, variant) of each row that every image should have.
        fingerprints: The fingerprint of each method's rows.
        reading_stamp: The work's `reading_stamp`.
        model_name: The name of the model in result rows.
        class_names: The class names, as the provenance of the rows stores them.
        own_provenance: The work's `own_provenance`.
        own_settings: The settings in which a part differs from its run.
        omitted_settings: The settings of the run that a part lacks.
        parts: The same facts for each of the work's parts.
    """

    expected_rows: Sequence[tuple[str, Any]]
    fingerprints: Mapping[str, str]
    reading_stamp: str = ""
    model_name: str = ""
    class_names: list[str] | str | None = None
    own_provenance: Mapping[str, Any] | None = None
    own_settings: Mapping[str, Any] | None = None
    omitted_settings: Sequence[str] = ()
    parts: Sequence["CachedFingerprints"] = ()

    def select_settings(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return the settings of this part, given those of its run."""
        kept = {name: settings[name] for name in settings if name not in self.omitted_settings}
        return kept | dict(self.own_settings or {})


def describe_work(work: "Work", settings: Mapping[str, Any]) -> CachedFingerprints:
    """Reduce the work of a run to the facts that check, count and describe its rows."""
    from ...studies.base.work.provenance import describe_class_names

    class_names = describe_class_names(work)

    def describe(part: "Work") -> CachedFingerprints:
        own = part.select_settings(settings)
        return CachedFingerprints(
            expected_rows=part.expected_rows,
            fingerprints=part.fingerprints,
            reading_stamp=part.reading_stamp,
            model_name=part.model.name,
            class_names=class_names,
            own_provenance=part.own_provenance,
            own_settings={name: own[name] for name in own if own[name] is not settings.get(name)},
            omitted_settings=[name for name in settings if name not in own],
        )

    return describe(work)._replace(parts=list(map(describe, work.parts)))


def compute_cache_key(study: str, settings: Mapping[str, Any]) -> str | None:
    """Hash everything that determines the fingerprints of a run, without loading the model.

    Returns:
        The hash, or None if an input could change without changing the hash.
    """
    if not _is_cacheable(settings):
        return None
    row_settings = {name: value for name, value in settings.items() if name not in IGNORED_SETTINGS}
    has_class_names_setting = row_settings["dataset"].get("class_names")
    class_names = None if has_class_names_setting else build_dataset(settings).names()
    inputs = [
        study,
        row_settings,
        [list(settings.get(name) or ()) for name in ("methods", "metrics")],  # Their order counts.
        class_names,
        *describe_installation(),
    ]
    weights = Path(str(row_settings["model"].get("weights")))
    if os.path.isfile(weights) and read_options_beside(weights):
        return None  # The options of the training, and the files that they name, shape the model.
    text = json.dumps(inputs, sort_keys=True, default=str)
    digest = hashlib.blake2b(text.encode(), digest_size=16)
    for value in _iter_strings(_select_possible_paths(row_settings)):
        if os.path.isfile(value):
            with open(value, "rb") as file:
                digest.update(hashlib.file_digest(file, "sha256").digest())
        elif os.path.isdir(value) or not NOT_A_PATH_PATTERN.fullmatch(value):
            return None  # It may be a URL or a directory, whose content is not hashed.
    return digest.hexdigest()


@cache  # This process keeps running the code that it has imported.
def describe_installation() -> list[Any]:
    """Return values that change with Python, with our source code and with any package."""
    return [platform.python_version(), _list_source_files(), _list_installed_packages()]


def load_cached_fingerprints(storage: Storage, cache_key: str | None) -> CachedFingerprints | None:
    """Look up the fingerprints that an earlier successful run has stored.

    The result is None if there is no entry or the file cannot be read.
    """
    with suppress(OSError):  # A broken directory is reported when the run first writes to it.
        if entry := storage.read_optional_json(CACHE_FILE, dict).get(cache_key):
            return _decode_entry(entry)
    return None


def save_cached_fingerprints(
    storage: Storage, cache_key: str | None, entry: CachedFingerprints
) -> None:
    """Add an entry to the cache. If that fails, the next command simply loads the model.

    An existing entry with this key is kept. Errors are logged and not raised. Without a key,
    nothing is stored.
    """
    try:
        cache = storage.read_optional_json(CACHE_FILE, dict)
        if cache_key is not None and cache_key not in cache:
            recent = dict([*cache.items(), (cache_key, entry)][-MAX_CACHE_ENTRIES:])
            storage.write(storage.path(CACHE_FILE), json.dumps(recent).encode())
    except Exception as error:
        logger.debug("%s could not be written: %s", CACHE_FILE, error)


def _decode_entry(entry: Sequence[Any]) -> CachedFingerprints:
    stored = CachedFingerprints(*entry)
    return stored._replace(
        expected_rows=[(method, variant) for method, variant in stored.expected_rows],
        omitted_settings=tuple(stored.omitted_settings),
        parts=tuple(map(_decode_entry, stored.parts)),
    )


def _is_cacheable(settings: Mapping[str, Any]) -> bool:
    """Return whether the run uses only features, models and datasets that the key can cover."""
    if get_reference_location():
        return False  # The model must be compared with the caller's before any row is reused.
    stops_early = (settings.get("until") or {}).get("method")
    if stops_early or any(map(settings.get, UNCACHEABLE_SETTINGS)):
        return False
    model = settings.get("model") or {}
    dataset = settings.get("dataset") or {}
    return (
        model.get("_target_") in CACHEABLE_MODELS
        and dataset.get("_target_") in CACHEABLE_DATASETS
        and ARCHITECTURE_NAME_PATTERN.fullmatch(str(model.get("name"))) is not None
    )


def _select_possible_paths(row_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that could name a file whose content matters to the fingerprints.

    The images are left out, because shard stamps cover them. So are weights from an installed
    package, which the package's version covers.
    """
    selected = dict(row_settings)
    model = selected.pop("model")
    dataset = selected.pop("dataset")
    selected |= {name: dataset.get(name) for name in ("keys", "class_names", "labels")}
    is_packaged = str(model.get("weights")).startswith("package:")
    selected["model"] = model | {"name": "", "weights": "" if is_packaged else model["weights"]}
    return selected


def _iter_strings(settings: Mapping[str, Any]) -> Iterator[str]:
    """Yield every string value in nested settings, except the paths of our own classes."""
    stack: list[Any] = [settings]
    while stack:
        value = stack.pop()
        if isinstance(value, Mapping):
            is_our_class = str(value.get("_target_")).startswith("pipeline.")
            stack += [item for key, item in value.items() if key != "_target_" or not is_our_class]
        elif isinstance(value, list | tuple):
            stack += value
        elif isinstance(value, str):
            yield value


def _list_source_files() -> list[tuple[str, int, int]]:
    """Return the path, size and modification time of each of this library's source files."""
    root = Path(__file__).parents[2]
    paths = (path for path in root.rglob("*.*") if "__pycache__" not in path.parts)
    files = [(str(path.relative_to(root)), path.stat()) for path in paths if path.is_file()]
    return sorted((name, stat.st_size, stat.st_mtime_ns) for name, stat in files)


def _list_installed_packages() -> list[str]:
    """Return the names of the installed packages' metadata directories, which hold the versions."""
    # `sys.path` may also hold the working directory, which must not influence the key.
    directories = [path for path in sys.path if path.endswith("-packages") and os.path.isdir(path)]
    return sorted({name for path in directories for name in os.listdir(path) if "-info" in name})
