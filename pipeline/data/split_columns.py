"""Recognise the column that assigns images to splits or folds, in lists, tables and tars alike."""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from .folders.path_conventions import (
    is_held_out_split,
    is_split_name,
    is_training_split,
    match_split_in_name,
)
from .parsing.number_parsing import is_missing_value
from .parsing.strings import normalize_name

NO_SPLIT_COLUMN = "none"
SPLIT_SEPARATOR = "+"
"""It joins several splits in the setting `split`, as in `train+val`."""
MAX_SPLITS = 20
"""A column with more different values is not taken for a split."""

_FLAG_COLUMN = re.compile(
    r"(?:is|in|for|used(?:for|in)|(?=train|h[oe]ldout))"
    r"(?:(train)(?:ing)?|(test|h[oe]ldout)|(val)(?:id|idation)?)(?:image|set)?"
)
"""Matches a column of yes and no, such as fastai's `is_valid` or CUB's `is_training_image`."""
_FLAGS = {
    **dict.fromkeys(("1", "true", "t", "yes", "y", "wahr", "vrai", "verdadero"), True),
    **dict.fromkeys(("0", "false", "f", "no", "n", "falsch", "faux", "falso"), False),
}
_SPLIT_COLUMN = re.compile(r"(data)?(set|subset|split|partition)|phase|usage")
"""Matches the name of a column in which a single split among unknown values is enough."""
MAX_FLAGS_BESIDE_TRAIN = 1
"""Beside more columns of yes and no, one that is called `train` is a class, as in PASCAL VOC."""
_FOLD_COLUMN = re.compile(
    r"(k|cv|val|strat|stratified)?fold(id|idx|index|no|num|number)?|split(id)?|partition"
)
_FOLD_VALUE = re.compile(r"(fold)?[ _]?-?\d+", re.IGNORECASE)

ColumnValues = Mapping[str, Collection[str]]
"""The different results of `name_split` in each column, without the empty one."""


def name_split(column: str, value: Any) -> str:
    """Return the split that a cell stands for, or an empty string. The fold `3.0` is `3`."""
    text = re.sub(r"^(-?\d+)\.0+$", r"\1", "" if value is None else str(value).strip())
    flag_column, is_set = _FLAG_COLUMN.fullmatch(normalize_name(column)), _FLAGS.get(text.lower())
    if flag_column and is_set is not None:
        named = flag_column[1] or flag_column[2] or "validation"
        return named if is_set else "test" if named == "train" else "train"
    return "" if is_missing_value(text) else text


def collect_column_values(
    records: Iterable[Mapping[str, Any]], limit: int = 2 * MAX_SPLITS
) -> dict[str, set[str]]:
    """Return the `ColumnValues` of some records, from at most `limit` cells of each column."""
    cells: dict[str, set[Any]] = {}
    for record in records:
        for column, cell in record.items():
            if len(seen := cells.setdefault(column, set())) < limit:
                seen.add(cell)
    return {
        column: {name_split(column, cell) for cell in seen} - {""} for column, seen in cells.items()
    }


def find_split_column(columns: ColumnValues) -> str | None:
    """Return the column `split`, or else the first column whose values say train, val or test.

    Names of splits win over yes and no, since `is_valid` may be the result of a check of quality.
    """
    if columns.get("split"):
        return "split"
    n_flags = sum(bool(x) and all(y.lower() in _FLAGS for y in x) for x in columns.values())
    candidates = [
        column
        for column, values in columns.items()
        if _are_splits(column, values)
        and (normalize_name(column) != "train" or n_flags <= MAX_FLAGS_BESIDE_TRAIN)
    ]
    return min(candidates, key=lambda x: (len(columns[x]) < 2, is_flag_column(x)), default=None)


def is_flag_column(column: str) -> bool:
    """Return whether a name is one such as `is_valid`, whose cells stand for two splits."""
    return bool(_FLAG_COLUMN.fullmatch(normalize_name(column)))


def find_fold_column(columns: ColumnValues) -> str | None:
    """Return the first column that has a name such as `kfold`, and numbers as its values."""
    for column, values in columns.items():
        has_numbers = 0 < len(values) <= MAX_SPLITS and all(map(_FOLD_VALUE.fullmatch, values))
        if has_numbers and _FOLD_COLUMN.fullmatch(normalize_name(column)):
            return column
    return None


def mixes_splits(values: Collection[str]) -> bool:
    """Return whether a column has both training and held-out images."""
    return any(map(is_training_split, values)) and any(map(is_held_out_split, values))


def choose_split_names(names: Collection[str], split: str) -> set[str]:
    """Return the names that the setting `split` selects. An exact name wins over similar ones."""
    if exact := {name for name in names if name.casefold() == split.casefold()}:
        return exact
    if SPLIT_SEPARATOR in split:
        parts = filter(None, split.split(SPLIT_SEPARATOR))
        return {name for part in parts for name in choose_split_names(names, part)}
    return {name for name in names if match_split_in_name(name, split)}


def _are_splits(column: str, values: Collection[str]) -> bool:
    """Accept plain names of splits, or a training and a held-out split among few other values."""
    if not 0 < len(values) <= MAX_SPLITS:
        return False
    n_training = sum(map(is_training_split, values))
    n_held_out = sum(map(is_held_out_split, values))
    if _SPLIT_COLUMN.fullmatch(normalize_name(column)) and any(map(is_split_name, values)):
        return True
    if n_training and n_held_out:
        return 2 * (n_training + n_held_out) > len(values)
    # Alone, "valid" is as likely to be the result of a check of quality.
    return all(map(is_split_name, values)) and (bool(n_training) or len(values) > 1)
