"""Collect what the user's code prints in an actor, so that the driver can show it.

The lines travel with the actor's reports. Ray's own forwarding needs a further process on each
node, and loses the last lines of a short run.
"""

import logging
import sys
import threading
from dataclasses import dataclass
from typing import Any, TextIO

WORKER_PREFIX = "worker: "
MAX_CHARACTERS = 2**20
"""The most output that one report carries."""


class WorkerOutput:
    """The text that has been written since the previous report, while `is_enabled` was true."""

    def __init__(self) -> None:
        self.is_enabled = False
        self._pieces: list[str] = []
        self._n_characters = 0
        self._lock = threading.RLock()

    def add(self, text: str) -> None:
        """Keep a text as far as the next report has room for it."""
        if self.is_enabled:
            with self._lock:
                if (room := MAX_CHARACTERS - self._n_characters) > 0:
                    self._pieces.append(text[:room])
                self._n_characters += len(text)

    def take_lines(self, *, is_last: bool = False) -> str:
        """Remove and return the finished lines. Of a progress bar, only the last state remains."""
        with self._lock:
            text = "".join(self._pieces)
            if (n_lost := self._n_characters - MAX_CHARACTERS) > 0:
                text += f"\n{n_lost:,} further characters are left out.\n"
            *lines, unfinished = (text + "\n" * is_last).split("\n")
            self._pieces, self._n_characters = [unfinished], len(unfinished)
        shown = (line.rstrip().rpartition("\r")[2] for line in lines)
        return "".join(f"{WORKER_PREFIX}{line}\n" for line in shown if line)


def capture_output() -> WorkerOutput:
    """Copy the standard streams for the rest of this process. Ray's log still gets everything."""
    # The driver has already logged our own warnings about the model and the data.
    logging.getLogger("pixel_quorum").addHandler(logging.StreamHandler(sys.stderr))
    output = WorkerOutput()
    for name in ("stdout", "stderr"):
        setattr(sys, name, _CopiedStream(getattr(sys, name), output))
    return output


@dataclass(eq=False)
class _CopiedStream:
    _stream: TextIO
    _output: WorkerOutput

    def write(self, text: str) -> int:
        n_written = self._stream.write(text)
        self._output.add(text)
        return n_written

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
