"""Run a check in the directory to which the baseline's relative paths refer.

Changing the directory also serves the user's plugins and the files that their functions open, and
leaves the stored settings, and so the fingerprints, as they are.
"""

import glob
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..audits.repair.retests import Reference
from ..core.storage import Storage
from ..core.storage.provenance import StoredSettings
from ..core.system.fact_lines import print_facts
from ..curves.rows import CURVES
from ..data.run_images import MOVED_ADVICE
from ..errors import UsageError
from ..models.saved_program import PROGRAM_PLUGIN
from .baselines import Baseline
from .predictions import Predictions

INPUT_SETTINGS = ("dataset", "model", "methods", "metrics", "players", "masking", "orders")
_PATH_PATTERN = re.compile(r"(local-dir:)?([^:]+)(:(?![/:]).*)?")
"""A local path, with timm's prefix, or with a suffix that names a function or a key."""


@contextmanager
def enter_baseline_directory(
    settings: dict[str, Any], baseline: Baseline
) -> Iterator[tuple[dict[str, Any], Baseline]]:
    """Enter the baseline's directory if this one lacks its files, and keep the user's paths."""
    directory = _find_directory(settings, baseline)
    if directory is None:
        yield settings, baseline
        return
    print_facts(f"The baseline's relative paths are read from {directory}.")
    outputs = {name: Storage(settings[name]).location() for name in ("out", "history", "baselines")}
    inputs = {name: _make_absolute(settings[name]) for name in ("shards", "dataset", "masks")}
    model = {
        name: _make_absolute(value) if _is_model_file(name, value) else value
        for name, value in settings["model"].items()
    }
    baseline = replace(baseline, run=Storage(baseline.run).location())
    sys.path.append(str(directory))
    try:
        with chdir(directory):
            yield settings | outputs | inputs | {"model": model}, baseline
    finally:
        sys.path.remove(str(directory))


@contextmanager
def advise_moved_images() -> Iterator[None]:
    """Add the advice to set `shards=` to errors about a baseline's missing images."""
    try:
        yield
    except UsageError as error:
        if str(error).startswith(("dataset.path", "dataset.shards")) and MOVED_ADVICE not in str(
            error
        ):
            error.args = (f"{error} {MOVED_ADVICE}",)
        raise


def _find_directory(settings: Mapping[str, Any], baseline: Baseline) -> Path | None:
    """Return a directory that has the baseline's files of this directory, and further ones.

    The working directory may be unknown, so those above the run are tried too.
    """
    stored_settings = _read_stored_settings(baseline, settings["plugins"])
    patterns = {
        path for x in stored_settings for path in _iter_inputs(x.command_settings, settings)
    }
    patterns |= {f"{name}{suffix}" for name in settings["plugins"] for suffix in ("", ".py")}
    recorded = (stored.working_directory for stored in reversed(stored_settings))
    run = Storage(baseline.run)
    above_run = Path(run.location()).parents if run.is_local else ()
    chosen, most = None, _select_existing(patterns, Path.cwd())
    if not most:  # Nothing ties the check to this directory, and the trials need the old weights.
        weights = [stored.model.get("weights") for stored in stored_settings]
        patterns |= set(_iter_texts(weights))
        most = _select_existing(patterns, Path.cwd())
    for directory in dict.fromkeys([*map(Path, filter(None, recorded)), *above_run]):
        found = _select_existing(patterns, directory)
        if found > most and _is_trusted(directory, settings["plugins"]):
            chosen, most = directory, found
    return chosen


def _read_stored_settings(baseline: Baseline, plugins: Sequence[str]) -> list[StoredSettings]:
    if baseline.fingerprints:
        stored = baseline.open_rows(CURVES).index_stored_settings()
        return [stored[value] for value in baseline.fingerprints.values() if value in stored]
    reference = Reference.load(baseline.run, baseline.weights, plugins)
    return [Predictions.from_reference(reference).stored] if reference else []


def _iter_inputs(config: Mapping[str, Any], settings: Mapping[str, Any]) -> Iterator[str]:
    """Yield the stored values that may be relative paths, unless the check replaces them."""
    replaced = {
        "dataset": ["name", "split", "keys", *(["path", "shards"] if settings["shards"] else [])],
        "model": ["label"],
        "metrics": ["folder"] if settings["masks"]["folder"] else [],
    }
    for section in ("dataset", "model"):
        replaced[section] += [name for name, value in settings[section].items() if value]
    for section in INPUT_SETTINGS:
        value = config.get(section)
        if section == "metrics":
            value = next(iter((value or {}).values()), None)  # A file stores only its own metric.
        for text in _iter_texts(value, replaced.get(section, [])):
            if (match := _PATH_PATTERN.fullmatch(text)) and not os.path.isabs(match[2]):
                yield match[2]


def _iter_texts(value: object, skipped: Sequence[str] = ()) -> Iterator[str]:
    if isinstance(value, Mapping):
        value = [item for name, item in value.items() if name not in skipped]
    if isinstance(value, list):
        yield from (text for item in value for text in _iter_texts(item))
    elif isinstance(value, str):
        yield value


def _select_existing(patterns: set[str], directory: Path) -> set[str]:
    """Keep the paths, globs and brace patterns that match something in a directory."""
    return {
        pattern
        for pattern in patterns
        if os.path.exists(directory / pattern)
        or any(glob.iglob(re.sub(r"\{.*?\}|\*\*/.*", "*", pattern), root_dir=directory))
    }


def _is_trusted(directory: Path, plugins: Sequence[str]) -> bool:
    """Check that no stranger can place modules there, unless the baseline's code is allowed."""
    status = directory.stat()
    is_own = status.st_uid in (0, os.getuid()) and not status.st_mode & 0o002
    return is_own or PROGRAM_PLUGIN in plugins


def _is_model_file(name: str, value: object) -> bool:
    """Tell a path from a name. A missing checkpoint must not be taken from another directory."""
    match = _PATH_PATTERN.fullmatch(value) if isinstance(value, str) and name != "label" else None
    return match is not None and (
        os.path.exists(match[2]) or (name == "weights" and bool(set("./") & set(match[2])))
    )


def _make_absolute(value: Any) -> Any:
    """Resolve the local paths in a value, a list or a mapping."""
    if isinstance(value, Mapping):
        return {name: _make_absolute(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_make_absolute(item) for item in value]
    match = _PATH_PATTERN.fullmatch(value) if isinstance(value, str) else None
    if match is None or match[2] in ("pipe", "none", "imagenet"):
        return value
    return f"{match[1] or ''}{os.path.abspath(match[2])}{match[3] or ''}"
