"""Read byte ranges of local and remote files, and retry while the storage fails."""

import errno
import os
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import fsspec

from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.file_stamps import get_file_stamp
from ..core.system.pipe_permission import PIPE_PREFIX
from ..core.system.retry import call_with_retries
from ..errors import UsageError
from .locations import to_local_path
from .samples import StorageUnavailableError

RETRY_DELAYS_S: tuple[float, ...] = (0.5, 1, 2, 4, 8, 15)
"""The delays between attempts. About 30 seconds outlast a remount, a rename or a busy store.

Mounted file systems and fsspec's HTTP client do not retry, and s3fs gives up within seconds.
"""
READ_AHEAD_BYTES = 1537
"""The smallest read. It covers a tar header, the data of a small member and the next header, as
well as the byte before them, which tarfile reads to detect truncation."""
READ_AHEAD_GROWTH = 4
"""A read that continues the previous read fetches this many times as much, up to the stride."""
HTTP_PREFIXES = ("http://", "https://")
HTTP_TIMEOUT_S = 30
_LOCAL_STRIDE_BYTES = 1 << 20
_REMOTE_STRIDE_BYTES = 16 << 20
_PERMANENT_ERRORS = (ValueError, PermissionError, IsADirectoryError, NotADirectoryError)


class NotSeekableError(UsageError):
    """The members of an archive cannot be read by offset, so the archive has to be streamed."""


def request_http_headers(method: str, url: str, byte_range: str = "") -> Mapping[str, str] | None:
    """Send a `HEAD` or `GET` request, perhaps for a range such as `0-0`, without reading the body.

    Return the headers if the server answers with the whole file. Return None after any other answer
    or an error, which the caller meets again when it reads the file.
    """
    import requests

    headers = {"Accept-Encoding": "identity"}
    if byte_range:
        headers["Range"] = f"bytes={byte_range}"
    try:
        with requests.request(
            method, url, headers=headers, stream=True, timeout=HTTP_TIMEOUT_S
        ) as response:
            return response.headers if response.status_code == 200 else None
    except requests.RequestException:
        return None


def read_range(fs: fsspec.AbstractFileSystem, path: str, start: int, end: int) -> bytes:
    """Read exactly the bytes from `start` up to but excluding `end`, in a single request.

    Raises:
        ValueError: If the file is too short, or the server ignores range requests.
    """
    if start == end:  # Object stores reject a request for an empty range.
        return b""
    # hf:// reads through a file object, which would otherwise fetch 5 MB ahead.
    options = {"cache_type": "none"} if fs.protocol == "hf" else {}
    content: Any = fs.cat_file(path, start=start, end=end, **options)
    if len(content) != end - start:
        raise ValueError(
            f"{path}: Requested {end - start} bytes at offset {start}, but got {len(content)}. "
            "Check that the file is complete and that its server supports range requests."
        )
    return content


def read_with_retries[Result](action: Callable[[], Result], url: str) -> Result:
    """Run a read, and repeat it after each of `RETRY_DELAYS_S` while the storage fails.

    Raises:
        StorageUnavailableError: If the last attempt fails too, or a retry cannot help.
        ValueError: At once, if `action` raises it. It concerns the data, not the storage.
    """
    # A missing local file may return after a remount, but a missing remote object will not.
    is_local = to_local_path(url) is not None
    permanent = _PERMANENT_ERRORS if is_local else (*_PERMANENT_ERRORS, FileNotFoundError)
    try:
        return call_with_retries(
            action,
            delays_s=RETRY_DELAYS_S,
            is_transient=lambda error: not isinstance(error, permanent),
        )
    except ValueError:
        raise
    except Exception as error:  # Each storage client defines its own error types.
        cause = end_sentence(f"{type(error).__name__}: {format_one_line(error)}")
        raise StorageUnavailableError(
            f"{url} cannot be read now: {cause} Check the storage, then run again with "
            "retry=failed."
        ) from error


@dataclass
class RangeReader:
    """A file that is read at arbitrary offsets, with a read-ahead buffer.

    Attributes:
        stamp: A text that changes when the file changes.
        fetch: Reads the bytes from a start offset up to an end offset.
        stride: The number of bytes per read that suits a scan through the whole file.
    """

    size: int
    stamp: str
    fetch: Callable[[int, int], bytes]
    stride: int
    _buffer_offset: int = field(default=0, init=False)
    _buffer: bytes = field(default=b"", init=False)

    def read(self, offset: int, length: int) -> bytes:
        """Read bytes, from the buffer if it already holds them.

        Fewer than `length` bytes are returned at the end of the file.

        Raises:
            ValueError: If the file has become shorter than `size`.
        """
        length = max(0, min(length, self.size - offset))
        start = offset - self._buffer_offset
        if start >= 0 and start + length <= len(self._buffer):
            return self._buffer[start : start + length]
        is_sequential = 0 <= start <= len(self._buffer)
        read_ahead = min(READ_AHEAD_GROWTH * len(self._buffer), self.stride) if is_sequential else 0
        end = min(offset + max(length, read_ahead, READ_AHEAD_BYTES), self.size)
        self._buffer = self.fetch(offset, end) if end > offset else b""
        self._buffer_offset = offset
        if len(self._buffer) < length:
            raise ValueError(
                f"Only {len(self._buffer)} of {length} bytes could be read at byte {offset}. "
                "Check that no other program is changing the file."
            )
        return self._buffer[:length]


@dataclass
class RangeFile:
    """A `RangeReader` with a position, for libraries that take a file object."""

    reader: RangeReader
    position: int = 0

    def read(self, length: int) -> bytes:
        """Read bytes at the position, and advance the position."""
        content = self.reader.read(self.position, length)
        self.position += len(content)
        return content

    def seek(self, position: int) -> None:
        """Move to an offset from the start of the file."""
        self.position = position

    def tell(self) -> int:
        """Return the position."""
        return self.position


@contextmanager
def open_range_reader(url: str) -> Iterator[RangeReader]:
    """Open a local or remote shard for reading byte ranges.

    Raises:
        NotSeekableError: If the shard is a command, or its server does not serve byte ranges.
        UsageError: If the shard is not a regular file. The errors of the storage itself pass
            through unchanged.
    """
    if url.startswith(PIPE_PREFIX):
        raise NotSeekableError(f"{url} is a command, so it cannot be read by byte range.")
    path = to_local_path(url)
    if path is None:
        yield _build_remote_reader(url)
        return
    mode = os.stat(path).st_mode
    if not stat.S_ISREG(mode) and not stat.S_ISDIR(mode):  # Opening a FIFO would block.
        raise UsageError(f"dataset.shards: {url} is not a regular file. Give the path of a tar.")
    with open(path, "rb", buffering=0) as file:
        status = os.fstat(file.fileno())

        def fetch(start: int, end: int) -> bytes:
            """Read one byte range. Windows has no `os.pread`."""
            file.seek(start)
            return file.read(end - start)

        yield RangeReader(
            size=status.st_size,
            stamp=f"{status.st_size}-{status.st_mtime_ns}",
            fetch=fetch,
            stride=_LOCAL_STRIDE_BYTES,
        )


def _build_remote_reader(url: str) -> RangeReader:
    """Look up the size and stamp of a remote file, and return a reader that retries its reads.

    A server that ignores range requests or does not report the size raises NotSeekableError.
    """
    # fsspec would notice an ignored range only after it has loaded the whole file into memory.
    if url.startswith(HTTP_PREFIXES) and request_http_headers("GET", url, "0-0") is not None:
        raise NotSeekableError(f"dataset.shards: The server of {url} ignores range requests.")
    fs, path = fsspec.core.url_to_fs(url)
    info = fs.info(path)
    if info.get("type") == "directory":
        raise IsADirectoryError(errno.EISDIR, "Is a directory")
    if info.get("size") is None:
        raise NotSeekableError(f"dataset.shards: The server does not report the size of {url}.")

    def fetch(start: int, end: int) -> bytes:
        """Read one byte range, retrying while the storage fails."""
        return read_with_retries(lambda: read_range(fs, path, start, end), url)

    return RangeReader(info["size"], get_file_stamp(info), fetch, _REMOTE_STRIDE_BYTES)
