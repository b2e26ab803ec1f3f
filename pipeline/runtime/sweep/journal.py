"""Keep the file in which Optuna records its trials usable after a crash or a full disk."""

import json
import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path

from ...errors import RunError

logger = logging.getLogger(__name__)


def repair_journal(path: Path) -> None:
    """Remove a lock that a killed process has left, and cut the journal at its first damaged line.

    Each line builds on all earlier lines, so only the lines before the damage can be trusted. The
    trials behind it are run again, which costs little because their rows are stored. If more than
    the last line is removed, a copy of the whole journal is kept.

    The caller must hold the lock of the run directory, so that no other process uses the journal.
    """
    Path(f"{path}.lock").unlink(missing_ok=True)
    if not path.exists():
        return
    lines = path.read_bytes().splitlines(keepends=True)
    intact_lines = list(takewhile(_is_intact, lines))
    if len(intact_lines) < len(lines) - 1:
        logger.error(
            "Line %d of %s is damaged, so the search continues from the line before it. The whole "
            "journal is kept as %s.",
            len(intact_lines) + 1,
            path,
            shutil.copyfile(path, f"{path}.damaged"),
        )
    if len(intact_lines) < len(lines):
        os.truncate(path, sum(map(len, intact_lines)))


@contextmanager
def translate_journal_errors(path: Path) -> Iterator[None]:
    """Convert an `OSError` of the block into a `RunError` that names the journal."""
    try:
        yield
    except OSError as error:
        raise RunError(
            f"{path}: Optuna's journal cannot be updated ({error.strerror or error}). Fix the "
            "cause and run the same command again to continue the search."
        ) from None


def _is_intact(line: bytes) -> bool:
    """Return whether a line is a complete JSON object with its line break."""
    try:
        return line.endswith(b"\n") and isinstance(json.loads(line), dict)
    except ValueError:
        return False
