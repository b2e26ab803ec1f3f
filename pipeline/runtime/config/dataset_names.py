"""Give different names to data sets whose folders or files have the same name.

The name identifies a data set's rows in a run directory. The rows of `snow/3` would thus replace
those of `fog/3`, so the name gains as many of its folders as it needs, as in `snow-3`.
"""

import glob
import posixpath
import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from functools import cache
from itertools import chain, count
from pathlib import Path
from typing import Any

from ...core.system.credentials import redact_secrets
from ...core.system.share_links import list_link_keys
from ...data import build_dataset
from ...data.archive_names import is_archive, is_pipe, remove_archive_suffix
from ...data.listings import PATH_SETTINGS
from ...data.locations import to_local_path
from ...errors import UsageError
from ..sweep import Combination, Sweep, format_options
from ..sweep.grid import iterate_combinations
from .shorthands import derive_dataset_name

Settings = Mapping[str, Any]

STUDY_BY_COMMAND = {
    **dict.fromkeys(("run", "plan", "recommend"), "curves"),
    "undesirable": "undesirable",
}
"""The commands that take a data set for a run directory, and the study of their first rows."""
PATH_OPTIONS = ("dataset", *(f"dataset.{name}" for name in PATH_SETTINGS))
_WILDCARD = re.compile(r"[*?\[{]")


def separate_from_stored_datasets(
    command: str, settings: dict[str, Any], overrides: Sequence[str]
) -> dict[str, Any]:
    """Lengthen a derived name under which the run directory has rows of other images.

    A data set that has been moved or copied keeps its rows, and a name that the user gave stays.
    """
    if not _find_first_study(command) or _has_given_name(settings["dataset"], overrides):
        return settings
    old_name = settings["dataset"]["name"]
    name = _StoredDatasets(command, settings).choose_name(settings)
    if name != old_name:
        print(
            f"This data set is called {name} in the run directory, to keep it apart from other "
            f"images in a place called {old_name}. dataset.name sets the name.",
            flush=True,
        )
    return _rename(settings, name)


def separate_swept_datasets(command: str, sweep: Sweep, overrides: Sequence[str]) -> Sweep:
    """Return a sweep in which the data sets of one run directory have different names."""
    if not _find_first_study(command):
        return sweep
    axes = [axis for axis in sweep.axes if axis.option.lstrip("+") in PATH_OPTIONS]

    @cache
    def compose_group(*others: tuple[str, str]) -> dict[str, Combination]:
        """Compose the cells that differ only in the paths of their data sets."""
        all_options = (dict(others) | paths for paths in iterate_combinations(axes))
        cells = [
            sweep.compose({axis.option: options[axis.option] for axis in sweep.axes})
            for options in all_options
        ]
        namesakes: dict[tuple[str, str], list[int]] = {}
        for index, cell in enumerate(cells):
            if cell.error is None and _list_paths(cell.settings["dataset"]):
                key = cell.settings["out"], cell.settings["dataset"]["name"]
                namesakes.setdefault(key, []).append(index)
        for indices in namesakes.values():
            group = _separate_cells(command, [cells[i].settings for i in indices], overrides)
            for index, settings in zip(indices, group, strict=True):
                cells[index] = replace(cells[index], settings=settings)
        return {cell.name: cell for cell in cells}

    def compose(options: Mapping[str, str]) -> Combination:
        others = (item for item in options.items() if item[0].lstrip("+") not in PATH_OPTIONS)
        name = format_options({axis.option: options[axis.option] for axis in sweep.axes})
        cell = compose_group(*others)[name]
        return replace(cell, options=options, settings=deepcopy(cell.settings))

    return replace(sweep, compose=compose)


def _find_first_study(command: str) -> str:
    """Return the study whose results a command writes first, or "" if it takes no data set."""
    from ...studies.base.catalogue import find_guest_command  # It imports pyarrow.

    if guest_command := find_guest_command(command):
        return guest_command.first_study
    return STUDY_BY_COMMAND.get(command, "")


def _separate_cells(
    command: str, cells: Sequence[Settings], overrides: Sequence[str]
) -> list[dict[str, Any]]:
    """Rename the data sets of cells that have one run directory and one name."""
    by_paths = {_list_paths(cell["dataset"]): cell for cell in cells}
    if len(by_paths) == 1:
        return [separate_from_stored_datasets(command, dict(cell), overrides) for cell in cells]
    stored = _StoredDatasets(command, cells[0])
    uses = Counter(name for cell in by_paths.values() for name in _list_names(cell["dataset"]))
    shared = {name for name, n_uses in uses.items() if n_uses > 1}
    names: dict[tuple[str, ...], str] = {}
    for paths, cell in by_paths.items():
        is_own = {name: all_paths == {paths} for name, all_paths in stored.paths_by_name.items()}
        taken = {name for name in shared if not is_own.get(name)}
        taken |= {
            name
            for name, all_paths in stored.paths_by_name.items()
            if all_paths & (by_paths.keys() - {paths})
        }
        names[paths] = stored.choose_name(cell, {*taken, *names.values()})
    return [_rename(cell, names[_list_paths(cell["dataset"])]) for cell in cells]


class _StoredDatasets:
    """The data sets of which a run directory has rows."""

    def __init__(self, command: str, settings: Settings):
        from ...core.storage import RunDir
        from ...studies.base.registry import load_row_kind

        self.paths_by_name: dict[str, set[tuple[str, ...]]] = {}
        self._class_levels: dict[str, int | None] = {}
        with suppress(UsageError, OSError):  # The command explains an unusable directory itself.
            self._run = RunDir(settings["out"], load_row_kind(_find_first_study(command)))
            for dataset in (stored.dataset for stored in self._run.read_stored_settings()):
                if paths := _list_paths(dataset):
                    self.paths_by_name.setdefault(dataset["name"], set()).add(paths)
                    self._class_levels[dataset["name"]] = dataset.get("class_level")

    def choose_name(self, settings: Settings, taken: Collection[str] = ()) -> str:
        """Return the name of the data set's stored rows, or else its shortest free name."""
        names = _list_names(settings["dataset"])
        paths = _list_paths(settings["dataset"])
        folders = _list_folders(paths)
        link_keys = list_link_keys(" ".join(paths))
        for name, stored_paths in self.paths_by_name.items():
            # Earlier releases have named a data set after the key of its link.
            if paths in stored_paths and any(key in name for key in link_keys):
                return name
        relatives = [
            name
            for name in self.paths_by_name
            if name not in taken and (name in names or self._is_lengthened(name, names[0]))
        ]
        # A sweep may have given each tar of one folder its own name.
        relatives.sort(key=lambda name: paths not in self.paths_by_name[name])
        for name in relatives:
            others = map(_list_folders, self.paths_by_name[name])
            is_near = all(other <= folders or folders <= other for other in others)
            if is_near and (name in names or paths in self.paths_by_name[name]):
                return name
        for name in relatives:
            if self._has_same_images(_rename(settings, name)):
                return name
        numbered = (f"{names[0]}-{number}" for number in count(2))
        used = {*taken, *self.paths_by_name}
        public = (name for name in names if not any(key in name for key in link_keys))
        return next(name for name in chain(public, numbered) if name not in used)

    def _is_lengthened(self, name: str, short_name: str) -> bool:
        """Return whether this module may have made a stored name from a shorter name."""
        return re.fullmatch(rf"{re.escape(short_name)}-\d+", name) is not None or any(
            name in _list_names({"name": short_name, "path": paths})
            for paths in self.paths_by_name[name]
        )

    def _has_same_images(self, settings: Settings) -> bool:
        """Compare a data set with the rows of its name. A copy must be equal, unlike a move."""
        from ..run.reuse.staleness import compare_stored_images

        dataset = settings["dataset"]
        if dataset.get("class_level") is None and self._class_levels[dataset["name"]] is not None:
            dataset = {**dataset, "class_level": self._class_levels[dataset["name"]]}
        try:
            data = build_dataset({**settings, "dataset": dataset})
            are_equal = compare_stored_images(self._run, data)
        except UsageError:  # The command stops with this error before it changes any row.
            return True
        stored_paths = self.paths_by_name[dataset["name"]]
        is_copy = _list_paths(dataset) not in stored_paths and any(
            "://" in folder or glob.glob(folder)
            for paths in stored_paths
            for folder in _list_folders(paths)
        )
        return any(are_equal) and (all(are_equal) or not is_copy)


def _has_given_name(dataset: Settings, overrides: Sequence[str]) -> bool:
    path = dataset.get("path") or dataset.get("shards")
    is_typed = any(word.lstrip("+").startswith("dataset.name=") for word in overrides)
    return is_typed or not path or dataset.get("name") != derive_dataset_name(path)


def list_dataset_places(dataset: Settings) -> set[str]:
    """Return the places of a data set's images. The tars of one folder count as one place."""
    paths = _list_paths(dataset)
    commands = {path for path in paths if is_pipe(posixpath.basename(path))}
    return commands | _list_folders([path for path in paths if path not in commands])


def _list_paths(dataset: Settings) -> tuple[str, ...]:
    """Return a data set's absolute paths, and its URLs as they are stored but without a query."""
    values = filter(None, map(dataset.get, PATH_SETTINGS))
    paths = (path for value in values for path in ([value] if isinstance(value, str) else value))
    return tuple(
        Path(local).as_posix()
        if (local := to_local_path(path))
        else re.sub(r"\?([\w-]+=|\*\*\*).*", "", path).rstrip("/")
        for path in map(redact_secrets, paths)
    )


def _list_folders(paths: Sequence[str]) -> set[str]:
    """Drop the ends of paths that only choose among the images or the tars of one folder."""
    folders = set()
    for path in paths:
        if path.endswith(".tar"):
            path = posixpath.dirname(path)
        while _WILDCARD.search(posixpath.basename(path)):
            path = posixpath.dirname(path)
        folders.add(path)
    return folders


def _list_names(dataset: Settings) -> list[str]:
    """Return a data set's name, and then that name with more and more parts of its path."""
    names = [dataset["name"]]
    path = _list_paths(dataset)[0]
    path = remove_archive_suffix(path) if is_archive(path) else path
    ending = ""
    for part in reversed(re.sub(r"\.(csv|tsv|parquet|arrow)$", "", path).split("/")):
        if part and not _WILDCARD.search(part):
            ending = re.sub(r"[^\w.-]+", "-", f"{part}-{ending}").strip("-.")
            names.append(ending if names[0] in ending else f"{ending}-{names[0]}".lstrip("-"))
    return list(dict.fromkeys(names))


def _rename(settings: Settings, name: str) -> dict[str, Any]:
    return {**settings, "dataset": {**settings["dataset"], "name": name}}
