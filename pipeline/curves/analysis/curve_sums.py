"""Accumulate bootstrap sums of all curves of a run, in constant memory.

The rows are streamed in batches. Curves have different x values, so each is interpolated on a
common grid of pixel fractions. Every row then becomes one vector of K values: `SCALAR_COLUMNS`,
followed by each of `CURVE_COLUMNS` at every grid point.
"""

import math
from collections import Counter
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.bootstrap import BootstrapSums, draw_unit_weights
from ...analysis.statistics.pooled_ratios import pool_values
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...core.components.limits import AUC_COLUMNS, NORMALISED_AUC
from ...core.storage.parts import to_float_array
from ...studies.base import AggregationOptions
from ..rows import hide_sampled_curves
from .curve_readout import (
    AREA_BUDGETS_PERCENT,
    SMALL_AREA_PERCENT,
    RaggedCurves,
    compute_highest_confidence,
    compute_least_removed,
)

DEFAULT_MEASURE = "auc_probability"
"""The measure of a row that names no other measure."""
AUC_NAMES = {DEFAULT_MEASURE: "AUC", ESTIMATE_PREFIX + DEFAULT_MEASURE: "estimated AUC"}
"""The names that tables give to the usual measures."""
RESULT_COLUMNS = (*AUC_COLUMNS, "value")
HIGHEST_COLUMNS = tuple(f"highest_{budget}" for budget in AREA_BUDGETS_PERCENT)
SCALAR_COLUMNS = (*RESULT_COLUMNS, *HIGHEST_COLUMNS)
CURVE_COLUMNS = ("probability", "top1", "log_odds")
MEAN_COLUMNS = ("flip", "evaluations", "seconds")
"""The columns that get a plain mean without an interval."""
REMOVAL_COLUMNS = ("least_removed", f"changed_{SMALL_AREA_PERCENT}")
PARTIAL_COLUMNS = (NORMALISED_AUC, *REMOVAL_COLUMNS)
"""The values that are undefined for some images. Their means cover the other images."""
STREAMED_COLUMNS = ("fraction", "stride", *CURVE_COLUMNS, *RESULT_COLUMNS, *MEAN_COLUMNS)

MIN_PROBABILITY_RANGE = 0.01
"""The AUC is only normalised if the whole image exceeds the empty image by more than this."""
MAX_SUMS_BYTES = 2**30
"""The memory for the sums of one pass over the rows. More groups take more passes."""
CORRECTNESS_NAMES = {0: "wrong", 1: "correct", -1: "unlabelled"}
"""The name of each value of `StoredRows.correct_N`."""


@dataclass
class GroupSums:
    """The running sums of one group of rows.

    Attributes:
        by_correctness: The sums of the K values, for each key of `CORRECTNESS_NAMES` that occurs.
        partial: The sums of each of `PARTIAL_COLUMNS`.
        missed_B: For each area budget, the number of curves without a step inside it.
        totals: The sum of each of `MEAN_COLUMNS`.
        counts: The number of rows that have each of `MEAN_COLUMNS`.
    """

    by_correctness: dict[int, BootstrapSums] = field(default_factory=dict)
    partial: dict[str, BootstrapSums] = field(default_factory=dict)
    all_have_curves: bool = True
    missed_B: np.ndarray = field(default_factory=lambda: np.zeros(len(AREA_BUDGETS_PERCENT), int))
    totals: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)

    def compute_mean(self, column: str) -> float:
        """Average one of `MEAN_COLUMNS` over the rows that have it, or return NaN if none has."""
        return self.totals[column] / self.counts[column] if self.counts[column] else math.nan


def accumulate_sums(
    stored_rows: StoredRows,
    group_N: np.ndarray,
    unit_N: np.ndarray,
    is_deletion_N: np.ndarray,
    options: AggregationOptions,
) -> tuple[dict[int, GroupSums], np.ndarray]:
    """Stream the successful rows of a run, and add each row to the sums of its group.

    `unit_N` holds the bootstrap unit of each row, which is the ID of its image or cluster.

    Returns:
        The sums of each group, and the value of `options.quantity` for each row, with shape (N,).
        That value is NaN if the row failed or does not have the quantity.
    """
    grid_G = np.linspace(0, 1, options.grid)
    groups = sorted(set(group_N.tolist()))
    sums = {group: GroupSums() for group in groups}
    quantity_N = np.full(len(stored_rows), np.nan)
    pooled_N = pool_values(quantity_N, stored_rows.rows["counts"], group_N)

    # A group typically has two float64 sums, one for correct and one for wrong predictions.
    bytes_per_group = 2 * 8 * options.resamples * _count_values(options.grid)
    groups_per_pass = max(1, MAX_SUMS_BYTES // bytes_per_group)
    for start in range(0, len(groups), groups_per_pass):
        in_pass_N = np.isin(group_N, groups[start : start + groups_per_pass]) & stored_rows.ok_N
        pass_rows = np.flatnonzero(in_pass_N)
        for indices, table in stored_rows.select(in_pass_N).read_batches(STREAMED_COLUMNS):
            row_n = pass_rows[indices]
            batch = _CurveBatch(
                hide_sampled_curves(table), is_deletion_N[row_n], grid_G, pooled_N[row_n]
            )
            quantity_N[row_n] = batch.scalars[options.quantity]
            unit_u, unit_index_n = np.unique(unit_N[row_n], return_inverse=True)
            weights_uR = draw_unit_weights(unit_u, options.resamples, options.seed).T
            weights_uR = np.ascontiguousarray(weights_uR, np.float32)  # The curves are float32 too.
            for group in np.unique(group_N[row_n]).tolist():
                selected = np.flatnonzero(group_N[row_n] == group)
                correct_n = stored_rows.correct_N[row_n[selected]]
                batch.add_to(sums[group], selected, correct_n, weights_uR[unit_index_n[selected]])
    return sums, quantity_N


def _count_values(grid_points: int) -> int:
    """Return the number of values that represent one row: its scalars and its curve points."""
    return len(SCALAR_COLUMNS) + len(CURVE_COLUMNS) * grid_points


class _CurveBatch:
    """A batch of n rows of any groups, converted to the arrays that are summed.

    Attributes:
        scalars: Each of `RESULT_COLUMNS`, `MEAN_COLUMNS` and `PARTIAL_COLUMNS`, with shape (n,).
        values_nK: The vector of each row. Values that a row does not have are NaN.
        missed_nB: Whether each curve has no step inside each area budget.
    """

    def __init__(
        self, table: pa.Table, is_deletion_n: np.ndarray, grid_G: np.ndarray, pooled_n: np.ndarray
    ):
        n_rows = len(table)
        self.has_curve_n = np.asarray(table["fraction"].is_valid())
        self.scalars = {name: to_float_array(table[name]) for name in (*AUC_COLUMNS, *MEAN_COLUMNS)}
        value_n = to_float_array(pc.coalesce(table["value"], table[DEFAULT_MEASURE]))
        self.scalars["value"] = np.where(np.isnan(pooled_n), value_n, pooled_n)
        self.scalars |= {name: np.full(n_rows, np.nan) for name in PARTIAL_COLUMNS}
        self.missed_nB = np.zeros((n_rows, len(AREA_BUDGETS_PERCENT)), dtype=bool)
        self.values_nK = np.full((n_rows, _count_values(len(grid_G))), np.nan, np.float32)
        for index, name in enumerate(RESULT_COLUMNS):
            self.values_nK[:, index] = self.scalars[name]
        if self.has_curve_n.any():
            self._read_curves(table, is_deletion_n, grid_G)

    def _read_curves(self, table: pa.Table, is_deletion_n: np.ndarray, grid_G: np.ndarray) -> None:
        """Fill in the values that are derived from curves, for the rows that have a curve."""
        has_curve_n = self.has_curve_n
        if not has_curve_n.all():
            table = table.filter(pa.array(has_curve_n))
            is_deletion_n = is_deletion_n[has_curve_n]
        curves = RaggedCurves(table["fraction"])

        highest_nB, missed_nB = compute_highest_confidence(table)
        interpolated = curves.interpolate(grid_G, [table[name] for name in CURVE_COLUMNS])
        self.values_nK[has_curve_n, len(RESULT_COLUMNS) :] = np.hstack([highest_nB, *interpolated])
        self.missed_nB[has_curve_n] = missed_nB

        self.scalars[NORMALISED_AUC][has_curve_n] = _normalise_auc(table, curves, is_deletion_n)
        removal_values = compute_least_removed(table, is_deletion_n)
        for name, values in zip(REMOVAL_COLUMNS, removal_values, strict=True):
            self.scalars[name][has_curve_n] = values

    def add_to(
        self, sums: GroupSums, selected: np.ndarray, correct_n: np.ndarray, weights_nR: np.ndarray
    ) -> None:
        """Add the `selected` rows of this batch to `sums`, which is changed in place.

        `correct_n` and `weights_nR` hold the correctness and the bootstrap weights of these rows.
        """
        sums.all_have_curves &= bool(self.has_curve_n[selected].all())
        sums.missed_B += self.missed_nB[selected].sum(0)
        for name in MEAN_COLUMNS:
            values_n = self.scalars[name][selected]
            finite_values = values_n[np.isfinite(values_n)]
            sums.totals[name] += finite_values.sum()
            sums.counts[name] += len(finite_values)

        values_nK = self.values_nK[selected]
        resamples = weights_nR.shape[1]
        for correctness in np.unique(correct_n).tolist():
            if correctness not in sums.by_correctness:
                empty_sums = BootstrapSums.build_empty(resamples, values_nK.shape[1])
                sums.by_correctness[correctness] = empty_sums
            mask_n = correct_n == correctness
            sums.by_correctness[correctness].add(values_nK[mask_n], weights_nR[mask_n].T)

        for name in PARTIAL_COLUMNS:
            values_n = self.scalars[name][selected]
            mask_n = np.isfinite(values_n)
            partial_sums = sums.partial.setdefault(name, BootstrapSums.build_empty(resamples, 1))
            partial_sums.add(values_n[mask_n, None], weights_nR[mask_n].T)


def _normalise_auc(rows: pa.Table, curves: RaggedCurves, is_deletion_n: np.ndarray) -> np.ndarray:
    """Rescale each AUC so that the empty image's probability is 0 and the whole image's is 1.

    The result is NaN unless the whole image's probability exceeds the empty image's by more than
    `MIN_PROBABILITY_RANGE`.
    """
    probability_P, _ = curves.flatten(rows["probability"])
    first_n = probability_P[curves.first_n]
    last_n = probability_P[curves.end_n - 1]
    empty_n = np.where(is_deletion_n, last_n, first_n)
    range_n = np.where(is_deletion_n, first_n, last_n) - empty_n
    range_n = np.where(range_n > MIN_PROBABILITY_RANGE, range_n, np.nan)
    return (to_float_array(rows[DEFAULT_MEASURE]) - empty_n) / range_n
