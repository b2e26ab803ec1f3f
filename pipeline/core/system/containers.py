"""Explain paths that cannot be written, and find those that vanish with our container."""

import os
import sys
import tempfile
from pathlib import Path

from ...errors import UsageError
from .platforms import get_user_id

IMAGE_MARKER = Path(sys.prefix, "in-container")
"""The Dockerfile creates this file. Other containers may be lasting workplaces."""


def is_in_image() -> bool:
    """Return whether this process runs in a container of our image."""
    return IMAGE_MARKER.exists()


def find_existing_ancestor(location: str) -> Path | None:
    """Return a local path itself or its closest ancestor that exists, or None for a remote URL."""
    if "://" in location and not location.startswith("file://"):
        return None
    path = Path(location.removeprefix("file://")).absolute()
    return next(filter(os.path.exists, (path, *path.parents)), path)


def explain_unwritable(location: str) -> str:
    """Return the cause and the remedy if the mount or the permissions protect a directory."""
    directory = find_existing_ancestor(location)
    if directory is None or not directory.is_dir() or os.access(directory, os.W_OK | os.X_OK):
        return ""
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        fix = "Mount a writable volume there, or choose" if is_in_image() else "Choose"
        return f"{directory} is on a read-only file system. {fix} another path."
    owner, user = directory.stat().st_uid, get_user_id()
    cause = f"User {user} may not write to {directory}, which belongs to user {owner}."
    if not is_in_image() or owner == user:
        return f"{cause} Change its permissions, or choose another path."
    if vanishes_with_container(location):
        return f"{cause} Choose a path on a mounted volume, such as /data."
    return (
        f"{cause} Start the container as a user who may, with `docker run --user {owner}` or "
        "submit.run_as_user, or change the directory's permissions."
    )


def vanishes_with_container(location: str) -> bool:
    """Return whether a path lies in our container's own file system or memory, and on no volume."""
    if not is_in_image() or (existing := find_existing_ancestor(location)) is None:
        return False
    import psutil

    file_systems = {Path(x.mountpoint): x.fstype for x in psutil.disk_partitions(all=True)}
    path = existing.resolve()
    mount = next((x for x in (path, *path.parents) if x in file_systems), Path("/"))
    return mount == Path("/") or file_systems[mount] == "tmpfs"


def require_temporary_directory() -> None:
    """Raise `UsageError` without a temporary directory, which PyTorch, Ray and W&B all need."""
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        fix = ", or mount /tmp, as with `docker run --tmpfs /tmp`" if is_in_image() else ""
        raise UsageError(
            "There is no temporary directory, because /tmp and its alternatives are read-only or "
            f"full. Set TMPDIR to an existing directory that you can write to{fix}."
        ) from None
