"""A table with one row per image; unknown columns become attributes."""

import logging
import os
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import ClassVar

from pipeline.data.labels import (
    AmbiguousLabelError,
    LabelColumn,
    check_labels_setting,
    detect_decimal_mark,
    group_similar_names,
    interpret_label_column,
    is_missing_value,
    parse_number,
)
from pipeline.data.packers import Box, Entry, derive_key
from pipeline.data.packers.folder import require_directory
from pipeline.data.packers.lines import EXPECTED_UNAMBIGUOUS_NUMBERS, build_line_error
from pipeline.data.packers.table import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    SourceTable,
    collect_class_names,
    find_label_column,
    parse_source_table,
    read_as_csv_text,
)
from pipeline.data.path_conventions import find_split_directory
from pipeline.errors import UsageError

logger = logging.getLogger(__name__)

_SIDES = ("left", "top", "right", "bottom")
_COLUMNS = {"path": PATH_COLUMN_NAMES} | dict.fromkeys(
    ("label", "class_name", "split", "identity"), ()
)
_COLUMNS |= dict.fromkeys(_SIDES, ()) | {"class_name": CLASS_NAME_COLUMN_NAMES}


@dataclass(frozen=True, kw_only=True)
class CsvFile:
    """`file` has a header: path, and any of label, class_name, split, identity, left, top, right,
    bottom (a box, in pixels); other columns are attributes. JSON, JSON lines, Parquet, and lines of
    a path and a label are read alike.

    Where no column says the split, folders do. Labels that are not all whole numbers are names of
    classes, whose indices are their places among all, sorted. Without a column of labels class_name
    has them. `anywhere`, of classes derived from this one: paths may be absolute, lead out of
    `root`, or be URLs.
    """

    root: str
    file: str = "images.csv"  # below images; so are its paths
    # names: every label is the name of a class, be it 7 or none; null: numbers are indices
    labels: str | None = None
    # of a file in a code page, such as cp1252; UTF-8 and UTF-16 need none
    encoding: str | None = None
    anywhere: ClassVar[bool] = False

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """In the order of lines. Raises UsageError for a line that is wrong."""
        root = require_directory(self.root)
        held = self._table
        index, mark = self._classes.index, self._mark
        label, split, identity = (
            held.known_columns.get(n) for n in (self._of, "split", "identity")
        )
        sides = [held.known_columns[side] for side in _SIDES if side in held.known_columns]
        for at, fields in held:
            name = self._image(root, at, fields)
            said = find_split_directory(PurePosixPath(name)) if split is None else fields[split]
            entry = _elsewhere(root, name) if self.anywhere else None
            yield replace(
                entry or Entry.of_file(root / name, derive_key(name)),
                label=None if label is None else index[fields[label]],
                split="" if is_missing_value(said) else said,
                boxes=self._boxes(at, fields, sides, mark) if sides else (),
                identity=None if identity is None else fields[identity] or None,
                attributes={name: fields[i] for name, i in held.other_columns.items() if fields[i]},
                origin=f"{self._path}:{at}",
            )

    def class_names(self) -> list[str]:
        """Of labels that are names, else of class_name, else none."""
        if self._classes.names is not None:
            return self._classes.names
        label, name = (self._table.known_columns.get(column) for column in ("label", "class_name"))
        if label is None or name is None:
            return []
        index = self._classes.index
        rows = ((at, index[fields[label]], fields[name]) for at, fields in self._table)
        return collect_class_names(rows, self._refused)

    @cached_property
    def _path(self) -> Path:
        return require_directory(self.root) / self.file

    @cached_property
    def _table(self) -> SourceTable:
        text = read_as_csv_text(self._path, self.encoding, "source.encoding")
        found = parse_source_table(self._path, text, _COLUMNS, "path")
        if "label" not in found.known_columns and (label := find_label_column(found.other_columns)):
            others = {name: place for name, place in found.other_columns.items() if name != label}
            places = {**found.known_columns, "label": found.other_columns[label]}
            found = replace(found, known_columns=places, other_columns=others)
        if found.other_columns:
            lacking = (
                ", ".join(name for name in _COLUMNS if name not in found.known_columns) or "other"
            )
            said = "%s: kept as attributes: %s; columns with a meaning that are not there: %s"
            logger.warning(said, self._path, ", ".join(found.other_columns), lacking)
        if len(found.known_columns) + len(found.other_columns) < found.width:
            logger.warning("%s: the column without a name is left out", self._path)
        return found

    @property
    def _of(self) -> str:
        """The column that says what the class is."""
        return "label" if "label" in self._table.known_columns else "class_name"

    @cached_property
    def _classes(self) -> LabelColumn:
        place = self._table.known_columns.get(self._of)
        if place is None:
            return LabelColumn({}, None, ())
        cells: dict[str, int] = {}
        for at, fields in self._table:
            cells.setdefault(fields[place], at)
        try:
            found = interpret_label_column(cells, names_only=self.labels == "names")
        except AmbiguousLabelError as error:
            cell, expected = error.args
            way = "source.labels=names takes every cell as the name of a class"
            raise self._refused(cells[cell], cell, f"{expected}; {way}") from None
        if found.unknown:
            said = "%s: no label where the column %s says %s; source.labels=names makes it a class"
            logger.warning(said, self._path, self._of, ", ".join(map(repr, found.unknown)))
        for same in group_similar_names(found.names or ()):
            said = "%s: %s count as %d classes; write them alike if they are one"
            logger.warning(said, self._path, ", ".join(map(repr, same)), len(same))
        return found

    @cached_property
    def _mark(self) -> str:
        """What stands before the decimals of boxes."""
        held = self._table
        sides = [held.known_columns[side] for side in _SIDES if side in held.known_columns]
        told = (fields[side] for _, fields in held for side in sides) if sides else ()
        try:
            return detect_decimal_mark(told, points=held.separator == ",")
        except ValueError as error:
            (cell,) = error.args
            at = next(at for at, fields in held if cell in [fields[side] for side in sides])
            raise self._refused(at, cell, EXPECTED_UNAMBIGUOUS_NUMBERS) from None

    def _image(self, root: Path, at: int, fields: list[str]) -> str:
        """The path of an image below `root`, as its file has it."""
        said = fields[self._table.known_columns["path"]]
        name = said.removeprefix("./")
        if "\\" in name and not os.path.lexists(root / name):
            name = name.replace("\\", "/").removeprefix("./")
        if name.startswith("/") and Path(name).is_relative_to(root):
            name = Path(name).relative_to(root).as_posix()
        outside = "://" in name or name.startswith("/") or ".." in name.split("/")
        if not name or (outside and not self.anywhere):
            raise self._refused(at, said, f"a path below {root}")
        if not name.isascii() and not os.path.lexists(root / name):
            apart = unicodedata.normalize("NFD", name)  # as macOS names files
            return apart if os.path.lexists(root / apart) else name
        return name

    def _boxes(self, at: int, fields: list[str], sides: list[int], mark: str) -> tuple[Box, ...]:
        said = [fields[side] for side in sides]
        if all(map(is_missing_value, said)):
            return ()
        try:
            left, top, right, bottom = (parse_number(side, mark) for side in said)
        except ValueError:
            expected = "four numbers in left, top, right and bottom"
            raise self._refused(at, self._table.separator.join(said), expected) from None
        return ((left, top, right, bottom),)

    def _refused(self, at: int, said: str, expected: str) -> UsageError:
        return build_line_error(self._path, at, said, expected)


def _elsewhere(root: Path, name: str) -> Entry | None:
    """The entry of an image that is not below `root`; its key is its whole path."""
    _, found, path = name.partition("://")
    if found:
        place = PurePosixPath(path.partition("?")[0])
        kind = place.suffix[1:].lower()
        return Entry(key=derive_key(place), image=name, extension=kind, stat=(0, name))
    place = Path(os.path.normpath(root / name))
    if place.is_relative_to(root):
        return Entry.of_file(place, derive_key(place.relative_to(root).as_posix()))
    return Entry.of_file(place, derive_key(place.as_posix().lstrip("/")))
