"""Keep the warnings that some modules log, so that a result can repeat them."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager


class _Collector(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.messages: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Keep the text of a warning."""
        self.messages.append(record.getMessage())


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
