"""Read values off many stored curves at once, without a Python loop over the rows.

Besides interpolation, two summary measures are computed here:

- The highest confidence is the highest probability of the target within a budget of inserted area.
  For a misclassified image that is explained for its true class, it shows how far a region can
  bring the model back to that class (submodular subset selection, ICLR 2024, Table 2). That paper
  leaves out images without a step inside the budget. Here they are included.
- The least removed area is the smallest fraction of an image whose deletion changes the answer. For
  a wrong answer, such as an object or a word that is not in the image, it shows how little must be
  removed to correct it. EAGLE (CVPR 2026) counts the images for which 10% of the area is enough.

Shape suffixes: n counts rows, P the points of all curves together, G the points of a common grid,
and B the budgets.
"""

import numpy as np
import pyarrow as pa

from ...attribution.metrics.curves import FRACTION_TOLERANCE

AREA_BUDGETS_PERCENT = (25, 50, 75, 100)
SMALL_AREA_PERCENT = 10
ANSWER_THRESHOLD = 0.5
"""An answer holds while its value is at least this high."""


class RaggedCurves:
    """The x values of curves of different lengths, concatenated into one flat array.

    Attributes:
        length_n: The number of points of each curve.
        x_P: The x values of all curves.
        first_n: The index in `x_P` of each curve's first point.
        end_n: The index in `x_P` just after each curve's last point.
    """

    def __init__(self, fraction: pa.ChunkedArray):
        """Take the column `fraction`. It must have no nulls, and each list must be ascending."""
        self.length_n, self.x_P = flatten_lists(fraction)
        self.end_n = self.length_n.cumsum()
        self.first_n = self.end_n - self.length_n

    def interpolate(self, grid_G: np.ndarray, columns: list[pa.ChunkedArray]) -> list[np.ndarray]:
        """Interpolate curves linearly on a common grid, as `np.interp` would for each row.

        The grid runs from 0 to 1. Each column of y values gives an array (n, G), which is NaN in
        rows where the column is null.
        """
        # Curves over equal patches share their x values, so that one search serves them all.
        is_shared = self._have_equal_steps()
        searched = slice(1 if is_shared else None)
        length_n = self.length_n[searched]
        # Shifting each curve to its own range of x values lets one binary search serve all rows.
        offset_n = 2.0 * np.arange(len(length_n))
        shifted_x_P = self.x_P[: length_n.sum()] + np.repeat(offset_n, length_n)
        last_n1 = self.end_n[searched, None] - 1
        left_nG = np.searchsorted(shifted_x_P, grid_G + offset_n[:, None], side="right") - 1
        left_nG = left_nG.clip(self.first_n[searched, None], last_n1)
        right_nG = np.minimum(left_nG + 1, last_n1)
        width_nG = self.x_P[right_nG] - self.x_P[left_nG]
        distance_nG = np.clip(grid_G - self.x_P[left_nG], 0, width_nG)
        weight_nG = np.divide(
            distance_nG, width_nG, out=np.zeros_like(width_nG), where=width_nG > 0
        )
        results = []
        for column in columns:
            y_P, has_values_n = self.flatten(column)
            lines = y_P.reshape(len(self.length_n) if is_shared else 1, -1)
            start_nG, y_nG = (
                lines[:, x_nG].reshape(-1, len(grid_G)) for x_nG in (left_nG, right_nG)
            )
            y_nG -= start_nG
            y_nG *= weight_nG
            y_nG += start_nG
            y_nG[~has_values_n] = np.nan
            results.append(y_nG)
        return results

    def _have_equal_steps(self) -> bool:
        if not len(self.length_n) or np.ptp(self.length_n):
            return False
        x_np = self.x_P.reshape(len(self.length_n), -1)
        return bool((x_np == x_np[0]).all())

    def flatten(self, column: pa.ChunkedArray) -> tuple[np.ndarray, np.ndarray]:
        """Concatenate the y values of a list column, aligned with `x_P`.

        Returns:
            The values with shape (P,), which are NaN for a null row, and a mask of shape (n,) that
            marks the rows that are not null.
        """
        lists = _combine_chunks(column)
        has_values_n = np.asarray(lists.is_valid())
        _, values = flatten_lists(lists.drop_null())
        if has_values_n.all():
            return values, has_values_n
        y_P = np.full(len(self.x_P), np.nan)
        y_P[np.repeat(has_values_n, self.length_n)] = values
        return y_P, has_values_n


def compute_highest_confidence(rows: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Find the highest probability of each insertion curve within each area budget.

    Only points with 0 < fraction <= budget count. A curve without such a point has missed the
    budget, and gets the probability of the empty image.

    Returns:
        The highest probabilities, and a mask of the missed budgets, both with shape (n, B). The
        probabilities are NaN for a model with a scalar output.
    """
    curves = RaggedCurves(rows["fraction"])
    y_P, has_values_n = curves.flatten(rows["probability"])
    highest_nB = np.empty((len(rows), len(AREA_BUDGETS_PERCENT)))
    missed_nB = np.empty(highest_nB.shape, dtype=bool)
    for index, budget in enumerate(AREA_BUDGETS_PERCENT):
        is_inside_P = curves.x_P <= budget / 100 + FRACTION_TOLERANCE
        is_inside_P[curves.first_n] = False
        highest_n = np.maximum.reduceat(np.where(is_inside_P, y_P, -np.inf), curves.first_n)
        missed_n = np.isneginf(highest_n) & has_values_n
        missed_nB[:, index] = missed_n
        highest_nB[:, index] = np.where(missed_n, y_P[curves.first_n], highest_n)
    highest_nB[~has_values_n] = np.nan
    return highest_nB, missed_nB


def compute_least_removed(
    rows: pa.Table, is_deletion_n: np.ndarray
) -> tuple[np.ndarray, np.ndarray]:
    """Find the smallest deleted fraction of each image at which the answer no longer holds.

    The answer is the model output that is explained, such as a class, a box or a mask.

    Returns:
        The fraction, which is 1 if the answer never changes, and whether it is at most
        `SMALL_AREA_PERCENT`, as 0 or 1. Both have shape (n,). They are NaN for insertion curves and
        where the answer does not hold on the whole image.
    """
    curves = RaggedCurves(rows["fraction"])
    y_P, _ = curves.flatten(rows["probability"])
    changing_fraction_P = np.where(y_P < ANSWER_THRESHOLD, curves.x_P, 1.0)
    least_n = np.minimum.reduceat(changing_fraction_P, curves.first_n)
    is_defined_n = is_deletion_n & (y_P[curves.first_n] >= ANSWER_THRESHOLD)
    least_n[~is_defined_n] = np.nan
    is_small_n = least_n <= SMALL_AREA_PERCENT / 100 + FRACTION_TOLERANCE
    return least_n, np.where(is_defined_n, is_small_n, np.nan)


def flatten_lists(column: pa.ChunkedArray) -> tuple[np.ndarray, np.ndarray]:
    """Return the lengths and the concatenated float64 values of a list column without nulls."""
    lists = _combine_chunks(column)
    length_n = np.asarray(lists.value_lengths(), dtype=np.int64)
    return length_n, lists.flatten().to_numpy(zero_copy_only=False).astype(np.float64)


def _combine_chunks(column: pa.ChunkedArray | pa.Array) -> pa.Array:
    """Return a column as one contiguous array.

    The result may share its memory with the column.
    """
    return column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column
