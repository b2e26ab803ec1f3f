"""Read table cells that hold several labels, and store the labels of such a sample."""

import ast
import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from .labels import AmbiguousLabelError, LabelColumn, format_cell, interpret_label_column

OTHER_LABELS_MEMBER = "other_labels.json"
"""The member with the class indices that follow the label in `cls`, as a JSON list."""
_SEPARATED_INDICES = re.compile(r"[0-9]+(?:(?: +|[,;|] *)[0-9]+)+")
_DECIMAL_COMMA = re.compile(r"[0-9]+,[0-9]+")


class SeveralLabelsError(ValueError):
    """Cells may hold one label or several. `args` holds such a cell and the likely separator."""


class LabelSets(NamedTuple):
    """The meaning of a column whose cells hold any number of labels.

    Attributes:
        labels_by_cell: The class indices of each distinct cell, in the order of the cell.
        column: The meaning of the single labels.
    """

    labels_by_cell: Mapping[str, tuple[int, ...]]
    column: LabelColumn


def interpret_label_sets(
    cells: Mapping[str, int], separator: str | None = None, *, names_only: bool = False
) -> LabelSets:
    """Split the cells of a label column into labels, and number these.

    Lists such as `[1, 2]` or `['cat', 'dog']`, vectors of zeros and ones, and class indices with
    separators are recognised. Class names are split only at `separator`.

    Args:
        cells: Each distinct text in the column, with the number of its first line.
        separator: The text between two labels, or "space". None recognises the forms above.
        names_only: Whether every label is a class name, even `7` or `4 5`.

    Raises:
        AmbiguousLabelError: If the labels mix class indices and names.
        SeveralLabelsError: If there is no `separator`, but most cells that contain a usual
            separator consist of labels that also occur alone.
    """
    parts_by_cell = _split_cells(cells, separator, names_only)
    first_lines: dict[str, int] = {}
    for cell, parts in parts_by_cell.items():
        for part in parts:
            first_lines.setdefault(part, cells[cell])
    try:
        column = interpret_label_column(first_lines, names_only=names_only)
    except AmbiguousLabelError as error:
        part, expected = error.args
        cell = next(cell for cell, parts in parts_by_cell.items() if part in parts)
        raise AmbiguousLabelError(cell, expected) from None
    labels_by_cell = {
        cell: tuple(dict.fromkeys(n for n in map(column.index.get, parts) if n is not None))
        for cell, parts in parts_by_cell.items()
    }
    return LabelSets(labels_by_cell, column)


def find_unknown_labels(cells: Collection[str]) -> dict[str, list[int]]:
    """Return the classes with -1 in each cell, if the cells are vectors of flags."""
    lists = {cell: parts for cell in cells if (parts := _parse_list(cell)) is not None}
    return {
        cell: [label for label, flag in enumerate(flags) if flag == "-1"]
        for cell, flags in (lists.items() if _are_vectors(lists, cells) else ())
    }


def advise_label_separator(separator: str, group: str) -> str:
    """Write the advice for a `SeveralLabelsError`, with a setting for each of the two readings."""
    value = "space" if separator == " " else f"\"'{separator}'\""
    return (
        f"Set {group}.label_separator={value} if an image can have several labels, or "
        f"{group}.labels=names if every cell is one class name."
    )


def encode_label_members(labels: Sequence[int]) -> dict[str, bytes]:
    """Encode a sample's labels as `cls`, and as `OTHER_LABELS_MEMBER` if there are several."""
    members = {"cls": str(labels[0]).encode()} if labels else {}
    if len(labels) > 1:
        members[OTHER_LABELS_MEMBER] = json.dumps(list(labels[1:])).encode()
    return members


def parse_literal(text: str) -> Any:
    """Parse a cell that holds JSON or a Python literal, or raise ValueError."""
    for parse in (json.loads, ast.literal_eval):
        try:
            return parse(text)
        except ValueError, SyntaxError, TypeError, RecursionError, MemoryError:
            continue
    raise ValueError(text)


def _split_cells(
    cells: Collection[str], separator: str | None, names_only: bool
) -> dict[str, list[str]]:
    """Return the single labels of each cell."""
    if separator is not None:
        mark = None if separator == "space" else separator
        return {cell: [part.strip() for part in cell.split(mark)] for cell in cells}
    lists = {cell: parts for cell in cells if (parts := _parse_list(cell)) is not None}
    if not names_only:
        # A lone comma may be a decimal mark, so it separates only in a file that shows it does.
        separated = [cell for cell in cells if _SEPARATED_INDICES.fullmatch(cell)]
        if not all(map(_DECIMAL_COMMA.fullmatch, separated)):
            lists |= {cell: re.findall("[0-9]+", cell) for cell in separated}
        _check_cells_are_single([cell for cell in cells if cell not in lists])
    if _are_vectors(lists, cells):
        lists = {
            cell: [str(label) for label, flag in enumerate(flags) if flag == "1"]
            for cell, flags in lists.items()
        }
    return {cell: lists.get(cell, [cell]) for cell in cells}


def _are_vectors(lists: Mapping[str, Sequence[str]], cells: Collection[str]) -> bool:
    """Return whether every cell lists one flag for each class."""
    lengths = {len(parts) for parts in lists.values()}
    values = {part for parts in lists.values() for part in parts}
    are_all_lists = all(cell in lists for cell in cells if cell)
    return are_all_lists and len(lengths) == 1 and min(lengths) > 1 and values <= {"0", "1", "-1"}


def _parse_list(cell: str) -> list[str] | None:
    """Return the items of a cell such as `[1, 2]` as texts, or None if the cell is not a list."""
    if not cell.startswith(("[", "(")):
        return None
    if re.fullmatch(r"\[[0-9. ]+\]", cell):  # NumPy prints arrays without commas.
        return [re.sub(r"\.0*$", "", part) for part in cell[1:-1].split()]
    try:
        items = parse_literal(cell)
    except ValueError:
        return None
    if not isinstance(items, list | tuple):
        return None
    return [format_cell(int(item) if isinstance(item, bool) else item) for item in items]


def _check_cells_are_single(cells: Collection[str]) -> None:
    """Raise SeveralLabelsError if the cells look like combinations of each other."""
    whole_cells = set(cells)
    for separator in ("|", ";", ",", " "):
        joined = [
            cell for cell in cells if separator in cell and not _DECIMAL_COMMA.fullmatch(cell)
        ]
        # Class names often share a word, as "dog" and "hot dog" do, but rarely share a synonym.
        quantifier = all if separator == " " else any
        combined = [
            cell
            for cell in joined
            if quantifier(part.strip() in whole_cells for part in cell.split(separator) if part)
        ]
        if 2 * len(combined) > len(joined):
            raise SeveralLabelsError(combined[0], separator)
