"""Make standard output and standard error safe for long-running commands, and report delays."""

import os
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, TextIO

from .credentials import redact_secrets

SLOW_STEP_S = 3.0
PROGRESS_INTERVAL_S = 10.0
SILENT_S = 3.0


class ProgressLines:
    """Prints how far some consecutive steps have come, once they take longer than `SLOW_STEP_S`."""

    def __init__(self) -> None:
        self._due_at: float | None = None

    def __call__(self, step: str, share: float) -> None:
        """Take the name of the current step, and the share of it that is done."""
        now = time.monotonic()
        if self._due_at is None:
            self._due_at = now + SLOW_STEP_S
        if now >= self._due_at and share < 1:
            print(f"{step}: {share:.0%} ...", file=sys.stderr, flush=True)
            self._due_at = now + PROGRESS_INTERVAL_S


@contextmanager
def announce_if_slow(message: str, file: TextIO | None = None) -> Iterator[None]:
    """Print a message once a block has run for a few seconds."""

    def announce() -> None:  # The API recognises our output by the module that prints it.
        print(message, file=file, flush=True)

    timer = threading.Timer(SILENT_S, announce)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


def guard_output() -> None:
    """Wrap `sys.stdout` and `sys.stderr` so that they hide credentials and survive I/O errors.

    A job stores its results in files, so a closed terminal or a full log disk must not end it.
    """
    # A daemon may start with the standard descriptors closed. They are filled with /dev/null,
    # because otherwise the next file that is opened would receive the output.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) < 3:
        os.set_inheritable(descriptor, True)
    null_stream = os.fdopen(descriptor, "w", encoding="utf-8")
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if not isinstance(stream, GuardedStream):
            setattr(sys, name, GuardedStream(stream or null_stream))


@dataclass(eq=False)
class GuardedStream:
    """A wrapper of a text stream that redacts credentials and survives write errors."""

    _stream: TextIO

    def write(self, text: str) -> int:
        """Write text with its credentials redacted. After an I/O error, output is discarded.

        Characters that the stream cannot encode are escaped. The result is always `len(text)`.
        """
        safe_text = redact_secrets(text)
        try:
            try:
                self._stream.write(safe_text)
            except UnicodeEncodeError as error:
                escaped = safe_text.encode(error.encoding, "backslashreplace")
                self._stream.write(escaped.decode(error.encoding))
        except OSError as error:
            self._discard_further_output(error)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Write several strings, as `write` does."""
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        """Flush the stream. After an I/O error, all further output is discarded."""
        try:
            self._stream.flush()
        except OSError as error:
            self._discard_further_output(error)

    def _discard_further_output(self, error: OSError) -> None:
        """Redirect the stream to /dev/null after its reader has left or its disk has filled up."""
        descriptor = os.open(os.devnull, os.O_WRONLY)
        os.dup2(descriptor, self._stream.fileno())
        os.close(descriptor)
        if not isinstance(error, BrokenPipeError) and self is not sys.stderr:
            message = f"The output cannot be written: {error.strerror}. The job continues."
            print(message, file=sys.stderr)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
