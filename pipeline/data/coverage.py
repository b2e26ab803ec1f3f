"""Count the images, classes and splits that a selection covers, where that is cheap."""

from collections.abc import Iterator, Sequence

import numpy as np

from ..core.storage.selections import Coverage, Selection
from .description import SourceDescription
from .selection import ShardSelection
from .shards import Shards
from .split_columns import NO_SPLIT_COLUMN

MAX_AWAITED_IMAGES = 10_000
"""The first images of a larger `limit` are not counted, because the run need not wait for them."""
MAX_READ_RECORDS = 256
"""The number of JSON records from which labels or splits are read."""


def read_selection(data: Shards) -> Selection:
    """Return the settings by which a data set chooses its images."""
    return Selection.read(vars(data))


def measure_coverage(
    data: Shards, source: SourceDescription, n_classes: int | None, *, is_indexed: bool
) -> Coverage:
    """Describe the selected images of all slices together.

    `n_classes` counts the classes of all shards, and `is_indexed` says that they are cheap to read.
    """
    splits = [name for name in source.splits if name]
    is_open = data.split is None and data.split_column != NO_SPLIT_COLUMN
    splits = splits if is_open and len(splits) > 1 else []
    is_short = data.per_class is None and (data.limit or np.inf) <= MAX_AWAITED_IMAGES
    # A random sample needs all indexes before its first image anyway.
    if not (is_indexed or is_short or read_selection(data).seed is not None):
        return Coverage(splits=splits)
    selections = list(data.select_samples_without("slice"))
    n_images = sum(len(positions) for _, positions in selections)
    labels: set[int] = set()
    if not source.has_label_sets and (data.label == "cls" or n_images <= MAX_READ_RECORDS):
        labels = {x for own in selections for x in data.read_shard_labels(*own).tolist() if x >= 0}
    if is_open and (read_selection(data).format_settings() or not splits):
        found = data.name_splits(list(_thin_out(selections, n_images)))
        splits = found if found and (splits or len(found) > 1) else splits
    if data.keys is not None and len(splits) == 1:  # The list has chosen the split.
        splits = []
    return Coverage(
        n_images=n_images, n_classes=len(labels) or None, n_all_classes=n_classes, splits=splits
    )


def _thin_out(selections: Sequence[ShardSelection], n_images: int) -> Iterator[ShardSelection]:
    """Keep evenly spaced samples, with at least one of each shard that has any."""
    step = n_images // MAX_READ_RECORDS + 1
    return ((index, positions[::step]) for index, positions in selections if len(positions))
