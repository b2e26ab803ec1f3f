"""Write CSV files in which text stays text. Every CSV file for users is written here.

A spreadsheet computes a cell that starts with `=`, `+`, `-` or `@`, even if it is quoted. Names of
files, classes and models come from outside, so such a cell gets a leading apostrophe.
"""

import csv
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pyarrow as pa

TEXT_MARK = "'"
# Text that already looks marked is marked again, so that `restore_cell` is the exact inverse.
_FORMULA = re.compile(r"'*(\s*[=+\-@＝＋－＠]|[\t\r])")  # noqa: RUF001
_HARMLESS = re.compile(r"-|[+-](\d+\.?\d*|\.\d+)(e[+-]?\d+)?", re.IGNORECASE | re.ASCII)
"""A formatted number, or the dash that stands for a missing number."""


def protect_cell(value: Any) -> Any:
    """Put an apostrophe before text that a spreadsheet would compute as a formula."""
    return TEXT_MARK + value if isinstance(value, str) and _is_formula(value) else value


def restore_cell(text: str) -> str:
    """Undo `protect_cell`."""
    return text[1:] if text.startswith(TEXT_MARK) and _is_formula(text[1:]) else text


def format_csv(columns: Sequence[str], records: Iterable[Mapping[str, Any]]) -> str:
    """Format records as CSV with a header line. A missing value gives an empty cell."""
    buffer = io.StringIO()
    writer = csv.writer(buffer, lineterminator="\n")
    writer.writerow(map(protect_cell, columns))
    writer.writerows([protect_cell(record.get(name)) for name in columns] for record in records)
    return buffer.getvalue()


def format_arrow_csv(table: pa.Table) -> bytes:
    """Format a table without nested columns as CSV, with all text quoted."""
    import pyarrow as pa
    import pyarrow.csv

    columns = [
        pa.array(map(protect_cell, column.to_pylist()), column.type)
        if pa.types.is_string(column.type) or pa.types.is_large_string(column.type)
        else column
        for column in table.columns
    ]
    buffer = io.BytesIO()
    pyarrow.csv.write_csv(pa.table(columns, list(map(protect_cell, table.column_names))), buffer)
    return buffer.getvalue()


def parse_csv(text: str) -> list[dict[str, str]]:
    """Read a CSV file that this module has written."""
    lines = (list(map(restore_cell, line)) for line in csv.reader(io.StringIO(text, newline="")))
    columns = next(lines, [])
    return [dict(zip(columns, line, strict=True)) for line in lines]


def _is_formula(text: str) -> bool:
    """Return whether a spreadsheet may compute a text, ignoring leading apostrophes."""
    return bool(_FORMULA.match(text)) and not _HARMLESS.fullmatch(text)
