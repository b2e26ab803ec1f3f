"""Tell the training split of a dataset from its held-out splits."""

from dataclasses import replace
from typing import NamedTuple

from .folders.path_conventions import is_held_out_split, is_training_split, normalize_split_words
from .listings import SELECTION_SETTINGS
from .shards import Shards
from .split_columns import (
    NO_SPLIT_COLUMN,
    SPLIT_SEPARATOR,
    choose_split_names,
    find_fold_column,
    mixes_splits,
)

N_PROBED_LABELS = 200


class Splits(NamedTuple):
    """The parts of a dataset.

    Attributes:
        training: The value of `dataset.split` that selects all training images, if there are any.
        held_out: The other splits, beginning with the test.
        fold_column: The column that gives the splits, if their names do not tell their roles.
    """

    training: str | None
    held_out: list[str]
    fold_column: str | None = None


def list_split_names(data: Shards) -> tuple[set[str], str]:
    """Return the splits or folds of a whole dataset, and the name of the column that gives them."""
    whole = replace(data, split=None, **dict.fromkeys(SELECTION_SETTINGS))
    names = set(whole.describe_source(whole.index_first_shards(1)).splits) - {""}
    column = "split"
    if len(names) < 2 or data.split_column:
        column = whole.find_split_column() or column
        values = whole.column_values.get(column, set())
        is_overruled = bool(names) and column != "split" and not mixes_splits(values)
        if data.split_column or (values and not is_overruled):
            names = values
    return names, column


def find_splits(data: Shards) -> Splits:
    """List the splits of a whole dataset. Of folds, all but `data.split` count as the training."""
    if data.split_column == NO_SPLIT_COLUMN:
        return Splits(None, [])
    names, column = list_split_names(data)
    training = sorted(filter(is_training_split, names))
    has_roles = bool(training) or any(map(is_held_out_split, names))
    if (
        len(names) > 1
        and not has_roles
        and (data.split_column or find_fold_column({column: names}))
    ):
        folds = choose_split_names(names, data.split) if data.split else names
        return Splits(SPLIT_SEPARATOR.join(sorted(names - folds)) or None, sorted(folds), column)
    held_out = sorted(names.difference(training), key=_rank_held_out)
    return Splits(SPLIT_SEPARATOR.join(training) or None, held_out)


def has_labels(data: Shards, split: str) -> bool:
    """Return whether a split has labels, which the test split of a competition lacks."""
    chosen = replace(data, split=split, **dict.fromkeys(SELECTION_SETTINGS))
    return bool((replace(chosen, limit=N_PROBED_LABELS).read_labels() >= 0).any())


def _rank_held_out(name: str) -> tuple[bool, bool, bool, int, str]:
    """Put a test before a validation, and `test` before `test_simple`."""
    words = normalize_split_words(name)
    is_unknown = not is_held_out_split(name)
    return is_unknown, "test" not in words, "validation" not in words, len(words), name
