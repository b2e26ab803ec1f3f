"""Decide whether a job would do the same work as its last submission.

A job's ID covers its settings and its code. Its input files are not in the ID, so that `--status`
still finds the previous job after the checkpoint has been replaced. Their hash is stored with each
submission instead. Whenever they cannot be inspected, a finished job is submitted again, and finds
out for itself which rows are missing. So is a job with the user's code, which may read any file.
"""

import hashlib
import logging
import os
import posixpath
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import fsspec

from ...core.components import compute_fingerprint
from ...core.storage import Storage
from ...core.system.file_stamps import get_file_stamp, is_lasting
from ...core.system.training_files import read_options_beside
from ...data import build_dataset
from ...data.archive_names import is_archive
from ...data.file_types import is_junk
from ...data.locations import to_local_path
from ...data.patterns import expand_braces, expand_glob
from ...studies.base.catalogue import find_guest_command
from ..config.history import read_command_history
from ..config.shorthands import CHECKPOINT_SUFFIXES
from .backend import INPUTS_KEY, Backend, Job
from .job_code import has_user_code, list_files_in_code
from .job_paths import list_job_paths

logger = logging.getLogger(__name__)

SELF_CONTAINED_JOBS = """answers check demo evidential fig5 pack prototypes
quickstart recommend run setsum undesirable""".split()
"""The jobs whose settings name all their inputs. The others follow what a run directory holds."""


def inspect_inputs(job: Job, backend: Backend, *, is_offline: bool = False) -> Job:
    """Return the job with the hash of its present inputs. With `is_offline`, no URL is opened."""

    def locate(path: str) -> str | None:
        return None if is_offline and to_local_path(path) is None else backend.locate(path)

    paths = list_job_paths(job)
    outputs = [path.path for path in paths if path.is_output]
    listed = [cell["dataset"] for cell in job.cells if _is_read_in_place(cell, backend)]
    datasets = {compute_fingerprint(dataset): dataset for dataset in listed}
    covered = [dataset["path"] for dataset in listed]
    inputs = [
        locate(path)
        for _, path, _ in paths
        if path not in covered and not _is_own_product(job, path, outputs)
    ]
    stamps = [_try(partial(_stamp_dataset, dataset)) for dataset in datasets.values()]
    for path in dict.fromkeys([*inputs, *list_files_in_code(job.cells)]):
        stamps.append(path and _try(partial(_stamp_files, path, outputs)))
    directories = {locate(path.path) for path in paths if path.setting == "out"}
    results = [_try(partial(_exists, out)) for out in directories if out]
    is_last = all(_try(partial(_is_last_command, job, out)) for out in directories if out)
    is_known = _names_all_inputs(job.name) and None not in (*stamps, *results)
    digest = compute_fingerprint([job.id, backend.runtime, stamps])  # `id=` may replace the ID.
    return replace(
        job,
        metadata={**job.metadata, INPUTS_KEY: digest},
        has_unknown_inputs=job.has_unknown_inputs or not is_known,
        has_lost_results=set(results) == {False},
        needs_check=False in results or not is_last or has_user_code(job.cells),
    )


def _try(inspect: Callable[[], Any]) -> Any:
    """Return None for an input that cannot be read. The job itself explains the cause."""
    try:
        return inspect()
    except Exception as error:  # Each store's client has exception classes of its own.
        logger.debug("A path of the job cannot be inspected: %s", error)
        return None


def _is_own_product(job: Job, path: str, outputs: Sequence[str]) -> bool:
    """Check whether a job writes a path. Two jobs generate their images and their network."""
    generates_inputs = job.name in ("answers", "setsum")
    return path in outputs or (generates_inputs and path.startswith(tuple(outputs)))


def _names_all_inputs(job_name: str) -> bool:
    """Return whether all input files of a job can be found from its settings alone."""
    if guest_command := find_guest_command(job_name):
        return guest_command.names_all_inputs
    return job_name in SELF_CONTAINED_JOBS


def _is_read_in_place(cell: Mapping[str, Any], backend: Backend) -> bool:
    """Check whether a cell's data set is a folder or a list that the job sees as we do."""
    path = (cell.get("dataset") or {}).get("path")
    return isinstance(path, str) and os.path.exists(path) and not backend.remote


def _stamp_dataset(dataset: Mapping[str, Any]) -> list[str] | None:
    """Stamp images by their index, which also covers the files that a list or a folder leads to."""
    stamps = [index.stamp for index, _ in build_dataset({"dataset": dataset}).select_samples()]
    return stamps if all(map(is_lasting, stamps)) else None


def _stamp_files(pattern: str, outputs: Sequence[str]) -> str | None:
    """Hash a local file by its content, and archives, folders and URLs by their listing."""
    if os.path.isfile(pattern) and not is_archive(pattern):
        with open(pattern, "rb") as file:
            content = hashlib.file_digest(file, "sha256").hexdigest()
        is_checkpoint = pattern.endswith(CHECKPOINT_SUFFIXES)
        return f"{content} {read_options_beside(Path(pattern))}" if is_checkpoint else content
    excluded = {to_local_path(path) or path.partition("://")[2].rstrip("/") for path in outputs}
    stamps: dict[str, str] = {}
    for url in (url for part in expand_braces(pattern) for url in expand_glob(part)):
        fs, path = fsspec.core.url_to_fs(url, use_listings_cache=False)
        class_names = posixpath.join(posixpath.dirname(path), "classnames.txt")
        if not stamps and is_archive(path) and fs.exists(class_names):
            stamps[class_names] = get_file_stamp(fs.info(class_names))
        stamps.update(_iter_stamps(fs, fs.info(path), excluded))
    return compute_fingerprint(stamps) if all(map(is_lasting, stamps.values())) else None


def _iter_stamps(
    fs: fsspec.AbstractFileSystem, entry: Mapping[str, Any], excluded: set[str]
) -> Iterator[tuple[str, str]]:
    """Yield the name and stamp of each file below an entry of a listing, and follow links."""
    if entry.get("islink"):
        entry = fs.info(os.path.realpath(entry["name"]))
    name = entry["name"].rstrip("/")
    if entry["type"] != "directory":
        yield name, get_file_stamp(entry)
    elif name not in excluded:
        excluded.add(name)  # Links may form a cycle.
        children = {posixpath.basename(child["name"]): child for child in fs.ls(name, detail=True)}
        for child_name, child in children.items():
            if not is_junk(child_name) and "job.sh" not in children:  # That marks a submission.
                yield from _iter_stamps(fs, child, excluded)


def _exists(out: str) -> bool:
    storage = Storage(out)
    storage.fs.invalidate_cache()
    return storage.fs.exists(storage.path())


def _is_last_command(job: Job, out: str) -> bool:
    """Check that no other command has replaced the job's report and tables."""
    history = read_command_history(out)
    return not history or history.endswith(f" {shlex.join(job.recorded_command)}\n")
