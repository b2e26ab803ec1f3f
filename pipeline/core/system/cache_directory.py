"""Locate the cache directory, and its folder that only the user can read."""

import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path

from ...errors import UsageError


def get_cache_directory(kind: str = "index") -> Path:
    """Return the subfolder `kind` of Pixel Quorum's cache, which may not exist yet.

    The cache is `$PIXEL_QUORUM_CACHE`, or else lies in the user's cache directory.
    """
    if configured := os.environ.get("PIXEL_QUORUM_CACHE"):
        return Path(configured) / kind
    user_cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return Path(user_cache) / "pixel-quorum" / kind


def open_private_directory() -> Path:
    """Create and return the folder for the user's code, which no other user can read or change.

    It is in the temporary directory if the cache cannot hold such a folder.
    """
    if not hasattr(os, "getuid"):  # Windows protects the user's whole home.
        (directory := get_cache_directory("code").absolute()).mkdir(parents=True, exist_ok=True)
        return directory
    name = f"code-{os.getuid()}"
    in_cache = get_cache_directory(name).absolute()
    for directory in (in_cache, Path(tempfile.gettempdir(), f"pixel-quorum-{name}")):
        with suppress(OSError):
            directory.mkdir(0o700, parents=True, exist_ok=True)
            status = directory.lstat()
            is_private = status.st_uid == os.getuid() and status.st_mode & 0o077 == 0
            if is_private and stat.S_ISDIR(status.st_mode) and os.access(directory, os.W_OK):
                return directory
    raise UsageError(
        f"{in_cache} cannot keep your code from other users. Set the environment variable "
        "PIXEL_QUORUM_CACHE to a writable directory of your own."
    )
