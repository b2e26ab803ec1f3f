"""Read the labels of a list, from one column or from one column of zeros and ones per class."""

import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from ...errors import UsageError
from ..classes.label_sets import (
    SeveralLabelsError,
    advise_label_separator,
    find_unknown_labels,
    interpret_label_sets,
)
from ..classes.labels import AmbiguousLabelError
from ..file_types import ROBOFLOW_LIST_NAME
from ..parsing.number_parsing import is_missing_value
from ..parsing.strings import normalize_name
from .column_names import ask_for_column, collect_class_names
from .lines import build_line_error
from .list_formats import UNNAMED_COLUMN
from .table import SourceTable

UNKNOWN_LABELS_FIELD = "unknown_labels"
"""The field of a sample's JSON that lists the label columns which say neither yes nor no."""
NIH_LABEL_COLUMN = "Finding Labels"
"""In the NIH's list of chest X-rays, this column joins the findings of an image with a bar."""
ISIC_UNKNOWN_COLUMN = "UNK"
"""ISIC 2019's last class has no training image, so a network may or may not have its output."""
_PRESENT = frozenset({"1", "1.0", "1,0", "true"})
_ABSENT = frozenset({"0", "0.0", "0,0", "false"})


@dataclass(frozen=True)
class ListLabels:
    """The labels of a list.

    Attributes:
        get_labels: Returns the class indices of a row from its fields.
        class_names: The names by class index. It is empty if the labels are unnamed numbers.
        columns: The indices of the columns that the labels come from.
        get_unknown: Returns the classes of which a row says neither yes nor no.
    """

    get_labels: Callable[[list[str]], tuple[int, ...]]
    class_names: list[str]
    columns: Sequence[int]
    get_unknown: Callable[[list[str]], list[int]] = lambda fields: []


def read_list_labels(
    table: SourceTable,
    label: str | Sequence[str] | None,
    *,
    separator: str | None,
    names_only: bool,
    group: str,
) -> ListLabels:
    """Find and interpret the label columns of a list.

    Args:
        table: The list.
        label: The name of the label column, or the names of one column per class. None uses the
            column `label` or `class_name`, or else recognises the columns of classes.
        separator: The text between the labels in a cell. See `interpret_label_sets`.
        names_only: Whether every label is a class name, even a number.
        group: The group under which messages name the settings.

    Returns:
        The labels. They have no columns if the list has no labels.
    """
    known = table.known_columns
    if label is not None and not isinstance(label, str):
        return _read_class_columns(table, [_find_column(table, name, group) for name in label])
    if label is None and len(table.label_choices) > 1:
        choices = table.label_choices
        raise UsageError(ask_for_column(f"{group}.label", table.path, choices, table.header))
    column = (
        _find_column(table, label, group) if label else known.get("label", known.get("class_name"))
    )
    if column is None:
        return _read_class_columns(table, _detect_class_columns(table))
    if table.header[column] == NIH_LABEL_COLUMN and not names_only:
        separator = separator or "|"

    first_lines: dict[str, int] = {}
    for line_number, fields in table:
        first_lines.setdefault(fields[column], line_number)
    try:
        labels_by_cell, parsed = interpret_label_sets(first_lines, separator, names_only=names_only)
    except AmbiguousLabelError as error:
        cell, expected = error.args
        fix = f"Correct the cell, or set {group}.labels=names to treat every cell as a class name."
        raise build_line_error(table.path, first_lines[cell], cell, expected, fix) from None
    except SeveralLabelsError as error:
        cell, mark = error.args
        fix = advise_label_separator(mark, group)
        raise build_line_error(table.path, first_lines[cell], cell, "one label", fix) from None

    names = parsed.names
    if names is None and column == known.get("label") and "class_name" in known:
        rows = (
            (line_number, labels_by_cell[fields[column]][0], fields[known["class_name"]])
            for line_number, fields in table
            if len(labels_by_cell[fields[column]]) == 1
        )
        names = collect_class_names(rows, partial(build_line_error, table.path))
    unknown_by_cell = find_unknown_labels(first_lines)
    return ListLabels(
        lambda fields: labels_by_cell[fields[column]],
        names or [],
        [column],
        lambda fields: unknown_by_cell.get(fields[column], []),
    )


def advise_on_label_columns(table: SourceTable, group: str) -> str:
    """Say how to name the labels of a list in which none were recognised."""
    flags = dict(table.other_columns)
    for _, fields in table:
        flags = {name: i for name, i in flags.items() if _is_flag(fields[i].lower())}
    advice = f"Set {group}.label=<column> if a column holds the labels"
    if _has_unnamed_columns(table):
        return f"{advice}, or {group}.label_separator=space if all of them are labels."
    if len(flags) < 2:
        return f"{advice}."
    names = ",".join(
        name if re.fullmatch(r"[A-Za-z]\w*", name, re.A) else f'"{name}"' for name in flags
    )
    return f"{advice}, or {shlex.quote(f'{group}.label=[{names}]')} if each of these is a class."


def _find_column(table: SourceTable, name: str, group: str) -> int:
    """Return the index of a column that the user has named, or raise UsageError."""
    normalized = [normalize_name(title) for title in table.header]
    if name in table.header:
        return table.header.index(name)
    if normalized.count(normalize_name(name)) == 1:
        return normalized.index(normalize_name(name))
    raise UsageError(
        f"{group}.label={name}: {table.path} has no such column. Use one of: "
        f"{', '.join(filter(None, table.header))}."
    )


def _detect_class_columns(table: SourceTable) -> list[int]:
    """Return the columns that are certain to stand for one class each, or an empty list.

    These are CheXpert's findings, which start at `No Finding`, and the columns of Roboflow's list.
    Otherwise they are all columns without a meaning if every row has a 1 in exactly one of them, as
    in ISIC's ground truth.
    """
    columns = [] if _has_unnamed_columns(table) else list(table.other_columns.values())
    is_chexpert = "No Finding" in table.other_columns
    if is_chexpert:
        columns = columns[columns.index(table.other_columns["No Finding"]) :]
    rows = ([fields[column].lower() for column in columns] for _, fields in table)
    allows_several = is_chexpert or table.path.name == ROBOFLOW_LIST_NAME
    row_fits = (all(map(_is_flag, row)) if allows_several else _is_one_hot(row) for row in rows)
    return columns if len(columns) > 1 and all(row_fits) else []


def _has_unnamed_columns(table: SourceTable) -> bool:
    """Return whether a list consists of text lines whose fields have no certain meaning."""
    return UNNAMED_COLUMN.format(2) in table.other_columns


def _is_flag(cell: str) -> bool:
    """Return whether a cell in lower case says present, absent or unknown."""
    return cell in _PRESENT or cell in _ABSENT or is_missing_value(cell)


def _is_one_hot(cells: Sequence[str]) -> bool:
    """Return whether exactly one cell says present, and all other cells say absent."""
    others = [cell for cell in cells if cell not in _ABSENT]
    return len(others) == 1 and others[0] in _PRESENT


def _read_class_columns(table: SourceTable, columns: Sequence[int]) -> ListLabels:
    """Take each column as a class that a row has if its cell is 1. CheXpert's -1 is not a label."""
    for line_number, fields in table if columns else ():
        for column in columns:
            if not _is_flag(fields[column].lower()):
                expected = f"1 or 0 in the label column {table.header[column]}"
                raise build_line_error(table.path, line_number, fields[column], expected)

    def get_labels(fields: list[str]) -> tuple[int, ...]:
        """Return the classes whose columns are set in a row."""
        return tuple(label for label, i in enumerate(columns) if fields[i].lower() in _PRESENT)

    def get_unknown(fields: list[str]) -> list[int]:
        """Return the columns with -1 or the like. A blank means no, unless the row is all blank."""
        cells = [fields[column].lower() for column in columns]
        answers = _PRESENT | _ABSENT | ({""} if any(cells) else set())
        return [label for label, cell in enumerate(cells) if cell not in answers]

    names = [table.header[column] for column in columns]
    if names[-1:] == [ISIC_UNKNOWN_COLUMN] and not any(
        len(names) - 1 in get_labels(fields) for _, fields in table
    ):
        names[-1] = ""
    return ListLabels(get_labels, names, columns, get_unknown)
