"""Announce a block of the calling thread that takes long."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

SILENT_S = 3.0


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
