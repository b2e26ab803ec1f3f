"""Upload the offline W&B runs of a run directory, each only once, and link their artifacts.

W&B marks an uploaded run with a file `<run>.wandb.synced`. It accepts the link from an aggregation
to the rows of its evaluations only online, so that link is added after the upload.
"""

import logging
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import wandb

from ...core.storage import Storage
from ...core.system.error_messages import end_sentence
from ...errors import RunError, UsageError
from . import charts, login, records
from .metadata import sanitize_name
from .records import RunRecord
from .staged_files import list_missing_files

logger = logging.getLogger(__name__)

SYNCED_SUFFIX = ".synced"
DELETED_RUN = re.compile(r"\bdeleted\b|\b410\b")
"""Matches the line in which W&B refuses the ID of a deleted run."""


def upload_offline_runs(out: str, project: str, entity: str | None) -> tuple[int, int]:
    """Upload the pending offline runs, and return how many were uploaded now and earlier.

    Raises:
        UsageError: If the directory has no offline runs, or there is no W&B login.
        RunError: If W&B did not accept all runs.
    """
    storage = Storage(out)
    runs = [name for name in storage.list_names("wandb") if name.startswith("offline-run-")]
    if not runs:
        raise UsageError(
            f"out={storage.out}: The directory has no offline runs. Run `pixel-quorum run` or "
            "`pixel-quorum aggregate` with tracking=offline to create them."
        )
    pending_runs = [name for name in runs if not _is_synced(storage, name)]
    if not pending_runs:
        return 0, len(runs)
    login.require_login("keep the runs offline")
    if entity:
        charts.publish_preset(entity)
    project = sanitize_name("project", project)
    flags = ["--project", project, *(["--entity", entity] if entity else [])]
    output = _run_wandb_sync(storage, pending_runs, flags)
    for name in _list_deleted_runs(pending_runs, output):
        output = _upload_under_new_id(storage, name, flags)
    last_message = output.splitlines()[-1].strip().removeprefix("wandb: ")
    n_failed = sum(not _is_synced(storage, name) for name in pending_runs)
    if n_failed:
        raise RunError(
            f"{n_failed} of {len(pending_runs)} runs were not uploaded: "
            f"{end_sentence(last_message)} Run the same command again to retry them."
        )
    link_artifacts(records.read_records(storage), project, entity)
    return len(pending_runs), len(runs) - len(pending_runs)


def link_artifacts(run_records: Sequence[RunRecord], project: str, entity: str | None) -> None:
    """Declare each uploaded run's input artifacts in W&B. A failure is only logged as a warning."""
    scope = "/".join(filter(None, (entity, project)))
    try:
        api = wandb.Api()
        for record in run_records:
            for name in record.uses:
                api.run(f"{scope}/{record.id}").use_artifact(api.artifact(f"{scope}/{name}:latest"))
    except Exception as error:
        logger.error("The runs were uploaded, but without the lineage of artifacts: %s", error)


def _list_deleted_runs(run_names: Sequence[str], output: str) -> list[str]:
    """List the offline runs whose IDs the server has refused, because the user has deleted them."""
    refusals = "\n".join(filter(DELETED_RUN.search, output.splitlines()))
    return [name for name in run_names if _read_run_id(name) in refusals]


def _upload_under_new_id(storage: Storage, run_name: str, flags: Sequence[str]) -> str:
    """Upload an offline run as a new run, which later commands extend. Return W&B's output."""
    old_id = _read_run_id(run_name)
    new_id = records.create_run_id(old_id.partition("-")[0], "offline")
    output = _run_wandb_sync(storage, [run_name], [*flags, "--id", new_id])
    if _is_synced(storage, run_name):
        logger.error("W&B has deleted the run %s, so it continues as %s.", old_id, new_id)
        records.replace_run_id(storage, old_id, new_id)
    return output


def _read_run_id(run_name: str) -> str:
    """Return the ID in the name of a folder such as `offline-run-<time>-<id>`."""
    return run_name.split("-", 3)[-1]


def _is_synced(storage: Storage, run_name: str) -> bool:
    """Return whether W&B has marked an offline run as uploaded."""
    return any(name.endswith(SYNCED_SUFFIX) for name in storage.list_names("wandb", run_name))


def _run_wandb_sync(storage: Storage, run_names: Sequence[str], flags: Sequence[str]) -> str:
    """Run `wandb sync` and return its output.

    It uploads copies of the runs, whose markers are copied back even after an interrupt.

    A failure of the command is not raised. Without any output, the result is a text with its exit
    status.
    """
    command = [sys.executable, "-m", "wandb", "sync", *flags]
    with tempfile.TemporaryDirectory() as temporary_directory:
        root = Path(temporary_directory)
        for name in run_names:
            _copy_run(storage, name, root / name)
            _warn_of_missing_tables(storage, root / name)
            command.append(str(root / name))
        try:
            process = subprocess.run(
                command, capture_output=True, encoding="utf-8", errors="replace"
            )
        finally:
            for marker in root.glob(f"*/*{SYNCED_SUFFIX}"):
                path = storage.path("wandb", marker.parent.name, marker.name)
                storage.fs.pipe_file(path, marker.read_bytes())
    return f"{process.stdout}\n{process.stderr}".strip() or f"exit status {process.returncode}"


def _copy_run(storage: Storage, name: str, destination: Path) -> None:
    """Copy an offline run to a local folder, from which W&B can upload it."""
    source = storage.path("wandb", name)
    if storage.is_local:  # The logs include a link into the home of the user who made the run.
        shutil.copytree(source, destination, ignore=shutil.ignore_patterns("debug*.log"))
    else:
        storage.fs.get(f"{source}/", f"{destination}/", recursive=True)


def _warn_of_missing_tables(storage: Storage, run_folder: Path) -> None:
    """Say how to log the tables and images of a run again if `wandb sync` cannot find them."""
    if missing := list_missing_files(run_folder):
        logger.error(
            "%s: %d tables and images cannot be read, such as %s. W&B will lack them. To log them "
            "again, run `pixel-quorum aggregate out=%s tracking=online`.",
            run_folder.name,
            len(missing),
            missing[0],
            storage.out,
        )
