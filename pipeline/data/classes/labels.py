"""Turn labels into class indices, whether they are table cells, directory names or tar members."""

import json
import re
import unicodedata
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ...errors import UsageError
from ..parsing.number_parsing import is_missing_value, is_number, parse_integer
from ..parsing.strings import flatten_whitespace, normalize_name
from ..parsing.text_encoding import decode_text
from .class_matching import expand_class_spellings, match_class_names

BOOLEAN_NAMES = ("false", "true")
"""The names of classes 0 and 1 when the labels are booleans."""
MAX_LABEL = 2**31 - 1
"""The largest class index, because rows store labels as signed 32-bit integers."""
_MAX_INDEX_DIGITS = 9
"""A number with more digits than this is an ID. It is treated as a class name, not as an index."""
_MAX_CODE_LETTERS = 2
"""Among such short names, `NA` may stand for North America, Namibia or sodium."""
_PLAIN_LABEL = re.compile(rb"\s*-?[0-9]{1,18}\s*")


class AmbiguousLabelError(ValueError):
    """A label cell could be read in two ways. `args` holds the cell and what was expected."""


@dataclass(frozen=True)
class LabelColumn:
    """The meaning of the distinct cells in a column of labels.

    Attributes:
        index: The class index for each cell, or None if the cell means "no label".
        names: The class names by index, or None if the cells are class indices themselves.
    """

    index: Mapping[str, int | None]
    names: list[str] | None


def format_cell(value: Any) -> str:
    """Write a value as a CSV file would. None and NaN give an empty text, and 3.0 gives "3"."""
    if _is_null(value):
        return ""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value)


def check_labels_setting(option: str, value: str | None) -> None:
    """Check the value of the setting that chooses how labels are interpreted."""
    if value not in (None, "names", "numbers"):
        raise UsageError(f"{option}={value}: Use names, numbers, or null to decide automatically.")


def index_class_directories(
    names: Collection[str], option: str, labels: str | None
) -> dict[str, int]:
    """Assign a class index to each class directory.

    The value "numbers" of `labels` reads each name as a class index. "names" and None number the
    directories alphabetically, as torchvision does. A run tests that order against its model.
    `option` is the name of that setting in error messages.
    """
    numbers = {name: _parse_class_index(name) for name in names}
    non_numbers = [name for name, number in numbers.items() if number < 0]
    if labels == "numbers":
        if non_numbers:
            raise UsageError(
                f"{option}=numbers: The directory name {non_numbers[0]!r} is not a number. "
                f"Rename the directory, or set {option}=names."
            )
        return numbers
    return {name: label for label, name in enumerate(sorted(set(names)))}


def list_class_names(index: Mapping[str, int]) -> list[str]:
    """List class names by class index, or none if every name is just its own index."""
    if all(_parse_class_index(name) == label for name, label in index.items()):
        return []
    return sorted(index, key=index.__getitem__)


def interpret_label_column(cells: Mapping[str, int], *, names_only: bool = False) -> LabelColumn:
    """Decide whether a label column holds class indices, booleans or class names.

    If all labels are integers, they are class indices. `false` is class 0 and `true` is class 1.
    Other labels are class names, which are numbered in alphabetical order. `none` is a name among
    names, and no label among integers.

    Args:
        cells: Each distinct text in the column, with the number of its first line.
        names_only: Whether every non-empty cell is a class name, even `7`, `none` or `n/a`.

    Raises:
        AmbiguousLabelError: If the column mixes class indices and names, holds fractions, or has
            `NA` among codes such as `EU`.
    """
    missing = [cell for cell in cells if (not cell if names_only else is_missing_value(cell))]
    unlabelled: dict[str, int | None] = dict.fromkeys(missing)
    labels = [cell for cell in cells if cell not in unlabelled]

    parsed = {} if names_only else {cell: _parse_class_index(cell) for cell in labels}
    numbers = {cell: number for cell, number in parsed.items() if number >= 0}
    nones = [] if names_only else [cell for cell in labels if cell.casefold() == "none"]
    names = [cell for cell in labels if cell not in numbers and cell not in nones]

    if not names:
        return LabelColumn(unlabelled | dict.fromkeys(nones) | numbers, None)
    if all(cell.casefold() in BOOLEAN_NAMES for cell in labels):
        booleans = {cell: BOOLEAN_NAMES.index(cell.casefold()) for cell in labels}
        return LabelColumn(unlabelled | booleans, list(BOOLEAN_NAMES))
    if not names_only and all(is_number(cell) and not cell.lstrip("-").isdigit() for cell in names):
        raise AmbiguousLabelError(names[0], "a class index or a class name instead of a fraction")
    # If the names are all long numeric IDs, the short numbers among them are IDs too.
    are_ids = all(cell.isascii() and cell.isdigit() for cell in names)
    if numbers and not are_ids:
        raise _build_mixed_labels_error(numbers, names, cells)
    are_codes = all(len(name) <= _MAX_CODE_LETTERS for name in names)
    if unclear := [cell for cell in missing if are_codes and cell.casefold() == "na"]:
        raise AmbiguousLabelError(unclear[0], "a class name, or an empty cell for a missing label")
    class_names = sorted(set(map(flatten_whitespace, labels)))
    label_by_name = {name: label for label, name in enumerate(class_names)}
    index = {cell: label_by_name[flatten_whitespace(cell)] for cell in labels}
    return LabelColumn(unlabelled | index, class_names)


def _build_mixed_labels_error(
    numbers: Collection[str], names: Collection[str], first_lines: Mapping[str, int]
) -> AmbiguousLabelError:
    """Build the error for the first class name among class indices, or the reverse."""
    first_number = min(numbers, key=first_lines.__getitem__)
    first_name = min(names, key=first_lines.__getitem__)
    earlier, later = sorted((first_number, first_name), key=first_lines.__getitem__)
    kind = "a class index" if earlier == first_number else "a class name"
    return AmbiguousLabelError(later, f"{kind} like {earlier!r} on line {first_lines[earlier]}")


def group_similar_names(names: Sequence[str]) -> list[list[str]]:
    """Group the class names that differ only in case, character width or punctuation."""
    groups: dict[str, list[str]] = {}
    for name in names:
        normalized = normalize_name(unicodedata.normalize("NFKC", name)) or name
        groups.setdefault(normalized, []).append(name)
    return [group for group in groups.values() if len(group) > 1]


def parse_label(raw: bytes, where: str, names: Sequence[str] = ()) -> int:
    """Read the class index from the label member of a sample.

    `where` is the setting `dataset.label`: `cls` or `json.<field>`. A label may be one of `names`.
    `3.0` gives 3, `true` gives 1, and a missing label gives -1. Any other text, or an integer
    outside -1 to `MAX_LABEL`, raises ValueError.
    """
    field = where.partition(".")[2]
    if field:
        label = parse_label_value(_read_json_field(raw, field, where), where, names)
    elif _PLAIN_LABEL.fullmatch(raw):
        label = int(raw)
    else:
        label = parse_label_value(decode_text(raw, where), where, names)
    if not -1 <= label <= MAX_LABEL:
        raise _build_label_error(where, str(label), f"not within -1 to {MAX_LABEL}")
    return label


def parse_label_value(value: object, where: str = "json", names: Sequence[str] = ()) -> int:
    """Convert a text or a JSON value into a class index of any size, or -1 if it is missing."""
    if _is_null(value):
        return -1
    text = format_cell(value).strip()
    if text and is_missing_value(text):
        return -1
    if text.casefold() in BOOLEAN_NAMES:
        return BOOLEAN_NAMES.index(text.casefold())
    try:
        return parse_integer(text)
    except ValueError:
        return _look_up_class_name(text, where, names)


def _look_up_class_name(text: str, where: str, names: Sequence[str]) -> int:
    """Return the index of the single class that a label names, or raise ValueError."""
    if not names:
        fix = "Correct the label, or set dataset.class_names if the labels are class names."
        raise _build_label_error(where, text[:40], "not an integer", fix) from None
    (labels,) = match_class_names([text], expand_class_spellings(names))
    if len(labels) != 1:
        reason = "not an integer, and not the name of exactly one class"
        raise _build_label_error(where, text[:40], reason) from None
    return labels[0]


def _read_json_field(raw: bytes, field: str, where: str) -> Any:
    """Return one field of a sample's JSON file."""
    try:
        record = json.loads(raw)
    except (ValueError, RecursionError) as error:
        excerpt = raw[:40].decode(errors="replace")
        raise _build_label_error(where, excerpt, f"not JSON: {error}") from None
    if not isinstance(record, dict):
        raise _build_label_error(where, str(record)[:40], "not a JSON object")
    if field not in record:
        fields = ", ".join(list(record)[:20]) or "none"
        raise ValueError(
            f"The label {where!r} cannot be read, because the sample's JSON has no field "
            f"{field!r}. Its fields are: {fields}. Set dataset.label=json.<field>."
        )
    return record[field]


def _build_label_error(
    where: str, excerpt: str, reason: str, fix: str = "Correct the label, or change dataset.label."
) -> ValueError:
    """Build the error for a label member that holds no valid class index."""
    return ValueError(
        f"The label member {where!r} holds no class index: {excerpt!r} ({reason}). {fix}"
    )


def _parse_class_index(cell: str) -> int:
    """Return the class index that a table cell holds, or -1 if it holds anything else."""
    try:
        number = parse_integer(cell)
    except ValueError:
        return -1
    return number if 0 <= number < 10**_MAX_INDEX_DIGITS else -1


def _is_null(value: Any) -> bool:
    """Return whether a value is None or NaN, which is the only value that differs from itself."""
    return value is None or value != value
