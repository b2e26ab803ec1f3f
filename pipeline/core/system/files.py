"""Write local files atomically, and test whether a directory is writable."""

import errno
import os
import tempfile
import uuid
from contextlib import suppress

UNSUPPORTED_ERRNOS = {
    errno.EINVAL,
    errno.ENOSYS,
    errno.ENOTSUP,
    errno.EOPNOTSUPP,
    errno.EPERM,
    errno.EACCES,
}
"""The error codes with which Windows shares and mounted drives reject unsupported operations."""
DISK_ERRNOS = {
    errno.ENOSPC,
    errno.EDQUOT,
    errno.EROFS,
    errno.EACCES,
    errno.EPERM,
    errno.EIO,
    errno.ESTALE,
    errno.ENOTCONN,
    errno.EMFILE,
    errno.ENFILE,
}
"""The error codes of problems that the user has to fix on the machine, such as a full disk."""


def write_atomically(path: str, content: bytes, *, exclusive: bool = False) -> None:
    """Write a file durably, so that readers see either all of it or none of it.

    The content goes to a hidden temporary file, which is synced and then renamed. Missing parent
    directories are created. With `exclusive`, an existing file raises `FileExistsError`, so exactly
    one of several concurrent writers succeeds.
    """
    directory, name = os.path.split(path)
    directory = directory or os.curdir
    os.makedirs(directory, exist_ok=True)
    temporary_path = os.path.join(directory, f".{name}.{uuid.uuid4().hex}")
    try:
        with open(temporary_path, "wb") as file:
            file.write(content)
            file.flush()
            _sync_descriptor(file.fileno())
        if exclusive:
            _link_exclusively(temporary_path, path)
        else:
            os.replace(temporary_path, path)
    except OSError as error:
        if error.errno and not error.filename:
            error.filename = path  # The error of a full disk does not name the file.
        raise
    finally:
        with suppress(FileNotFoundError):
            os.unlink(temporary_path)
    _sync_directory(directory)


def is_writable(directory: str) -> bool:
    """Test a directory by writing a temporary file, which also detects full and read-only disks.

    If the directory does not exist, its closest existing ancestor is tested.
    """
    existing = os.path.abspath(directory)
    # On Windows, even the root may be missing, if the path names a drive that does not exist.
    while not os.path.lexists(existing) and existing != os.path.dirname(existing):
        existing = os.path.dirname(existing)
    try:
        with tempfile.TemporaryFile(dir=existing, buffering=0) as file:
            return file.write(bytes(4096)) == 4096
    except OSError:
        return False


def _sync_descriptor(descriptor: int) -> None:
    """Flush an open file to the disk, if the file system supports that."""
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in UNSUPPORTED_ERRNOS:
            raise


def _sync_directory(directory: str) -> None:
    """Flush a directory's entries to the disk, so that a rename survives a power failure."""
    try:
        descriptor = os.open(directory, os.O_RDONLY)
    except PermissionError:  # The directory is not readable, or this is Windows.
        return
    try:
        _sync_descriptor(descriptor)
    finally:
        os.close(descriptor)


def _link_exclusively(source: str, destination: str) -> None:
    """Make `source` available as `destination`, or raise FileExistsError if that exists."""
    try:
        os.link(source, destination)
    except FileExistsError, FileNotFoundError:
        raise
    except OSError:  # exFAT, Windows shares and mounted drives have no hard links.
        _rename_exclusively(source, destination)


def _rename_exclusively(source: str, destination: str) -> None:
    """Reserve `destination` with an empty file, and then rename `source` over it.

    Raises:
        FileExistsError: If `destination` already exists.
        OSError: If the renaming fails. The empty file is then removed.
    """
    os.close(os.open(destination, os.O_CREAT | os.O_EXCL | os.O_WRONLY))
    try:
        os.replace(source, destination)
    except OSError:
        os.unlink(destination)
        raise
