"""Watch `<out>/progress.json` while a run works, and pass its changes to the tracker.

This happens in a separate thread, so that a slow tracker or store never blocks the driver.
"""

import json
import threading
from collections.abc import Callable, Mapping
from typing import Any

from ...core.storage import Storage

POLL_INTERVAL_S = 5.0
STOP_TIMEOUT_S = 60.0
"""How long the tracker may take to accept the last update."""


def has_hanging_watcher() -> bool:
    """Return whether a thread that sends progress to W&B or TensorBoard has failed to stop."""
    return any(isinstance(x, ProgressWatcher) and x.was_abandoned for x in threading.enumerate())


class ProgressWatcher(threading.Thread):
    """A daemon thread that polls `progress.json`. Content from an earlier run is ignored.

    `on_progress` is called in this thread with the parsed file whenever it has changed.
    """

    def __init__(
        self,
        out: str,
        on_progress: Callable[[Mapping[str, Any]], None],
        interval_s: float = POLL_INTERVAL_S,
    ):
        super().__init__(name="tracking", daemon=True)
        self._storage = Storage(out)
        self._on_progress = on_progress
        self._interval_s = interval_s
        self._stop_requested = threading.Event()
        self._last_content = self._read_file()
        self.was_abandoned = False

    def run(self) -> None:
        """Poll until `stop` is called, and then once more to catch the final state."""
        while not self._stop_requested.wait(self._interval_s):
            self._poll()
        self._poll()

    def stop(self) -> bool:
        """Ask the thread to finish, and return whether it ended within `STOP_TIMEOUT_S`."""
        self._stop_requested.set()
        self.join(STOP_TIMEOUT_S)
        self.was_abandoned = self.is_alive()
        return not self.was_abandoned

    def _poll(self) -> None:
        """Call `on_progress` if the file has new content."""
        content = self._read_file()
        if content and content != self._last_content:
            self._last_content = content
            self._on_progress(json.loads(content))

    def _read_file(self) -> bytes:
        """Return the content of `progress.json`, or no bytes if it cannot be read."""
        try:
            content: Any = self._storage.fs.cat_file(self._storage.path("progress.json"))
        except Exception:  # The next poll retries a missing file or a store that is down.
            return b""
        return content
