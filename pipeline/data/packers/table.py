"""Lists of images with names of columns, as spreadsheets and programs save them: where the header
is, what separates fields, what columns are called. JSON, Parquet and lines of a path and a label
become CSV first, so that one reader decides what their columns mean."""

import csv
import io
import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq

from pipeline.data import IMAGE_EXTENSIONS
from pipeline.data.labels import flatten_whitespace, format_cell, normalize_name, strip_quotes
from pipeline.data.packers.lines import (
    SEPARATORS,
    build_line_error,
    read_annotation_text,
    read_numbered_lines,
)
from pipeline.errors import UsageError
from pipeline.system.error_messages import translate_errors

PATH_COLUMN_NAMES = ("file", "filename", "filepath", "image", "imagefile", "imagename", "imagepath")
"""Other names of the column `path`, without case and punctuation."""
CLASS_NAME_COLUMN_NAMES = ("classname", "labelname", "labeltext", "categoryname")
"""Those of the column `class_name`."""
LABEL_COLUMN_NAMES = (
    "label",
    "labels",
    "cls",
    "classid",
    "classindex",
    "labelid",
    "class",
    "classlabel",
)
LABEL_COLUMN_NAMES += ("classname", "target", "finelabel", "category", "categoryid", "y")
"""Names of columns with classes, the likeliest first, without case and punctuation."""
MOST_NAMED = 1_000_000
"""Names of classes are a list by index: numbers beyond it are ids."""


def find_label_column(names: Iterable[str]) -> str | None:
    """Which of these columns says what the class is; `y` beside `x` is a place."""
    known = {normalize_name(name): name for name in reversed([*names])}
    if "x" in known:
        known.pop("y", None)
    return next((known[name] for name in LABEL_COLUMN_NAMES if name in known), None)


def collect_class_names(
    rows: Iterable[tuple[Any, int | None, str]], refused: Callable[[Any, str, str], UsageError]
) -> list[str]:
    """Names by index, of rows with a place, a class index and its name; `refused` makes the error
    about a place, what is there and what was expected."""
    named: dict[int, str] = {}
    for at, found, said in rows:
        if found is None or found < 0 or not said:
            continue
        if found >= MOST_NAMED:
            expected = f"a class index below {MOST_NAMED:,}; source.labels=names counts ids"
            raise refused(at, str(found), expected)
        if named.setdefault(found, flatten_whitespace(said)) != flatten_whitespace(said):
            raise refused(at, said, f"{named[found]!r} as the name of class {found}")
    return [named.get(label, str(label)) for label in range(max(named, default=-1) + 1)]


LIST_SUFFIXES = (".csv", ".tsv", ".json", ".jsonl", ".ndjson", ".txt", ".lst")
"""Endings of files that list images."""
_LINE = re.compile(
    rf'"?(?P<path>[^,;|\t]*?\.(?:{"|".join(IMAGE_EXTENSIONS)}))"?(?:[\s,;|]+(?P<label>.*))?', re.I
)


def read_as_csv_text(path: Path, encoding: str | None, option: str) -> str:
    """The text of a list, with names of columns. Raises UsageError."""
    kind = path.suffix.lower()
    if kind == ".parquet":
        with translate_errors(f"{path} cannot be read"):
            return _written(pq.read_table(path).to_pylist())
    if kind in (".jsonl", ".ndjson"):
        objects = (
            _parsed(path, at, line, dict, "a JSON object") for at, line in read_numbered_lines(path)
        )
        return _written(objects)
    text = read_annotation_text(path, encoding=encoding, option=option)
    if kind == ".json":
        expected = "a list of objects, one an image"
        held = _parsed(path, 1, text, list, expected)
        if not all(isinstance(one, dict) for one in held):
            raise build_line_error(path, 1, text, expected)
        return _written(held)
    if kind in (".txt", ".lst"):
        said = [_LINE.fullmatch(line.strip()) for line in text.split("\n") if line.strip()]
        if said and said[0]:
            found = (one.groupdict() for one in said if one)
            return _written(found) if all(said) else text
    return text


def _parsed(path: Path, at: int, text: str, kind: type, expected: str) -> Any:
    try:
        held = json.loads(text)
    except (ValueError, RecursionError):
        raise build_line_error(path, at, text, "JSON") from None
    if not isinstance(held, kind):
        raise build_line_error(path, at, text, expected)
    return held


def _written(records: Iterable[Mapping[str, Any]]) -> str:
    held = [dict(record) for record in records]
    names = list(dict.fromkeys(name for record in held for name in record))
    text = io.StringIO()
    table = csv.writer(text, lineterminator="\n")
    table.writerow(names)
    for record in held:
        cells = (record.get(name) for name in names)
        table.writerow(
            json.dumps(one, default=str) if isinstance(one, dict | list) else format_cell(one)
            for one in cells
        )
    return text.getvalue()


LOOKED_AT = 30
"""Rows among which the header is looked for: titles and notes may stand above."""
Row = tuple[int, list[str]]
"""Number of the line where it begins, and its fields, without blanks around them."""


@dataclass(frozen=True)
class SourceTable:
    """Rows below a header. `places`: where the columns that a reader knows are, by its names for
    them; `others`: the remaining names, as they are written, and their places."""

    path: Path
    text: str = field(repr=False)
    separator: str
    header: int
    width: int
    known_columns: Mapping[str, int]
    other_columns: Mapping[str, int]

    def __iter__(self) -> Iterator[Row]:
        """Rows that are not empty, as wide as the header. Raises UsageError for others."""
        found = iter_csv_rows(self.path, self.text, self.separator)
        names = next(fields for at, fields in found if at == self.header)
        for at, fields in found:
            while len(fields) > self.width and not fields[-1]:
                fields.pop()
            if len(fields) != self.width:
                shown = self.separator.join(fields)
                told = ", ".join(name for name in names if name)
                raise build_line_error(self.path, at, shown, f"{self.width} fields: {told}")
            if fields != names[: self.width]:  # again where files were put one behind the other
                yield at, fields


def iter_csv_rows(path: Path, text: str, separator: str) -> Iterator[Row]:
    """Every row with something in it; quoted fields may hold line breaks. Raises UsageError."""
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=True)
    before = 0
    while True:
        try:
            fields = [strip_quotes(found) for found in next(reader)]
        except StopIteration:
            return
        except csv.Error as error:
            line = next(islice(io.StringIO(text), before, None), "")
            expected = f"fields whose quotes are closed, and doubled inside ({error})"
            raise build_line_error(path, before + 1, line, expected) from None
        if any(fields):
            yield before + 1, fields
        before = reader.line_num


def parse_source_table(
    path: Path, text: str, known: Mapping[str, Collection[str]], needed: str
) -> SourceTable:
    """The table of a text whose header has the column `needed`.

    `known`: names that a reader uses for columns, with other names of the same; letter case,
    blanks and punctuation do not count. Raises UsageError where there is no such header, or two
    columns fit one name.
    """
    found: list[tuple[int, str, int, list[str]]] = []
    for separator in SEPARATORS:
        try:
            for at, names in islice(iter_csv_rows(path, text, separator), LOOKED_AT):
                if _place(names, needed, known[needed]):
                    found.append((len(names), separator, at, names))
                    break
        except UsageError:  # of text that is cut where it should not be
            continue
    if not found:
        first = next((line.strip() for line in io.StringIO(text) if line.strip()), "")
        raise build_line_error(path, 1, first, f"names of columns, {needed} among them")
    _, separator, at, names = max(found, key=lambda one: one[0])
    while not names[-1]:
        names.pop()
    places: dict[str, int] = {}
    for name, same in known.items():
        fitting = _place(names, name, same)
        if len(fitting) > 1:
            two = " and ".join(repr(names[place]) for place in fitting[:2])
            raise build_line_error(path, at, separator.join(names), f"one column {name}, not {two}")
        if fitting:
            places[name] = fitting[0]
    others = {n: i for i, n in enumerate(names) if n and i not in places.values()}
    if len(others) + len(places) < sum(map(bool, names)):
        raise build_line_error(path, at, separator.join(names), "names of columns, each once")
    return SourceTable(path, text, separator, at, len(names), places, others)


def _place(names: list[str], name: str, same: Collection[str]) -> list[int]:
    """Where a column is: under its very name, else under one that reads the same."""
    alike = [normalize_name(said) for said in names]
    return (
        [place for place, said in enumerate(names) if said == name]
        or [place for place, said in enumerate(alike) if said == normalize_name(name)]
        or [place for place, said in enumerate(alike) if said in same]
    )
