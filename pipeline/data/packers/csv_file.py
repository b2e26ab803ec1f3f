"""Read a list with one row per image. Columns without a known meaning become attributes."""

import logging
import os
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path, PurePosixPath
from typing import ClassVar

from ..labels import (
    AmbiguousLabelError,
    LabelColumn,
    check_labels_setting,
    group_similar_names,
    interpret_label_column,
)
from ..number_parsing import detect_decimal_mark, is_missing_value, parse_number
from ..path_conventions import find_split_directory
from .column_names import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    collect_class_names,
    find_label_column,
)
from .directories import require_directory
from .entries import Box, Entry, derive_key
from .lines import (
    EXPECTED_UNAMBIGUOUS_NUMBERS,
    UNAMBIGUOUS_NUMBERS_ADVICE,
    build_line_error,
)
from .list_formats import read_as_csv_text
from .table import SourceTable, parse_source_table

logger = logging.getLogger(__name__)

_BOX_COLUMNS = ("left", "top", "right", "bottom")
_KNOWN_COLUMNS = {
    "path": PATH_COLUMN_NAMES,
    "label": (),
    "class_name": CLASS_NAME_COLUMN_NAMES,
    "split": (),
    "identity": (),
    **dict.fromkeys(_BOX_COLUMNS, ()),
}
"""The columns that have a meaning, each with its other accepted names."""


@dataclass(frozen=True, kw_only=True)
class CsvFile:
    """The reader for a list of images in CSV, JSON, JSON lines, Parquet or `<path> <label>` lines.

    The header needs the column `path`. It may have `label`, `class_name`, `split`, `identity`, and
    a box in pixels as `left`, `top`, `right` and `bottom`. All other columns become attributes.

    Without a column `split`, the directories in the paths give the splits. Without a label column,
    `class_name` gives the labels. Labels that are not all integers are class names, which are
    numbered in alphabetical order.

    Attributes:
        root: The directory to which `file` and the listed paths are relative.
        file: The list.
        labels: "names" treats every label as a class name, even a number.
        encoding: The code page of a list that is not Unicode.
        anywhere: Subclasses set it to allow absolute paths, paths outside `root`, and URLs.
    """

    root: str
    file: str = "images.csv"  # The list. It and the paths in it are relative to `images`.
    # names treats every label as a class name, even 7 or none. null reads numbers as class indices.
    labels: str | None = None
    # The code page of the file, such as cp1252. UTF-8 and UTF-16 are detected automatically.
    encoding: str | None = None
    anywhere: ClassVar[bool] = False
    _settings_group: ClassVar[str] = "source"
    """The group under which messages name the settings `labels` and `encoding`."""

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """Yield one entry per row, in the order of the file."""
        root = require_directory(self.root)
        columns = self._table.known_columns
        other_columns = self._table.other_columns.items()
        label_by_cell = self._parsed_labels.index
        decimal_mark = self._detect_decimal_mark()
        label_column = columns.get(self._label_column_name)
        split_column = columns.get("split")
        identity_column = columns.get("identity")
        for line_number, fields in self._table:
            path = self._resolve_image_path(root, line_number, fields[columns["path"]])
            if self.anywhere:
                entry = _build_unrestricted_entry(root, path)
            else:
                entry = Entry.of_file(root / path, derive_key(path))
            if split_column is None:
                split = find_split_directory(PurePosixPath(path))
            else:
                split = fields[split_column]
            yield replace(
                entry,
                label=None if label_column is None else label_by_cell[fields[label_column]],
                split="" if is_missing_value(split) else split,
                boxes=self._parse_boxes(line_number, fields, decimal_mark),
                identity=None if identity_column is None else fields[identity_column] or None,
                attributes={name: fields[i] for name, i in other_columns if fields[i]},
                origin=f"{self._path}:{line_number}",
            )

    def class_names(self) -> list[str]:
        """Return the class names by index, from the labels or else the column `class_name`.

        The list is empty if the labels are numbers without names, or if there are no labels.
        """
        if self._parsed_labels.names is not None:
            return self._parsed_labels.names
        columns = self._table.known_columns
        if "label" not in columns or "class_name" not in columns:
            return []
        label_by_cell = self._parsed_labels.index
        rows = (
            (line_number, label_by_cell[fields[columns["label"]]], fields[columns["class_name"]])
            for line_number, fields in self._table
        )
        return collect_class_names(rows, partial(build_line_error, self._path))

    @cached_property
    def _path(self) -> Path:
        """The path of the list."""
        return require_directory(self.root) / self.file

    @cached_property
    def _table(self) -> SourceTable:
        """The list as a table. A column such as `target` stands in for a missing `label`."""
        text = read_as_csv_text(self._path, self.encoding, f"{self._settings_group}.encoding")
        table = parse_source_table(self._path, text, _KNOWN_COLUMNS, "path")
        if "label" not in table.known_columns and (name := find_label_column(table.other_columns)):
            other_columns = dict(table.other_columns)
            known_columns = {**table.known_columns, "label": other_columns.pop(name)}
            table = replace(table, known_columns=known_columns, other_columns=other_columns)
        _warn_about_unknown_columns(table)
        return table

    @property
    def _label_column_name(self) -> str:
        """The known column that gives the class of each image."""
        return "label" if "label" in self._table.known_columns else "class_name"

    @cached_property
    def _box_columns(self) -> list[int]:
        """The indices of the box columns that the table has."""
        columns = self._table.known_columns
        return [columns[name] for name in _BOX_COLUMNS if name in columns]

    @cached_property
    def _parsed_labels(self) -> LabelColumn:
        """The class index of each distinct text in the label column, and the class names.

        Without a label column, there are no indices and the names are None.

        Raises:
            UsageError: If the texts are neither clearly class indices nor clearly class names.
        """
        column = self._table.known_columns.get(self._label_column_name)
        if column is None:
            return LabelColumn({}, None, ())
        first_lines: dict[str, int] = {}
        for line_number, fields in self._table:
            first_lines.setdefault(fields[column], line_number)
        try:
            labels = interpret_label_column(first_lines, names_only=self.labels == "names")
        except AmbiguousLabelError as error:
            cell, expected = error.args
            fix = (
                f"Correct the cell, or set {self._settings_group}.labels=names to treat every cell "
                "as a class name."
            )
            raise build_line_error(self._path, first_lines[cell], cell, expected, fix) from None
        self._warn_about_doubtful_labels(labels)
        return labels

    def _warn_about_doubtful_labels(self, labels: LabelColumn) -> None:
        """Warn about texts that are taken as missing labels, and about nearly equal class names."""
        if labels.unknown:
            logger.warning(
                "%s: Rows have no label where the column %s holds %s. Set %s.labels=names to "
                "treat such a value as a class.",
                self._path,
                self._label_column_name,
                ", ".join(map(repr, labels.unknown)),
                self._settings_group,
            )
        for group in group_similar_names(labels.names or ()):
            logger.warning(
                "%s: %s count as %d classes. If they are one class, spell them the same way.",
                self._path,
                ", ".join(map(repr, group)),
                len(group),
            )

    def _detect_decimal_mark(self) -> str:
        """Return the character before the decimals of the box coordinates.

        It is a point if the table has no box columns.

        Raises:
            UsageError: If the numbers leave the decimal mark ambiguous.
        """
        columns = self._box_columns
        if not columns:
            return "."
        cells = (fields[column] for _, fields in self._table for column in columns)
        try:
            return detect_decimal_mark(cells, points=self._table.separator == ",")
        except ValueError as error:
            (cell,) = error.args
            line_number = next(
                number
                for number, fields in self._table
                if any(fields[column] == cell for column in columns)
            )
            raise build_line_error(
                self._path,
                line_number,
                cell,
                EXPECTED_UNAMBIGUOUS_NUMBERS,
                UNAMBIGUOUS_NUMBERS_ADVICE,
            ) from None

    def _resolve_image_path(self, root: Path, line_number: int, cell: str) -> str:
        """Convert a listed path into the file's real spelling, relative to `root` if possible.

        `cell` is the text in the table's path column.

        Raises:
            UsageError: If the path is empty, or if it is a URL or may leave `root` and `anywhere`
                is off.
        """
        path = cell.removeprefix("./")
        if "\\" in path and not os.path.lexists(root / path):  # The list was written on Windows.
            path = path.replace("\\", "/").removeprefix("./")
        if path.startswith("/") and Path(path).is_relative_to(root):
            path = Path(path).relative_to(root).as_posix()
        is_outside = "://" in path or path.startswith("/") or ".." in path.split("/")
        if not path or (is_outside and not self.anywhere):
            raise build_line_error(self._path, line_number, cell, f"a path below {root}")
        if not path.isascii() and not os.path.lexists(root / path):
            decomposed = unicodedata.normalize("NFD", path)  # macOS stores accents this way.
            if os.path.lexists(root / decomposed):
                return decomposed
        return path

    def _parse_boxes(self, line_number: int, fields: list[str], mark: str) -> tuple[Box, ...]:
        """Return a tuple with the row's box, or an empty tuple if the row has no box.

        Raises:
            UsageError: If only some coordinates are missing, or a coordinate is not a number.
        """
        cells = [fields[column] for column in self._box_columns]
        if all(map(is_missing_value, cells)):
            return ()
        try:
            left, top, right, bottom = (parse_number(cell, mark) for cell in cells)
        except ValueError:
            expected = "four numbers in left, top, right and bottom"
            box_text = self._table.separator.join(cells)
            raise build_line_error(self._path, line_number, box_text, expected) from None
        return ((left, top, right, bottom),)


def _warn_about_unknown_columns(table: SourceTable) -> None:
    """Warn about columns without a meaning, because such a column may be a misspelled label.

    A second warning reports a column without a name, which is left out.
    """
    if table.other_columns:
        absent = [name for name in _KNOWN_COLUMNS if name not in table.known_columns]
        logger.warning(
            "%s: These columns are kept as attributes: %s. These known columns are absent: %s.",
            table.path,
            ", ".join(table.other_columns),
            ", ".join(absent) or "none",
        )
    if len(table.known_columns) + len(table.other_columns) < table.width:
        logger.warning("%s: The column without a name is left out.", table.path)


def _build_unrestricted_entry(root: Path, path: str) -> Entry:
    """Build the entry of a URL or of any path. Outside `root`, the whole path forms the key."""
    _, is_url, url_path = path.partition("://")
    if is_url:
        remote_file = PurePosixPath(url_path.partition("?")[0])
        extension = remote_file.suffix[1:].lower()
        return Entry(key=derive_key(remote_file), image=path, extension=extension, stat=(0, path))
    file = Path(os.path.normpath(root / path))
    if file.is_relative_to(root):
        return Entry.of_file(file, derive_key(file.relative_to(root).as_posix()))
    return Entry.of_file(file, derive_key(file.as_posix().lstrip("/")))
