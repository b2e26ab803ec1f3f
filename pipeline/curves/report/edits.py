"""Say how each edited method differs from its previous version, in the words of the main tables."""

import math

from ...analysis.report.document import Output, Text
from ...core.system.counts import format_count
from ..analysis.edits import Edit
from .table_columns import TableColumn, TableColumns


def build_edit_block(columns: TableColumns) -> Text:
    """Return a line for each edited method in each column."""
    lines = dict.fromkeys(  # Without a curve, both objectives give the same line.
        _describe_edit(edit, column)
        for column in columns
        for edit in columns.aggregate.edits
        if column.content.objective in (None, edit["objective"])
        if edit["fingerprint"] in column.content.fingerprints
    )
    outputs, heading = Output.SCREENS | Output.ANY_TRACKER, "Difference from the previous version"
    return Text("\n".join(lines), outputs, heading=heading, is_wrapped=False)


def _describe_edit(edit: Edit, column: TableColumn) -> str:
    interval = f" [{edit['low']:+.3f}, {edit['high']:+.3f}]" if math.isfinite(edit["low"]) else ""
    return (
        f"{column.name_method(edit['title'])}, {column.add_setup(column.title)}: "
        f"{edit['difference']:+.3f}{interval} on {format_count(edit['n'], 'images')}: "
        f"{edit['outcome']}"
    )
