"""The one channel of warnings, which is the level WARNING of this package's loggers.

A warning says that a number may be wrong, or may be missing. A command prints it once, and repeats
it below its result. A failure from which the command recovers has the level ERROR, and any other
remark has the level INFO. These two are printed only where they occur.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from .credentials import redact_secrets

PACKAGE = "pixel_quorum"


def is_warning(record: logging.LogRecord) -> bool:
    """Check whether a record belongs to this channel, so that other handlers can leave it out."""
    return record.levelno == logging.WARNING and record.name.startswith(PACKAGE)


class _Collector(logging.Handler):
    """Keeps the text of each distinct warning, because a command reads its inputs repeatedly."""

    def __init__(self, *, prints: bool = False) -> None:
        super().__init__()
        self.addFilter(is_warning)
        self.messages: list[str] = []
        self._prints = prints

    def emit(self, record: logging.LogRecord) -> None:
        if (message := redact_secrets(record.getMessage())) not in self.messages:
            self.messages.append(message)
            if self._prints:
                print(f"warning: {message}", flush=True)


_printer = _Collector(prints=True)
_assumptions: list[str] = []


@contextmanager
def print_warnings() -> Iterator[None]:
    """Print and keep the warnings of one command, which may run inside another command."""
    logger = logging.getLogger(PACKAGE)
    outer_messages, is_nested = _printer.messages, _printer in logger.handlers
    _printer.messages = []
    _assumptions.clear()
    logger.addHandler(_printer)
    try:
        yield
    finally:
        _printer.messages = outer_messages
        if not is_nested:
            logger.removeHandler(_printer)


def list_given_warnings() -> list[str]:
    """Return the warnings that the current command has printed so far, in their order."""
    return list(_printer.messages)


def keep_assumption(line: str) -> None:
    """Keep a line on a guess that stands, which `repeat_warnings` states beside the result."""
    _assumptions.append(line)


def repeat_warnings() -> None:
    """Print the assumptions and the warnings of the current command again, below its result."""
    for line in (*dict.fromkeys(_assumptions), *(f"warning: {x}" for x in list_given_warnings())):
        print(line, flush=True)


@contextmanager
def collect_warnings(*logger_names: str) -> Iterator[list[str]]:
    """Yield a list that receives the warnings of some loggers, which are still printed."""
    collector, loggers = _Collector(), list(map(logging.getLogger, logger_names))
    for logger in loggers:
        logger.addHandler(collector)
    try:
        yield collector.messages
    finally:
        for logger in loggers:
            logger.removeHandler(collector)
