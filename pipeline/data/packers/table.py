"""Parse delimited text as spreadsheets and programs save it: find the separator and the header."""

import csv
import io
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from ...core.system.csv_text import restore_cell
from ...errors import UsageError
from ..parsing.strings import normalize_name, strip_quotes
from .lines import build_line_error

SEPARATORS = (",", ";", "\t", "|")
MAX_HEADER_SEARCH_ROWS = 30
"""The number of rows that are searched for the header, because titles and notes may precede it."""
Row = tuple[int, list[str]]
"""The number of the line on which a row starts, and its fields without surrounding whitespace."""


class MissingHeaderError(UsageError):
    """No row near the start of a text has the required column."""


@dataclass(frozen=True)
class SourceTable:
    """A delimited text whose header has been found. Iterating over it yields the data rows.

    Attributes:
        path: The file that the text comes from, for error messages.
        text: The whole text, including the header.
        known_columns: The index of each column that the reader knows, by the reader's name for it.
        other_columns: The index of every other named column, by its name in the header.
        header: The name of every column.
        label_choices: The result of `list_label_columns`, whose first column is the known `label`.
    """

    path: Path
    text: str = field(repr=False)
    separator: str
    header_line: int
    width: int
    known_columns: Mapping[str, int]
    other_columns: Mapping[str, int]
    header: Sequence[str] = ()
    label_choices: Sequence[str] = ()

    def read_column(self, name: str) -> list[str]:
        """Return the cells of a column of the header."""
        column = self.header.index(name)
        return [fields[column] for _, fields in self]

    def __iter__(self) -> Iterator[Row]:
        """Yield the line number and fields of the non-empty rows below the header.

        Repetitions of the header are skipped, and surplus empty fields at the end of a row are
        dropped. A row that still has a different number of fields than the header raises
        UsageError.
        """
        rows = iter_csv_rows(self.path, self.text, self.separator)
        header = next(fields for line_number, fields in rows if line_number == self.header_line)
        for line_number, fields in rows:
            while len(fields) > self.width and not fields[-1]:
                fields.pop()
            if len(fields) != self.width:
                expected = f"{self.width} fields ({', '.join(filter(None, header))})"
                raise build_line_error(
                    self.path, line_number, self.separator.join(fields), expected
                )
            if fields != header[: self.width]:  # Concatenated files repeat the header.
                yield line_number, fields


class _Header(NamedTuple):
    """A row that contains the required column when the text is split with `separator`."""

    separator: str
    line_number: int
    names: list[str]


def iter_csv_rows(path: Path, text: str, separator: str) -> Iterator[Row]:
    """Split delimited text into rows. A quoted field may contain line breaks.

    The apostrophe that keeps a spreadsheet from computing a cell such as `+ve` is removed. Each row
    that is not empty comes with its line number.
    """
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=True)
    n_lines_read = 0
    try:
        for raw_fields in reader:
            fields = [restore_cell(strip_quotes(raw_field)) for raw_field in raw_fields]
            if any(fields):
                yield n_lines_read + 1, fields
            n_lines_read = reader.line_num
    except csv.Error as error:
        line = next(islice(io.StringIO(text), n_lines_read, None), "")
        fix = f"Close each quoted field, and double the quotes inside it ({error})."
        raise build_line_error(path, n_lines_read + 1, line, "valid CSV quotes", fix) from None


def parse_source_table(
    path: Path, text: str, known: Mapping[str, Collection[str]], needed: str
) -> SourceTable:
    """Find the separator and the header of a delimited text, and identify its columns.

    `known` maps the reader's name for each column to other accepted names. Case, spaces and
    punctuation are ignored. The header is recognised by the column `needed`. Two columns with the
    same name or meaning raise UsageError.
    """
    separator, line_number, names = _find_header(path, text, needed, known[needed])
    while not names[-1]:
        names.pop()
    header_text = separator.join(names)
    names = _expand_brackets(names)
    known_columns: dict[str, int] = {}
    for name, synonyms in known.items():
        matches = _find_columns(names, name, synonyms)
        if len(matches) > 1:
            rivals = " and ".join(repr(names[column]) for column in matches[:2])
            fix = f"The columns {rivals} both fit. Rename or remove one of them."
            raise build_line_error(path, line_number, header_text, f"one column {name}", fix)
        if matches:
            known_columns[name] = matches[0]
    other_columns = {
        name: column
        for column, name in enumerate(names)
        if name and column not in known_columns.values()
    }
    if len(other_columns) + len(known_columns) < sum(map(bool, names)):
        raise build_line_error(path, line_number, header_text, "each column name only once")
    return SourceTable(
        path, text, separator, line_number, len(names), known_columns, other_columns, names
    )


def _expand_brackets(names: list[str]) -> list[str]:
    """Name the columns of an unquoted title such as `Size[x,y]` as `Size x` and `Size y`."""
    expanded, stem = [], ""
    for position, name in enumerate(names):
        opening = re.fullmatch(r"([^\[\]]+)\[([^\[\]]+)", name)
        if opening and any(later.endswith("]") for later in names[position:]):
            stem, name = f"{opening[1].strip()} ", opening[2]
        expanded.append(stem + name.removesuffix("]") if stem else name)
        stem = "" if name.endswith("]") else stem
    return expanded


def _find_header(path: Path, text: str, needed: str, synonyms: Collection[str]) -> _Header:
    """Try every separator, and return the widest header that has the required column.

    Only the first `MAX_HEADER_SEARCH_ROWS` rows are searched. Without a header, MissingHeaderError
    is raised.
    """
    candidates: list[_Header] = []
    for separator in SEPARATORS:
        rows = islice(iter_csv_rows(path, text, separator), MAX_HEADER_SEARCH_ROWS)
        try:
            for line_number, names in rows:
                if _find_columns(names, needed, synonyms):
                    candidates.append(_Header(separator, line_number, names))
                    break
        except UsageError:  # The wrong separator can make valid quotes look malformed.
            continue
    if not candidates:
        raise MissingHeaderError(f"{path} has no header with the column {needed}.")
    return max(candidates, key=lambda header: len(header.names))


def _find_columns(header: list[str], name: str, synonyms: Collection[str]) -> list[int]:
    """Return the columns with exactly this name, or else another spelling, or else a synonym.

    The result is a list of column indices, which is empty if no column matches.
    """
    normalized = [normalize_name(title) for title in header]
    return (
        [column for column, title in enumerate(header) if title == name]
        or [column for column, title in enumerate(normalized) if title == normalize_name(name)]
        or [column for column, title in enumerate(normalized) if title in synonyms]
    )
