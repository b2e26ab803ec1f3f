"""Report a failure to write to an export's destination as one clear error."""

from collections.abc import Iterator
from contextlib import contextmanager

from ...core.storage import Storage
from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import RunError, UsageError


def write_file(destination: Storage, path: str, content: bytes) -> None:
    """Write a file at its full `path`, with retries, and raise `RunError` if that fails."""
    with wrap_write_errors(destination, path):
        destination.write_with_retries(path, content)


@contextmanager
def wrap_write_errors(destination: Storage, path: str) -> Iterator[None]:
    """Convert any exception but `UsageError` into `RunError`, as each store has its own types."""
    try:
        yield
    except UsageError:
        raise
    except Exception as error:
        raise RunError(
            f"to={destination.out}: The file {path} cannot be written: "
            f"{end_sentence(format_one_line(error))} Fix the cause and run the same command "
            "again, which keeps the finished maps."
        ) from None
