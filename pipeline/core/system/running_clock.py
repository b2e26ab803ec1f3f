"""Measure timeouts without the time in which this process was suspended.

Slurm may suspend a job for hours, and so may Ctrl-Z. `time.monotonic` goes on meanwhile, so all
timeouts would expire at the moment at which the process continues.
"""

import threading
import time

MAX_PAUSE_S = 5.0


class RunningClock:
    """A monotonic clock for an owner that reads it every few seconds while it waits for something.

    A longer pause between two readings counts as `MAX_PAUSE_S`.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last_read_at = time.monotonic()
        self._omitted_s = 0.0

    def read(self) -> float:
        """Return `time.monotonic()`, minus the pauses since this clock was created."""
        with self._lock:
            now = time.monotonic()
            self._omitted_s += max(0.0, now - self._last_read_at - MAX_PAUSE_S)
            self._last_read_at = now
            return now - self._omitted_s
