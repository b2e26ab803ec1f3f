"""Transfer a source from its start to its end, and find out whether it has changed."""

import io
import logging
import os
import re
import selectors
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from subprocess import PIPE, Popen, TimeoutExpired
from typing import Any, NamedTuple

from ...core.system.credentials import REDACTED, list_doubtful_words
from ...core.system.file_stamps import get_file_stamp
from ...core.system.pipe_permission import PIPE_PREFIX
from ..archive_names import find_named_archives, is_pipe
from ..byte_ranges import (
    HTTP_PREFIXES,
    HTTP_TIMEOUT_S,
    NotSeekableError,
    RangeFile,
    open_range_reader,
    request_http_headers,
)
from ..locations import to_local_path, translate_storage_errors

logger = logging.getLogger(__name__)

MAX_COMMAND_SILENCE_S = 300
"""A command may be silent for longer than a web server, because it may ask for a password."""


class SourceVersion(NamedTuple):
    """What can be known about a source without reading it.

    Attributes:
        stamp: A text that changes when the source changes. Most commands have none.
        size: The size of the source in bytes, or None if it is unknown.
    """

    stamp: str
    size: int | None


class StreamFailedError(OSError):
    """The program or server that delivers a stream has failed or fallen silent."""


def inspect_source(source: str) -> SourceVersion:
    """Look up the stamp and the size of a source. A command is not run.

    A command has the stamps of the local archives that it mentions.
    """
    if is_pipe(source):
        paths = filter(None, map(to_local_path, find_named_archives(source)))
        stamps = [inspect_source(path).stamp for path in paths if os.path.isfile(path)]
        return SourceVersion(" ".join(stamps), None)
    if source.startswith(HTTP_PREFIXES):
        headers = request_http_headers("HEAD", source) or request_http_headers("GET", source)
        if headers is not None:
            length = headers.get("Content-Length", "")
            size = int(length) if length.isdecimal() else None
            markers = {name: headers.get(name) for name in ("ETag", "Last-Modified")}
            return SourceVersion(get_file_stamp({"size": size, **markers}), size)
    with translate_storage_errors("dataset.shards", source), open_range_reader(source) as file:
        return SourceVersion(file.stamp, file.size)


@contextmanager
def open_stream(source: str) -> Iterator[Any]:
    """Open a source for reading from its start.

    The block must `read` the stream to its end, or raise an error.
    """
    with ExitStack() as stack:
        try:
            stream = RangeFile(stack.enter_context(open_range_reader(source)))
        except NotSeekableError:
            stream = stack.enter_context(_run(source) if is_pipe(source) else _download(source))
        yield stream


@contextmanager
def _download(url: str) -> Iterator[Any]:
    """Open the body of a web address, with a time limit on silence but not on the download."""
    import requests
    from urllib3.exceptions import HTTPError

    headers = {"Accept-Encoding": "identity"}
    try:
        with requests.get(url, headers=headers, stream=True, timeout=HTTP_TIMEOUT_S) as response:
            response.raise_for_status()
            yield response.raw
    except (requests.RequestException, HTTPError) as error:
        raise StreamFailedError(str(error)) from None


@contextmanager
def _run(command: str) -> Iterator[Any]:
    """Open the output of a `pipe:` command. Its messages are shown only if it fails."""
    with tempfile.TemporaryFile() as messages:
        shell_line = command.removeprefix(PIPE_PREFIX)
        with Popen(shell_line, shell=True, stdout=PIPE, stderr=messages) as process:
            stream: Any = process.stdout
            pipe = _TimedPipe(stream.raw, MAX_COMMAND_SILENCE_S)
            try:
                # Windows cannot wait for a pipe with a time limit.
                yield stream if os.name == "nt" else io.BufferedReader(pipe)
                process.wait()
            except BaseException as error:
                if not isinstance(error, Exception) or not _has_failed(process):
                    _kill_with_children(process)  # Leaving the block waits for the command.
                    raise
        if process.returncode:  # This is the cause of any error about incomplete data in the block.
            messages.seek(0)
            message = _hide_arguments(messages.read().decode(errors="replace"), command)
            cause = f"the command ended with exit status {process.returncode}"
            raise StreamFailedError(f"{cause}: {message}" if message else cause)


def _hide_arguments(messages: str, command: str) -> str:
    """Return the last line of a command's messages, without the arguments that it may repeat."""
    line = messages.strip().rpartition("\n")[2]
    pieces = {x for word in list_doubtful_words(command) for x in re.split("[:=?&@]", word)}
    for piece in sorted((x for x in pieces if len(x) > 3), key=len, reverse=True):
        line = line.replace(piece, REDACTED)
    return line


class _TimedPipe(io.RawIOBase):
    """The output of a process, which raises StreamFailedError after a time without any byte."""

    def __init__(self, pipe: io.FileIO, timeout_s: float):
        self._pipe = pipe
        self._timeout_s = timeout_s

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int | None:
        """Wait for some bytes, and warn of a long wait."""
        silent_s = 0.0
        with selectors.DefaultSelector() as selector:
            selector.register(self._pipe, selectors.EVENT_READ)
            while not selector.select(HTTP_TIMEOUT_S):
                silent_s += HTTP_TIMEOUT_S
                if silent_s >= self._timeout_s:
                    raise StreamFailedError(f"no data arrived for {silent_s:g} s")
                logger.error(
                    "The command has sent no data for %g s. It is stopped after %g s of silence.",
                    silent_s,
                    self._timeout_s,
                )
        return self._pipe.readinto(buffer)


def _kill_with_children(process: Popen) -> None:
    """Kill a shell and the programs that it has started, which a stall would keep alive."""
    import psutil  # It loads modules of the platform, which the Python API does not need.

    children = []
    with suppress(psutil.NoSuchProcess):
        children = psutil.Process(process.pid).children(recursive=True)
    process.kill()
    for child in children:
        with suppress(psutil.NoSuchProcess, psutil.AccessDenied):
            child.kill()


def _has_failed(process: Popen) -> bool:
    """Return whether a process ends with an error within a moment."""
    with suppress(TimeoutExpired):
        return process.wait(timeout=0.5) != 0
    return False
