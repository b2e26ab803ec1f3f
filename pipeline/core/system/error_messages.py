"""Turn exceptions of other libraries into one-line error messages."""

from collections.abc import Iterator
from contextlib import contextmanager

from ...errors import RunError, UsageError
from .credentials import list_secret_values, redact_secrets

MAX_FOREIGN_MESSAGE_LENGTH = 500
"""The number of characters that are kept of another library's error message."""


def format_one_line(error: BaseException | str) -> str:
    """Return an error message without line breaks.

    Returns:
        The message on one line. The message of another library's exception is truncated, because
        it can be pages long, and is replaced by the exception's class name if it is empty.
    """
    line = " ".join(str(error).split())
    if isinstance(error, str | UsageError | RunError):
        return line
    # A secret that is cut off could no longer be recognised.
    line = redact_secrets(line, list_secret_values(in_error=True))
    return line[:MAX_FOREIGN_MESSAGE_LENGTH] or type(error).__name__


def end_sentence(text: str) -> str:
    """Make another library's message end like a sentence, so that advice can follow it."""
    return text if text.endswith((".", "?", "!")) else f"{text}."


@contextmanager
def translate_errors(context: str, fix: str = "") -> Iterator[None]:
    """Re-raise any exception of another library in the block as a one-line `UsageError`.

    `context` names the failed action, without a full stop, and `fix` is a sentence of advice.
    `UsageError` and `RunError` pass through unchanged.
    """
    try:
        yield
    except UsageError, RunError:
        raise
    except Exception as error:
        cause = getattr(error, "strerror", None) or format_one_line(error)
        raise UsageError(f"{context}: {end_sentence(cause)} {fix}".rstrip()) from None
