"""Say how each edited method differs from its previous version, in the words of the main tables."""

import math
from collections.abc import Iterable, Sequence

from ...core.system.counts import format_count
from ..analysis.edits import Edit
from .metric_table import MetricTable
from .table_columns import TableColumn, list_columns

HEADING = "Difference from the previous version"


def describe_edits(edits: Sequence[Edit], tables: Iterable[MetricTable]) -> list[str]:
    """Return a line for each edited method in each column."""
    lines = (
        _describe_edit(edit, column)
        for column in list_columns(tables)
        for edit in edits
        if column.content.objective in (None, edit["objective"])
        if edit["fingerprint"] in column.content.fingerprints
    )
    return list(dict.fromkeys(lines))  # Without a curve, both objectives give the same line.


def format_edits(edits: Sequence[Edit], tables: Iterable[MetricTable]) -> str:
    """Format the differences as a paragraph for the terminal, which is empty without an edit."""
    return "\n  ".join([HEADING, *describe_edits(edits, tables)]) if edits else ""


def _describe_edit(edit: Edit, column: TableColumn) -> str:
    interval = f" [{edit['low']:+.3f}, {edit['high']:+.3f}]" if math.isfinite(edit["low"]) else ""
    return (
        f"{column.name_method(edit['title'])}, {column.add_setup(column.title)}: "
        f"{edit['difference']:+.3f}{interval} on {format_count(edit['n'], 'images')}: "
        f"{edit['outcome']}"
    )
