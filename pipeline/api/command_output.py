"""Decide which lines of a command reach the caller of a Python function."""

import logging
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO

from ..core.system.credentials import redact_secrets
from ..core.system.logged_warnings import PACKAGE, is_warning, print_warnings
from ..runtime.run.workers.worker_output import WORKER_PREFIX

REPORT_PREFIX = "report: "
ALWAYS_SHOWN = ("warning:", "labels:", WORKER_PREFIX)


class CommandOutput:
    """Prints a command's lines. Without `verbose`, only warnings and the user's output remain.

    Attributes:
        report: The report that the command has named, if any.
        last_lines: The end of the output, which has the error of a command's own process.
    """

    def __init__(self, *, verbose: bool):
        self.verbose = verbose
        self.report = ""
        self.last_lines = deque[str](maxlen=20)
        self._warnings: set[str] = set()

    def add_line(self, line: str, stream: TextIO) -> None:
        """Take a line with its line break, and write it to the stream if it is to be shown."""
        self.last_lines.append(line)
        if line.startswith(REPORT_PREFIX):
            self.report = line.removeprefix(REPORT_PREFIX).strip()
        if self.verbose or (line.startswith(ALWAYS_SHOWN) and line not in self._warnings):
            print(line, end="", file=stream, flush=True)
        if line.startswith("warning:"):  # Its repetition belongs to the table, which is hidden.
            self._warnings.add(line)

    @contextmanager
    def filter_own_lines(self) -> Iterator[None]:
        """Take what our own code prints and logs during a block, for a command in this process."""
        stdout: Any = _SharedStream(sys.stdout, self)
        stderr: Any = _SharedStream(sys.stderr, self)
        logger, handler = logging.getLogger(PACKAGE), _PrintingHandler()
        with (
            redirect_stdout(stdout),
            redirect_stderr(stderr),
            print_warnings(),
            ExitStack() as undo,
        ):
            undo.callback(logger.setLevel, logger.level)
            undo.callback(setattr, logger, "propagate", logger.propagate)
            undo.callback(logger.removeHandler, handler)
            logger.setLevel(logging.INFO)
            logger.propagate = False
            logger.addHandler(handler)
            yield


class _SharedStream:
    """Hands our own text to a `CommandOutput`. That of the user and of a debugger passes."""

    def __init__(self, stream: TextIO, output: CommandOutput):
        self._stream = stream
        self._output = output
        self._unfinished_line = ""

    def write(self, text: str) -> int:
        if not _is_called_by_our_code():
            return self._stream.write(text)
        *lines, self._unfinished_line = (self._unfinished_line + text).split("\n")
        for line in lines:
            self._output.add_line(redact_secrets(f"{line}\n"), self._stream)
        return len(text)

    def isatty(self) -> bool:
        """Keep our code from drawing a progress bar across the user's output."""
        return not _is_called_by_our_code() and self._stream.isatty()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


class _PrintingHandler(logging.Handler):
    """Prints each distinct remark and failure once. Warnings have their own channel."""

    def __init__(self) -> None:
        super().__init__()
        self._printed: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        if not is_warning(record) and (message := self.format(record)) not in self._printed:
            self._printed.add(message)
            print("warning: " * (record.levelno > logging.WARNING) + message)


def _is_called_by_our_code() -> bool:
    """Check who has called the function that calls this one."""
    caller = sys._getframe(1).f_back
    return caller is not None and str(caller.f_globals.get("__name__")).startswith(f"{PACKAGE}.")
