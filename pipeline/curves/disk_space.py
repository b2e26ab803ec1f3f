"""Estimate the disk space of rows by compressing the arrays of a few images, as Parquet would."""

from collections.abc import Mapping, Sequence

import numpy as np
import pyarrow as pa
from torch import Tensor

from ..attribution.methods import Attribution
from .explainer import encode_attribution

ROW_OVERHEAD_BYTES = 60
"""The approximate size of a row's names and scalar values, with its part of the file's footer."""
BYTES_PER_LIST_VALUE = 4
"""A float, which compression hardly shrinks."""
LIST_COLUMNS_PER_ROW = 6
"""The approximate number of columns in a result row that have a value for each player."""

ScoredOrder = tuple[Attribution, Mapping[str, object]]
"""The content of one row: an attribution, and the columns of its metric."""


def estimate_stored_bytes(
    images: Sequence[Sequence[ScoredOrder]], *, has_stored_orders: bool = False
) -> float:
    """Estimate what the rows of some images add to files that already hold many others.

    `has_stored_orders` says that another metric's rows in these files have the same attributions.
    """
    contents = [
        b"".join(
            _encode_columns(columns if has_stored_orders else {**encode_attribution(x), **columns})
            for x, columns in rows
        )
        for rows in images
    ]
    n_bytes = len(pa.compress(b"".join(contents), "zstd"))
    if len(images) > 1:  # Whatever all images share, such as a control's heatmap, is stored once.
        n_bytes = (
            (n_bytes - len(pa.compress(contents[0], "zstd"))) * len(images) / (len(images) - 1)
        )
    attributions = [attribution for rows in images for attribution, _ in rows]
    # A search also stores `interaction` and `own_value`.
    n_later_values = sum(2 * len(x.order) for x in attributions if x.path is not None)
    n_later_values *= not has_stored_orders
    return n_bytes + ROW_OVERHEAD_BYTES * len(attributions) + BYTES_PER_LIST_VALUE * n_later_values


def guess_row_bytes(n_players: int) -> int:
    """Return the usual size of a row without a heatmap, for a method that was too slow to try."""
    return ROW_OVERHEAD_BYTES + LIST_COLUMNS_PER_ROW * BYTES_PER_LIST_VALUE * n_players


def _encode_columns(columns: Mapping[str, object]) -> bytes:
    pieces = []
    for value in columns.values():
        if isinstance(value, list | np.ndarray | Tensor):
            pieces.append(np.asarray(value).astype(np.float32).tobytes())
        elif isinstance(value, str | bytes):
            pieces.append(value.encode() if isinstance(value, str) else value)
    return b"".join(pieces)
