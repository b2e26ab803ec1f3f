"""Distinguish local paths from remote URLs, and explain the errors of either kind of storage."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from ..core.system.error_messages import format_one_line
from ..errors import StorageError, UsageError

_EXTRA_BY_PROTOCOL = {
    "s3": "s3",
    "s3a": "s3",
    "gs": "gcs",
    "gcs": "gcs",
    "az": "azure",
    "abfs": "azure",
    "http": "http",
    "https": "http",
}
"""The optional dependency group of this package that each protocol needs."""


def to_local_path(url: str) -> str | None:
    """Convert a path or `file://` URL into an absolute path. Any other URL gives None."""
    is_local = url.startswith(("file://", "local://")) or "://" not in url
    if "::" in url or not is_local:
        return None
    path = url.removeprefix("file://").split("://")[-1]
    return os.path.abspath(os.path.expanduser(path))


@contextmanager
def translate_storage_errors(option: str, url: str) -> Iterator[None]:
    """Turn any error in the `with` block into a one-line StorageError with a fix.

    Every exception type is caught, because each storage client defines its own types.
    """
    try:
        yield
    except UsageError:
        raise
    except Exception as error:
        raise StorageError(f"{option}: {_describe_storage_error(error, option, url)}") from None


def _describe_storage_error(error: Exception, option: str, url: str) -> str:
    """Return sentences with the cause and the fix for an error that occurred while reading."""
    if isinstance(error, FileNotFoundError):
        return _describe_missing_file(error, option, url)
    if isinstance(error, ImportError):
        protocol = url.split("://")[0].rpartition("::")[2]
        extra = _EXTRA_BY_PROTOCOL.get(protocol)
        fix = (
            f"Run `pip install 'pixel-quorum[{extra}]'`"
            if extra
            else "Install or repair that package"
        )
        return (
            f"{url} needs a missing package, or a package that cannot be imported "
            f"({format_one_line(error)}). {fix}."
        )
    if isinstance(error, IsADirectoryError | PermissionError | NotADirectoryError):
        reason = error.strerror or format_one_line(error)
        return f"{url} cannot be read: {reason}. Check the path and its permissions."
    if "Protocol not known" in str(error):
        return f"{url} has an unknown protocol. Use a local path, s3://, gs://, hf:// or https://."
    reason = format_one_line(error).rstrip(".")
    return (
        f"{url} cannot be read: {reason}. Check that the file is intact. If it is remote, also "
        "check the URL, the network and your credentials."
    )


def _describe_missing_file(error: FileNotFoundError, option: str, url: str) -> str:
    """Return the cause and the fix for a file that the storage reports as missing."""
    detail = ""
    if to_local_path(url) is None:
        # fsspec's HTTP client reports an unreachable server as "not found". The real error is
        # attached as the cause.
        cause = error.__cause__ if isinstance(error.__cause__, Exception) else error
        detail = f" ({format_one_line(cause)})"
    fix = f"Write several paths as a list: '{option}=[{url}]'." if "," in url else "Check the path."
    return f"{url} does not exist{detail}. {fix}"
