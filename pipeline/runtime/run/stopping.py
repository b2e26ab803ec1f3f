"""Detect a request to stop a run in an orderly way: SIGTERM, Ctrl-C or the time limit."""

import math
import signal
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType
from typing import Any

from ...errors import RunError
from .child_signals import give_children_handlers
from .errors import RunInterruptedError, RunStoppedError
from .settings import ClusterSettings

DUPLICATE_SIGTERM_S = 2.0
"""A SIGTERM that follows another within this time is the same request.

Slurm's scancel signals every process of a job, and the job's script also forwards its own signal.
"""


@dataclass(eq=False, kw_only=True)
class StopSignal:
    """Records whether the run should stop. A second signal interrupts the run at once.

    Attributes:
        deadline: The value of `time.monotonic()` after which the run should stop.
        limit_s: The time limit that the deadline comes from, for messages.
    """

    signals: Sequence[int] = ()
    deadline: float = math.inf
    limit_s: float | None = None
    _signal_name: str | None = None
    _last_sigterm_at: float = -math.inf
    _is_preparing: bool = False

    @property
    def reason(self) -> str | None:
        """The cause of the stop as a phrase, such as `SIGTERM`, or None if the run may go on."""
        if self._signal_name is None and time.monotonic() > self.deadline:
            return f"the time limit of {self.limit_s:g} s"
        return self._signal_name

    def build_error(self, message: str) -> RunError:
        """Return the error with which a stopped run ends."""
        return (RunInterruptedError if self._signal_name == "Ctrl-C" else RunStoppedError)(message)

    def raise_before_work(self) -> None:
        """Raise `RunError` if a stop was requested before the workers have begun."""
        if self.reason is not None:
            raise self.build_error(
                f"The run was stopped by {self.reason} before its work began. Run the same command "
                "again."
            )

    @contextmanager
    def interrupt_preparation(self) -> Iterator[None]:
        """End a block at the first signal, because it holds no images that could be finished.

        Such a block may download a model, or wait minutes for a lock.
        """
        was_preparing, self._is_preparing = self._is_preparing, True
        try:
            if self._signal_name is not None:
                self.raise_before_work()
            yield
        except KeyboardInterrupt:
            self.raise_before_work()
            raise
        finally:
            self._is_preparing = was_preparing

    def install_handlers(self) -> None:
        """Make this object the handler of its signals, replacing the current handlers."""
        for number in self.signals:
            signal.signal(number, self._handle_signal)

    def _handle_signal(self, number: int, frame: FrameType | None) -> None:
        """Record the first signal, and raise `KeyboardInterrupt` on the second.

        A SIGTERM within `DUPLICATE_SIGTERM_S` of the previous SIGTERM is ignored as a duplicate.
        """
        name = "Ctrl-C" if number == signal.SIGINT else signal.Signals(number).name
        if number == signal.SIGTERM:
            previous_sigterm_at = self._last_sigterm_at
            self._last_sigterm_at = time.monotonic()
            if self._last_sigterm_at - previous_sigterm_at < DUPLICATE_SIGTERM_S:
                return
        if self._signal_name is not None:
            raise KeyboardInterrupt(name)
        self._signal_name = name
        if self._is_preparing:
            raise KeyboardInterrupt(name)  # It passes the handlers of ordinary errors.


@contextmanager
def listen_for_stop(settings: Mapping[str, Any]) -> Iterator[StopSignal]:
    """Watch for SIGTERM, Ctrl-C and the time limit, and restore the signal handlers afterwards.

    The stop is requested `cluster.grace_s` before the time limit, so that the grace period fits
    within the limit. Python delivers signals only to the main thread, so on any other thread only
    the time limit applies.
    """
    cluster: ClusterSettings = settings["cluster"]
    limit_s = cluster["time_limit_s"]
    deadline = math.inf if limit_s is None else time.monotonic() + limit_s - cluster["grace_s"]
    is_main_thread = threading.current_thread() is threading.main_thread()
    signals = (signal.SIGTERM, signal.SIGINT) if is_main_thread else ()
    stop = StopSignal(signals=signals, deadline=deadline, limit_s=limit_s)
    previous_handlers: dict[int, Any] = {number: signal.getsignal(number) for number in signals}
    stop.install_handlers()
    try:
        with give_children_handlers(previous_handlers):
            yield stop
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
