"""Errors that end a run from outside: Ctrl-C, the loss of Ray, and a failing store."""

from collections.abc import Iterator
from contextlib import contextmanager

from ...core.system.error_messages import format_one_line
from ...errors import RunError, UsageError


class ClusterLostError(RunError):
    """Ray has died during the run, so an orderly shutdown of Ray would hang."""


class RunStoppedError(RunError):
    """A signal or the time limit has stopped the run, and its finished images are saved."""


class RunInterruptedError(RunStoppedError):
    """Ctrl-C has stopped the run, and its finished images are saved."""


@contextmanager
def translate_write_errors(out: str) -> Iterator[None]:
    """Re-raise any error of the store in the block as a one-line `RunError`.

    `UsageError` and `RunError` pass through unchanged.
    """
    try:
        yield
    except UsageError, RunError:
        raise
    except Exception as error:  # Each store's client has exception classes of its own.
        cause = f"{type(error).__name__}: {format_one_line(error)}"
        raise RunError(
            f"out={out}: Rows cannot be committed to the run directory ({cause}). The rows written "
            "so far are kept. Fix the storage problem and run the same command again."
        ) from error
