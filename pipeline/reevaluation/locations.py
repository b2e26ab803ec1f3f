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
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from ..core.storage import Storage
from ..core.storage.provenance import StoredSettings
from ..core.system.fact_lines import print_facts
from ..curves.rows import CURVES
from ..data.moving import MovedFiles
from ..data.run_images import MOVED_ADVICE
from ..errors import UsageError
from ..models.saved_program import PROGRAM_PLUGIN
from ..runtime.config.job_schemas import ReevaluateConfig
from .baselines import Baseline
from .optional_findings import load_findings

INPUT_SETTINGS = ("dataset", "model", "methods", "metrics", "players", "masking", "orders")
_PATH_PATTERN = re.compile(r"(local-dir:)?([^:]+)(:(?![/:]).*)?")
"""A local path, with timm's prefix, or with a suffix that names a function or a key."""


@contextmanager
def enter_baseline_directory(
    config: ReevaluateConfig, baseline: Baseline
) -> Iterator[tuple[ReevaluateConfig, Baseline]]:
    """Enter the baseline's directory if this one lacks its files, and keep the user's paths."""
    directory = _find_directory(config, baseline)
    if directory is None:
        yield config, baseline
        return
    print_facts(f"The baseline's relative paths are read from {directory}.")
    located = _resolve_paths(config)
    baseline = replace(baseline, run=Storage(baseline.run).location())
    sys.path.append(str(directory))
    try:
        with chdir(directory):
            yield located, baseline
    finally:
        sys.path.remove(str(directory))


def get_moved_files(config: ReevaluateConfig) -> MovedFiles:
    """Return the new locations that a check gives for the inputs of its baseline."""
    files = {name: path for name, path in asdict(config.dataset).items() if path}
    return MovedFiles(images=config.shards, dataset=files, masks=config.masks.folder)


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


def _resolve_paths(config: ReevaluateConfig) -> ReevaluateConfig:
    """Make the user's paths absolute, so that they also hold in another directory."""
    return replace(
        config,
        out=Storage(config.out).location(),
        history=Storage(config.history).location(),
        baselines=Storage(config.baselines).location(),
        shards=_make_absolute(config.shards),
        dataset=replace(config.dataset, **_make_absolute(asdict(config.dataset))),
        masks=replace(config.masks, folder=_make_absolute(config.masks.folder)),
        model={
            name: _make_absolute(value) if _is_model_file(name, value) else value
            for name, value in config.model.items()
        },
    )


def _find_directory(config: ReevaluateConfig, baseline: Baseline) -> Path | None:
    """Return a directory that has the baseline's files of this directory, and further ones.

    The working directory may be unknown, so those above the run are tried too.
    """
    stored_settings = _read_stored_settings(baseline, config.plugins)
    replaced = _list_replaced_settings(get_moved_files(config), config.model)
    patterns = {path for stored in stored_settings for path in _iter_inputs(stored, replaced)}
    patterns |= {f"{name}{suffix}" for name in config.plugins for suffix in ("", ".py")}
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
        if found > most and _is_trusted(directory, config.plugins):
            chosen, most = directory, found
    return chosen


def _read_stored_settings(baseline: Baseline, plugins: Sequence[str]) -> list[StoredSettings]:
    if baseline.fingerprints:
        stored = baseline.open_rows(CURVES).index_stored_settings()
        return [stored[value] for value in baseline.fingerprints.values() if value in stored]
    findings = load_findings(baseline.run, baseline.weights, plugins)
    return [findings.read_baseline_predictions().stored] if findings else []


def _list_replaced_settings(moved: MovedFiles, model: Mapping[str, Any]) -> dict[str, list[str]]:
    """List for each group of stored settings the names that cannot be inputs of the check."""
    locations = ["path", "shards"] if moved.images else []
    return {
        "dataset": ["name", "split", "keys", *locations, *moved.dataset],
        "model": ["label", *(name for name, value in model.items() if value)],
        "metrics": ["folder"] if moved.masks else [],
    }


def _iter_inputs(stored: StoredSettings, replaced: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield the stored values that may be relative paths, unless the check replaces them."""
    for section in INPUT_SETTINGS:
        value = stored.command_settings.get(section)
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
