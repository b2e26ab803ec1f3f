"""Keep a run's handling of signals from the processes that the user's code starts.

`multiprocessing.Pool` ends its children with SIGTERM, and waits for them. They would never end with
a handler that only notes the signal, or with the blocked signal of an embedded Ray.
"""

import faulthandler
import os
import signal
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

STDERR_DESCRIPTOR = 2
_CHILD_HANDLERS: dict[int, Any] = {}
_FORKING_THREAD = threading.local()


@contextmanager
def give_children_handlers(handlers: Mapping[int, Any]) -> Iterator[None]:
    """Install some handlers in each child that is forked during a block. An outer block wins."""
    added = {number: x for number, x in handlers.items() if number not in _CHILD_HANDLERS}
    _CHILD_HANDLERS.update(added)
    try:
        yield
    finally:
        for number in added:
            _CHILD_HANDLERS.pop(number, None)


def give_sigterm_to_children() -> None:
    """In a worker, let SIGTERM end each child of this thread and of the threads that it starts.

    A worker whose signal was blocked still survives it, through a handler that only writes to Ray's
    log. No new program inherits a handler, and faulthandler installs one outside the main thread.
    """
    _CHILD_HANDLERS[signal.SIGTERM] = signal.SIG_DFL
    if signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, ()):
        faulthandler.register(signal.SIGTERM, STDERR_DESCRIPTOR, all_threads=False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


def _hold_signals() -> None:
    """Python would drop a signal that reaches the child before it has its handlers."""
    numbers = set(_CHILD_HANDLERS)
    _FORKING_THREAD.held = numbers - signal.pthread_sigmask(signal.SIG_BLOCK, numbers)


def _release_signals() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, getattr(_FORKING_THREAD, "held", ()))


def _install_child_handlers() -> None:
    for number, handler in _CHILD_HANDLERS.items():
        signal.signal(number, handler or signal.SIG_DFL)
    _release_signals()
    _CHILD_HANDLERS.clear()


if hasattr(os, "register_at_fork"):  # Outside a run, these hooks change nothing.
    os.register_at_fork(
        before=_hold_signals,
        after_in_parent=_release_signals,
        after_in_child=_install_child_handlers,
    )
