"""Keep the tables and images of a W&B run in its folder, so that any machine can upload them.

By itself, W&B stages these files in the user's home and records their absolute paths. It deletes
them after an upload, even after one that failed.
"""

import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .wandb_internals import STAGING_FOLDER, replace_staged_paths

logger = logging.getLogger(__name__)

DATA_VARIABLE = "WANDB_DATA_DIR"
KEPT_FOLDER = "artifacts/kept"


@contextmanager
def keep_staged_files(run_folder: Path) -> Iterator[None]:
    """Let W&B stage files in a run's folder inside this block, and keep each of them."""
    previous = os.environ.get(DATA_VARIABLE)
    os.environ[DATA_VARIABLE] = str(run_folder)
    try:
        yield
    finally:
        if previous is None:
            del os.environ[DATA_VARIABLE]
        else:
            os.environ[DATA_VARIABLE] = previous
        kept_folder = run_folder / KEPT_FOLDER
        kept_folder.mkdir(parents=True, exist_ok=True)
        for staged in (run_folder / STAGING_FOLDER).glob("*"):
            with suppress(FileNotFoundError):  # An online run has uploaded the file already.
                # W&B lets only a pod's own user read the file.
                staged.chmod(kept_folder.stat().st_mode & 0o666)
                _link_or_copy(staged, kept_folder / staged.name)


def relocate_staged_files(run_folder: Path) -> None:
    """Make a disposable copy of a run refer to the staged files in that copy."""
    missing: list[str] = []

    def relocate(path: str) -> str:
        try:
            return str(_find_or_copy(Path(path), run_folder))
        except (FileNotFoundError, PermissionError):
            missing.append(path)
            return path

    for log in run_folder.glob("*.wandb"):
        missing.clear()
        try:
            log.write_bytes(replace_staged_paths(log.read_bytes(), relocate))
        except ValueError as error:
            logger.warning("%s: %s Its tables may be missing in W&B.", log.name, error)
        if missing:
            logger.warning(
                "%s: %d tables and images cannot be read, such as %s. If W&B lacks them, delete "
                "<out>/wandb-runs, and run `pixel-quorum aggregate` and `sync` again.",
                log.name,
                len(missing),
                missing[0],
            )


def _link_or_copy(source: Path, destination: Path) -> None:
    if not destination.exists():
        try:
            destination.hardlink_to(source)
        except OSError:  # Not every file system has links.
            shutil.copyfile(source, destination)


def _find_or_copy(staged: Path, run_folder: Path) -> Path:
    """Return a staged file's path in a run's folder, after copying it there if necessary."""
    for folder in (KEPT_FOLDER, STAGING_FOLDER):
        if (path := run_folder / folder / staged.name).is_file():
            return path
    (run_folder / KEPT_FOLDER).mkdir(parents=True, exist_ok=True)
    return shutil.copyfile(staged, run_folder / KEPT_FOLDER / staged.name)
