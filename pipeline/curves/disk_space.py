"""Estimate the disk space of rows by compressing the arrays of a few images, as Parquet would."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
from torch import Tensor

from ..studies.base.work import Row

ROW_OVERHEAD_BYTES = 60
"""The approximate size of a row's names and scalar values, with its part of the file's footer."""
BYTES_PER_LIST_VALUE = 4
"""A float, which compression hardly shrinks."""
LIST_COLUMNS_PER_ROW = 6
"""The approximate number of columns in a result row that have a value for each player."""


def estimate_stored_bytes(rows_by_image: Sequence[Sequence[Row]]) -> float:
    """Estimate what the rows of one such image add to files that already hold many others."""
    contents = [b"".join(map(_encode_arrays, rows)) for rows in rows_by_image]
    if not any(contents):
        return 0.0
    n_bytes = len(pa.compress(b"".join(contents), "zstd"))
    if len(contents) > 1:  # Whatever all images share, such as a control's heatmap, is stored once.
        n_bytes = (n_bytes - len(pa.compress(contents[0], "zstd"))) / (len(contents) - 1)
    return n_bytes + ROW_OVERHEAD_BYTES * len(rows_by_image[0])


def guess_row_bytes(n_players: int) -> int:
    """Return the usual size of a row without a heatmap, for a method that was too slow to try."""
    return ROW_OVERHEAD_BYTES + LIST_COLUMNS_PER_ROW * BYTES_PER_LIST_VALUE * n_players


def _encode_arrays(row: Row) -> bytes:
    pieces = []
    for value in row.values():
        if isinstance(value, str | bytes):
            pieces.append(value.encode() if isinstance(value, str) else value)
        elif isinstance(value, list | np.ndarray | Tensor):
            array = np.asarray(value)
            pieces.append((array.astype(np.float32) if array.dtype == float else array).tobytes())
    return b"".join(pieces)
