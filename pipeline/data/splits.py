"""Tell the training split of a dataset from its held-out splits."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from .folders.path_conventions import is_training_split, match_split_in_name
from .listings import SELECTION_SETTINGS
from .sample_columns import read_columns
from .shards import Shards

N_PROBED_SAMPLES = 200


class Splits(NamedTuple):
    """The name of the training split, if any, and the other splits, beginning with the test."""

    training: str | None
    held_out: list[str]


def find_splits(data: Shards) -> Splits:
    """List the splits of a whole dataset, whichever images its settings choose."""
    whole = replace(data, split=None, **dict.fromkeys(SELECTION_SETTINGS))
    indexes = whole.index_first_shards(1)
    names = set(whole.describe_source(indexes).splits)
    if len(names) < 2:  # The samples of a tar can name their own splits.
        positions = np.arange(len(indexes[0]))[:: max(1, len(indexes[0]) // N_PROBED_SAMPLES)]
        records = read_columns(list(indexes[0].iter_refs(positions)))
        names = max(names, {str(record.get("split", "")) for record in records}, key=len)
    held_out = sorted(
        (name for name in names if name and not is_training_split(name)),
        key=lambda name: (
            [not match_split_in_name(name, split) for split in ("test", "val")],
            name,
        ),
    )
    return Splits(min(filter(is_training_split, names), default=None), held_out)


def has_labels(data: Shards, split: str) -> bool:
    """Return whether a split has labels, which the test split of a competition lacks."""
    chosen = replace(data, split=split, **dict.fromkeys(SELECTION_SETTINGS))
    return bool((replace(chosen, limit=N_PROBED_SAMPLES).read_labels() >= 0).any())
