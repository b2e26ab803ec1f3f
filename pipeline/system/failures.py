"""What people read: errors in one line, reasons of failed rows grouped, and nothing secret.

Whatever a run records or prints goes through `redacted`. Credentials come in URLs (user:password@,
signatures), in settings called so, and from the environment, where a variable's name tells.
"""

import logging
import os
import random
import re
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO, TypeVar
from urllib.parse import quote

from pipeline.errors import RunError, UsageError

logger = logging.getLogger(__name__)

Result = TypeVar("Result")
PAUSES_S: Sequence[float] = (0.5, 1, 2, 4)
"""Seconds between tries: a busy store or a network's hiccup passes."""
LASTING = (
    UsageError,
    FileExistsError,
    FileNotFoundError,
    PermissionError,
    IsADirectoryError,
    NotADirectoryError,
)
"""Errors that another try will meet again."""
SHOWN = 3
"""Reasons that are named, the most frequent ones."""
LONGEST = 240
"""Characters of a reason."""
MOST = 500
"""Characters of an error that somebody else has worded."""


def one_line(said: BaseException | str) -> str:
    """What an error or a program says, without line breaks. Errors that are not ours may go on for
    pages, which are cut, or say nothing but their class."""
    line = " ".join(str(said).split())
    if isinstance(said, str | UsageError | RunError):
        return line
    return line[:MOST] or type(said).__name__


@contextmanager
def failing(what: str, fix: str = "") -> Iterator[None]:
    """In the block, errors that are not ours end it in one line: what failed, why, and the fix."""
    try:
        yield
    except (UsageError, RunError):
        raise
    except Exception as error:
        said = getattr(error, "strerror", None) or one_line(error)
        raise UsageError(f"{what}: {said}{fix and '; '}{fix}") from None


def retried(
    action: Callable[[], Result],
    *,
    pauses_s: Sequence[float] | None = None,
    passes: Callable[[Exception], bool] = lambda error: (
        not isinstance(error, LASTING) and "Credentials" not in type(error).__name__
    ),
) -> Result:
    """Do it, and again after each of the pauses (PAUSES_S, if none are given) where its error
    `passes` perhaps.

    Every Exception counts, since stores' clients have errors of their own.
    """
    for pause in PAUSES_S if pauses_s is None else pauses_s:
        try:
            return action()
        except Exception as error:
            if not passes(error):
                raise
            wait = pause * random.uniform(0.5, 1.5)  # others wait for the same store
            said = one_line(error)
            logger.warning("%s: %s; trying again in %.1f s", type(error).__name__, said, wait)
            time.sleep(wait)
    return action()


def reasons(failures: Mapping[str, int]) -> list[tuple[str, Counter[str]]]:
    """What is common to some reasons, and these with their rows; most rows first."""
    by_common: dict[str, Counter[str]] = {}
    for reason, rows in failures.items():
        by_common.setdefault(_common(reason), Counter())[reason] += rows
    return sorted(by_common.items(), key=lambda pair: -pair[1].total())


def grouped(failures: Mapping[str, int]) -> str:
    """The most frequent reasons with their counts, in one line; of those that differ in what is one
    image's own, one that is whole."""
    found = [alike for _, alike in reasons(failures)]
    shown = []
    for alike in found[:SHOWN]:
        example = one_line(min(alike, key=lambda reason: (-alike[reason], reason)))
        said = example if len(example) <= LONGEST else f"{example[: LONGEST - 3]}..."
        shown.append(f"{said} ({alike.total()}{' such' if len(alike) > 1 else ''})")
    rest = sum(alike.total() for alike in found[SHOWN:])
    return "; ".join([*shown, f"others ({rest})"] if rest else shown)


def told(failures: Mapping[str, int], rows: int) -> str:
    """A line of it: how many of all rows, and why; empty where none failed."""
    failed = sum(failures.values())
    return f"{failed} of {rows} rows failed: {grouped(failures)}" if failed else ""


def _common(reason: str) -> str:
    """Without what is one image's own: quoted text, paths, numbers."""
    plain = re.sub(r"'[^']*'|\"[^\"]*\"|\S*/\S*", "...", one_line(reason))
    plain = re.sub(r"\b0x[0-9a-f]+\b|\b\d+(\.\d+)?\b", "#", plain)
    return plain if len(plain) <= LONGEST else f"{plain[: LONGEST - 3]}..."


HIDDEN = "***"
SHORTEST = 8
"""Characters of an environment's value from which it is looked for; shorter ones are words."""

_NAME = (
    r"(?:secret|password|passwd|token|credentials?|signature|api[_-]?key|access[_-]?key(?:[_-]?id)?"
    r"|private[_-]?key|account[_-]?key|connection[_-]?string)"
)
_NAMED = re.compile(rf"(?:^|[._-]){_NAME}$", re.IGNORECASE)
_USER = re.compile(r"(?<=://)(?:[^\s/@:'\"\[]*:(?!\d+/)[^\s@'\"]*|[^\s/@:'\"]{16,})@")
_VALUE = re.compile(rf"((?:{_NAME}|[?&]sig)['\"]?=['\"]?)[^\s&;,'\"\])}}]+", re.IGNORECASE)


def redacted(value: Any, secrets: Sequence[str] | None = None) -> Any:
    """The same text, mapping or list, nested ones too, with *** in place of what is secret.

    `secrets`: values to look for, those of the environment if none are given.
    """
    if secrets is None:
        found = {v for k, v in os.environ.items() if _NAMED.search(k) and len(v) >= SHORTEST}
        secrets = sorted(found | {quote(v, safe="") for v in found}, key=len, reverse=True)
    if isinstance(value, str):
        text = _VALUE.sub(rf"\g<1>{HIDDEN}", _USER.sub(f"{HIDDEN}@", value))
        for secret in secrets:  # the longest first, which others may be a part of
            text = text.replace(secret, HIDDEN)
        return text
    if isinstance(value, Mapping):
        shown = {}
        for key, one in value.items():
            hidden = one and isinstance(one, str) and _NAMED.search(str(key))
            shown[key] = HIDDEN if hidden else redacted(one, secrets)
        return shown
    return [redacted(one, secrets) for one in value] if isinstance(value, list | tuple) else value


def guard_output() -> None:
    """From here on nothing secret is printed by this process, nor logged to its output; and no job
    ends because that cannot be written, whose results lie elsewhere."""
    while (handle := os.open(os.devnull, os.O_RDWR)) < 3:  # closed, as daemons are started: a file
        os.set_inheritable(handle, True)  # of ours would be taken for the output
    nobody = os.fdopen(handle, "w", encoding="utf-8")
    for name in ("stdout", "stderr"):
        if not isinstance(stream := getattr(sys, name), Guarded):
            setattr(sys, name, Guarded(stream or nobody))


@dataclass(eq=False)
class Guarded:
    """A text stream like another, behind `redacted`, that never fails."""

    _stream: TextIO

    def write(self, text: str) -> int:
        """Write what may be seen of it; the length that was given counts as written."""
        said = redacted(text)
        try:
            try:
                self._stream.write(said)
            except UnicodeEncodeError as error:  # a terminal that has not all letters
                known = said.encode(error.encoding, "backslashreplace")
                self._stream.write(known.decode(error.encoding))
        except OSError as error:
            self._unread(error)
        return len(text)

    def flush(self) -> None:
        """Python calls it once more at the very end."""
        try:
            self._stream.flush()
        except OSError as error:
            self._unread(error)

    def _unread(self, error: OSError) -> None:
        """Whoever reads may leave early, as `head` does or a terminal that is closed, and a log's
        disk may be full: the job goes on and prints to nobody."""
        handle = os.open(os.devnull, os.O_WRONLY)
        os.dup2(handle, self._stream.fileno())
        os.close(handle)
        if not isinstance(error, BrokenPipeError) and self is not sys.stderr:
            print(f"the output cannot be written: {error.strerror}", file=sys.stderr)

    def writelines(self, lines: Any) -> None:
        """Each of them."""
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def ray_token() -> str | None:
    """What opens a Ray cluster to whoever knows it: RAY_AUTH_TOKEN, else what its file holds, from
    which others' rights are taken, as Ray lets all read it. None where there is neither."""
    path = Path(os.path.expanduser(os.environ.get("RAY_AUTH_TOKEN_PATH") or "~/.ray/auth_token"))
    with suppress(OSError):  # no file, or somebody else's, whose affair it is
        if path.stat().st_mode & 0o077:
            path.chmod(0o600)
    if given := os.environ.get("RAY_AUTH_TOKEN", "").strip():
        return given
    with suppress(OSError, ValueError):  # ValueError: no UTF-8, so no token
        return path.read_text("utf-8").strip() or None
    return None
