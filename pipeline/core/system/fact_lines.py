"""Lay out the facts with which a command begins, so that its assumptions stand out."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from .credentials import redact_secrets

ASSUMED = "ASSUMED"
_withheld: ContextVar[list[str] | None] = ContextVar("withheld_facts", default=None)


def print_facts(text: str) -> None:
    """Say how a command has read its inputs, unless `withhold_facts` is in effect."""
    if (withheld := _withheld.get()) is None:
        print(text, flush=True)
    elif text not in withheld:
        withheld.append(text)


@contextmanager
def withhold_facts() -> Iterator[list[str]]:
    """Yield a list that receives the facts of a block, for a command that repeats known ones."""
    with _withheld.set(withheld := []):
        yield withheld


def format_assumption(advice: str) -> str:
    """Return the mark that follows an assumed fact. `advice` names the setting that replaces it."""
    return f"[{ASSUMED}: {advice}]"


def format_block(headline: str, facts: Iterable[tuple[str, str]]) -> str:
    """Put each fact that has a text on an indented line below the headline.

    The result has no credentials and no control characters.
    """
    lines = [headline, *(f"  {title}: {text}" for title, text in facts if text)]
    return "\n".join(_escape_controls(redact_secrets(line)) for line in lines)


def _escape_controls(line: str) -> str:
    """Escape the characters of file names that would break a line or act on a terminal."""
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in line)
