"""The parts from which the sentences of a verdict are built."""

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from ...analysis.report.tables import wrap_text
from ...analysis.statistics.units import ImageName
from ...core.system.credentials import redact_secrets
from ..findings.results import AnyFinding
from .measurements import Measurements

MAX_LISTED_CLASSES = 5
MAX_LISTED_ENTRIES = 8
"""The number of error slices, of findings, and of reasons for untested contexts."""


class Statement(NamedTuple):
    """One paragraph of a verdict, with its example images.

    Attributes:
        text: The sentences.
        command: A command or a setting that follows them.
        images: Images of the dataset.
        tiles: Stored pictures, as data URIs.
        caption: What the pictures show.
    """

    text: str
    command: str = ""
    images: Sequence[ImageName] = ()
    tiles: Sequence[str] = ()
    caption: str = ""


def format_statement(statement: Statement) -> str:
    """Return a statement as an item of a list in plain text. Its command is not wrapped."""
    command = f"\n      {statement.command}" if statement.command else ""
    return wrap_text(statement.text, "  - ") + command


def format_repair_command(
    verdict: Measurements, chosen: Sequence[AnyFinding], further: Sequence[str] = ()
) -> str:
    """Return the command of a repair, with any chosen findings and further settings."""
    settings = [f"out={redact_secrets(verdict.out)}"]
    if chosen:
        settings.append(f"findings=[{','.join(entry.id for entry in chosen)}]")
    settings += further
    if verdict.plugins:
        settings.append(f"plugins=[{','.join(verdict.plugins)}]")
    return f"pixel-quorum repair {shlex.join(settings)}"


def truncate_statements(statements: list[Statement], file_name: str) -> list[Statement]:
    """Shorten a long list, and say which file has the rest."""
    if n_more := len(statements[MAX_LISTED_ENTRIES:]):
        return [*statements[:MAX_LISTED_ENTRIES], Statement(f"{file_name} lists {n_more} more.")]
    return statements
