"""Read annotation files line by line; errors name file, line and remedy."""

import csv
import io
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from pipeline.data.labels import (
    compose_accents,
    decode_text,
    detect_decimal_mark,
    parse_integer as parse_integer,
    parse_number,
    strip_quotes,
)
from pipeline.data.packers import Box
from pipeline.errors import UsageError
from pipeline.system.error_messages import translate_errors

SEPARATORS = (",", ";", "\t", "|")
_BARE = ' \t\n,;|"'
"""All that a spreadsheet writes of an empty row."""
WORD_PATTERN = re.compile(r'[^\s,;|"]+')
"""Words of a line, whatever a spreadsheet has put between them."""
EXPECTED_UNAMBIGUOUS_NUMBERS = (
    "numbers that can be read in one way: 1.234 may have thousands or decimals; write 1234 or "
    "1.2340, and the same mark before all decimals"
)


def read_annotation_text(path: Path, *, encoding: str | None = None, option: str = "") -> str:
    """The text of a file; `encoding` and `option` as `decoded` takes them. Raises UsageError."""
    with translate_errors(str(path), "docs/datasets.md shows the layout"):
        raw = path.read_bytes()
    return compose_accents(decode_text(raw, str(path), encoding=encoding, option=option))


def read_numbered_lines(path: Path) -> Iterator[tuple[int, str]]:
    """Numbers, from 1, and texts of the lines that are not blank. Raises UsageError."""
    return _numbered(read_annotation_text(path))


def _numbered(text: str) -> Iterator[tuple[int, str]]:
    for number_of_line, line in enumerate(io.StringIO(text), 1):
        if line.strip(_BARE):
            yield number_of_line, line.rstrip("\n")


def build_line_error(path: Path, number: int, line: str, expected: str) -> UsageError:
    """What to raise for a line."""
    return UsageError(f"{path}:{number}: {line.strip()[:80]!r}: expected {expected}")


@dataclass(frozen=True)
class AnnotationRow:
    """A line of annotations: its number and its converted fields."""

    number: int
    values: tuple[Any, ...]


@dataclass(frozen=True)
class KeyedAnnotations:
    """Annotations by the first field of their lines."""

    path: Path
    rows: dict[str, AnnotationRow]

    def of(self, key: str, asked: str) -> tuple[Any, ...]:
        """The fields after the first. Raises UsageError where no line has the key; `asked`: who
        names it."""
        row = self.rows.get(key)
        if row is None:
            raise UsageError(f"{self.path}: no line for {key!r}, which {asked} names")
        return row.values

    def refused(self, key: str, expected: str) -> UsageError:
        """What to raise where a key's fields fit nothing."""
        row = self.rows[key]
        return build_line_error(
            self.path, row.number, " ".join(map(str, (key, *row.values))), expected
        )


def read_keyed_annotations(
    path: Path,
    kinds: Sequence[Callable[[str], Any]],
    expected: str,
    *,
    skip: int = 0,
    comma: bool = False,
    header: bool = False,
) -> KeyedAnnotations:
    """A file of lines `<key> <field> ...`: a field of each of `kinds`, which raise ValueError.

    `skip`: lines that say something else first; `header`: names of columns may come first.
    `comma`: fields are separated by commas instead of blanks; files that a spreadsheet has saved
    with other separators are read as well. Raises UsageError for a line of other fields, and for a
    key that two lines have.
    """
    text = read_annotation_text(path)
    width = len(kinds) + 1
    sample = [line for _, line in islice(_numbered(text), skip, skip + 3)]
    separator = detect_separator(sample, width, "," if comma else None)

    def rows() -> Iterator[tuple[int, str, list[str]]]:
        for at, line in islice(_numbered(text), skip, None):
            yield at, line, split_fields(line, separator, width)

    inside = {None: r"[0-9],[0-9]", ",": r'"[+-]?[0-9]*,'}.get(separator, "")
    if parse_number in kinds and re.search(
        inside, text
    ):  # its numbers have the file's decimal mark
        pairs = (pair for _, _, row in rows() for pair in zip(kinds, row[1:], strict=False))
        try:
            told = (field for kind, field in pairs if kind is parse_number)
            mark = detect_decimal_mark(told, points=separator in (None, ","))
        except ValueError as error:
            at, line = next((at, line) for at, line, row in rows() if error.args[0] in row)
            raise build_line_error(path, at, line, EXPECTED_UNAMBIGUOUS_NUMBERS) from None
        kinds = [
            partial(parse_number, mark=mark) if kind is parse_number else kind for kind in kinds
        ]
    found: dict[str, AnnotationRow] = {}
    for place, (at, line, fields) in enumerate(rows()):
        try:
            values = tuple(kind(f) for kind, f in zip(kinds, fields[1:], strict=True))
        except ValueError:
            if header and place == 0 and _names(fields[1:], kinds):
                continue
            raise build_line_error(path, at, line, expected) from None
        if fields[0] in found:
            first = found[fields[0]].number
            raise build_line_error(path, at, line, f"{fields[0]!r} once; it is on line {first} too")
        found[fields[0]] = AnnotationRow(at, values)
    return KeyedAnnotations(path, found)


def detect_separator(sample: Iterable[str], width: int, usual: str | None) -> str | None:
    """What cuts one of some lines into so many fields, None for blanks; `usual` where nothing."""
    sample = list(sample)
    for separator in (usual, "\t", ";", "|", ","):  # a comma last: it may be in numbers
        if any(len(split_fields(line, separator, width)) == width for line in sample):
            return separator
    return usual


def split_fields(line: str, separator: str | None, width: int = 0) -> list[str]:
    """Fields of a line; empty ones behind the first `width` are a spreadsheet's."""
    if separator is None:
        return line.split()
    try:
        row = next(csv.reader([line], delimiter=separator, skipinitialspace=True))
    except csv.Error:  # a field of more than 131,072 characters
        return [line]
    fields = [strip_quotes(field) for field in row]
    while len(fields) > width > 0 and not fields[-1]:
        fields.pop()
    return fields


def _names(fields: Sequence[str], kinds: Sequence[Callable[[str], Any]]) -> bool:
    """Whether fields are names of columns: none of them is what stands below."""
    if len(fields) != len(kinds):
        return False
    for kind, field in zip(kinds, fields, strict=True):
        try:
            if kind is not str and kind(field) is not None:
                return False
        except ValueError:
            continue
    return True


def build_choice_parser(*words: str) -> Callable[[str], str]:
    """One of these words. Raises ValueError for others."""

    def chosen(text: str) -> str:
        if text not in words:
            raise ValueError(text)
        return text

    return chosen


def box_from_xywh(left: float, top: float, width: float, height: float) -> Box:
    """Corners of a box that is given by one corner and its size."""
    return (left, top, left + width, top + height)
