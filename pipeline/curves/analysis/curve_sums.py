"""Read all curves of a run once, for their sums and for the values that are read off them.

The rows are streamed in batches. Curves have different x values, so each is interpolated on a
common grid of pixel fractions. Every row then becomes one vector of K values, which holds each of
`CURVE_COLUMNS` at every grid point. The few points of a sampled curve are kept as they are.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from ...analysis.statistics.bootstrap import draw_unit_weights
from ...analysis.statistics.means import CurveSums, suits_moments
from ...analysis.statistics.moments import Moments
from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...core.components.limits import AUC_COLUMNS, NORMALISED_AUC
from ...core.storage.parts import to_float_array
from ...studies.base import AggregationOptions
from ..rows import hide_sampled_curves
from .common_images import mark_counted_rows
from .curve_points import CurvePoints
from .curve_readout import (
    AREA_BUDGETS_PERCENT,
    SMALL_AREA_PERCENT,
    RaggedCurves,
    compute_highest_confidence,
    compute_least_removed,
)
from .scored_rows import ScoredRows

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
FLIP_COLUMNS = ("n_players", "flip_probability", "whole_probability")
"""What a row's `flip` is compared with: its players, and its probabilities there and at its end."""
STREAMED_COLUMNS = (
    *("fraction", "stride", *CURVE_COLUMNS),
    *(DEFAULT_MEASURE, "flip", "n_players"),
)

MIN_PROBABILITY_RANGE = 0.01
"""The AUC is only normalised if the whole image exceeds the empty image by more than this."""
CORRECTNESS_NAMES = {0: "wrong", 1: "correct", -1: "unlabelled"}
"""The name of each value of `StoredRows.correct_N`."""
PointsBySubset = dict[tuple[int, int], CurvePoints]


@dataclass(frozen=True)
class CurveReadings:
    """What the curves of a run add to the values of its N rows.

    Attributes:
        columns: `flip`, `FLIP_COLUMNS`, `HIGHEST_COLUMNS` and `PARTIAL_COLUMNS` of each
            row, or NaN. A row has a `flip` only if all methods of its column flip on its image.
        has_curve_N: Whether each row has a whole curve.
        missed_NB: Whether each curve has no step inside each area budget.
        sums: The sums of the K values, by group and by the keys of `CORRECTNESS_NAMES`.
        points: In place of those sums, all points of the groups that have sampled curves.
    """

    columns: Mapping[str, np.ndarray]
    has_curve_N: np.ndarray
    missed_NB: np.ndarray
    sums: dict[tuple[int, int], CurveSums]
    points: dict[tuple[int, int], list[CurvePoints]]


class CurveBlock(NamedTuple):
    """The moments of some rows' curves, and the curves themselves if the bootstrap needs them."""

    row_n: np.ndarray
    moments: Moments
    values_nK: np.ndarray | None


def read_curves(
    scored_rows: ScoredRows, options: AggregationOptions, report_progress: Callable[[float], None]
) -> CurveReadings:
    """Stream the successful rows of a run."""
    stored_rows, n_rows = scored_rows.stored_rows, len(scored_rows.stored_rows)
    columns = {name: np.full(n_rows, np.nan) for name in ("flip", *PARTIAL_COLUMNS)}
    columns |= {
        name: np.full(n_rows, np.nan, np.float32) for name in (*HIGHEST_COLUMNS, *FLIP_COLUMNS)
    }
    missed_NB = np.zeros((n_rows, len(AREA_BUDGETS_PERCENT)), bool)
    readings = CurveReadings(columns, np.zeros(n_rows, bool), missed_NB, {}, {})
    needs_bootstrap_N = _mark_bootstrapped_rows(scored_rows)
    grid_G = np.linspace(0, 1, options.grid)
    read_batch = partial(_read_batch, scored_rows, readings, needs_bootstrap_N, grid_G)
    batches = stored_rows.map_batches(
        STREAMED_COLUMNS, scored_rows.counted_N, read_batch, report_progress
    )

    def keep_points(batch: tuple[list[CurveBlock], PointsBySubset]) -> list[CurveBlock]:
        blocks, points = batch
        for key, own in points.items():
            readings.points.setdefault(key, []).append(own)
        return blocks

    for row, sums in iter_block_sums(scored_rows, map(keep_points, batches), options):
        key = int(scored_rows.group_N[row]), int(stored_rows.correct_N[row])
        readings.sums[key] = readings.sums[key] + sums if key in readings.sums else sums
    # Images with few players keep their whole curves, even where other images are sampled.
    in_sampled_group_N = np.isin(scored_rows.group_N, [group for group, _ in readings.points])
    if len(whole_n := np.flatnonzero(readings.has_curve_N & in_sampled_group_N)):
        whole_rows = stored_rows.read_columns(STREAMED_COLUMNS, whole_n)
        keep_points(([], _read_points(scored_rows, whole_n, whole_rows)))
    is_common_N = mark_counted_rows(
        [group.labels for group in scored_rows.groups],
        scored_rows.group_N,
        stored_rows.image_N,
        np.isfinite(columns["flip"]),
    )
    columns["flip"][~is_common_N] = np.nan
    return readings


def iter_block_sums(
    scored_rows: ScoredRows, batches: Iterable[Sequence[CurveBlock]], options: AggregationOptions
) -> Iterator[tuple[int, CurveSums]]:
    """Yield the first row and the sums of each block. A batch draws each unit's weights once."""
    for blocks in batches:
        clusters = [scored_rows.cluster_N[x.row_n] for x in blocks if x.values_nK is not None]
        cluster_u = np.unique(np.concatenate([np.zeros(0, int), *clusters]))
        weights_Ru = draw_unit_weights(
            scored_rows.unit_C[cluster_u], options.resamples, options.seed
        )
        weights_uR = np.ascontiguousarray(weights_Ru.T, np.float32)  # The curves are float32 too.
        for row_n, moments, values_nK in blocks:
            sums = CurveSums(moments)
            if values_nK is not None:
                weights_nR = weights_uR[np.searchsorted(cluster_u, scored_rows.cluster_N[row_n])]
                sums = sums.with_bootstrap(values_nK, weights_nR.T)
            yield int(row_n[0]), sums


def _mark_bootstrapped_rows(scored_rows: ScoredRows) -> np.ndarray:
    """Mark the rows that enter a mean curve for which the moments do not suffice."""
    correct_N, cluster_N = scored_rows.stored_rows.correct_N, scored_rows.cluster_N
    needs_bootstrap_N = np.zeros(len(cluster_N), bool)
    for group, row_n in scored_rows.counted_rows.items():
        for rows in (row_n, *(row_n[correct_N[row_n] == value] for value in CORRECTNESS_NAMES)):
            if group.pool or not suits_moments(cluster_N[rows]):
                needs_bootstrap_N[rows] = True
    return needs_bootstrap_N


def _read_batch(
    scored_rows: ScoredRows,
    readings: CurveReadings,
    needs_bootstrap_N: np.ndarray,
    grid_G: np.ndarray,
    row_n: np.ndarray,
    table: pa.Table,
) -> tuple[list[CurveBlock], PointsBySubset]:
    """Enter the values of some rows in `readings`, and return what they add to its mean curves."""
    is_sampled_n = np.asarray(table["stride"].is_valid())
    points = _read_points(scored_rows, row_n[is_sampled_n], table.filter(is_sampled_n))
    table = hide_sampled_curves(table).combine_chunks()
    for name in ("flip", "n_players"):
        readings.columns[name][row_n] = to_float_array(table[name])
    readings.has_curve_N[row_n] = has_curve_n = np.asarray(table["fraction"].is_valid())
    group_n, blocks = scored_rows.group_N[row_n], []
    for index in np.unique(group_n[has_curve_n]):
        group = scored_rows.groups[index]
        positions = np.flatnonzero(has_curve_n & (group_n == index))
        rows, own = row_n[positions], table.take(positions)
        is_deletion_n = np.full(len(rows), group.objective == "deletion")
        curves = RaggedCurves(own["fraction"])
        probability_P, _ = curves.flatten(own["probability"])
        if group.settings.metric.takes_players(group.measure, group.objective):
            _read_flips(readings.columns, rows, curves, probability_P)
        highest_nB, readings.missed_NB[rows] = compute_highest_confidence(own)
        normalised_n = _normalise_auc(own, curves, probability_P, is_deletion_n)
        scalars = (*highest_nB.T, normalised_n, *compute_least_removed(own, is_deletion_n))
        for name, values_n in zip((*HIGHEST_COLUMNS, *PARTIAL_COLUMNS), scalars, strict=True):
            readings.columns[name][rows] = values_n

        interpolated = curves.interpolate(grid_G, [own[name] for name in CURVE_COLUMNS])
        values_nK = np.hstack(interpolated, dtype=np.float32)
        correct_n = scored_rows.stored_rows.correct_N[rows]
        for mask_n in (correct_n == value for value in np.unique(correct_n)):
            block_nK = values_nK if mask_n.all() else values_nK[mask_n]
            kept_nK = block_nK if needs_bootstrap_N[rows[mask_n][0]] else None
            blocks.append(CurveBlock(rows[mask_n], Moments.measure(block_nK), kept_nK))
    return blocks, points


def _read_flips(
    columns: Mapping[str, np.ndarray],
    row_n: np.ndarray,
    curves: RaggedCurves,
    probability_P: np.ndarray,
) -> None:
    """Enter the flips of curves that take one player per step, with their probabilities."""
    has_flip_n = columns["flip"][row_n] < curves.length_n
    row_m, last_m = row_n[has_flip_n], curves.end_n[has_flip_n] - 1
    point_m = curves.first_n[has_flip_n] + columns["flip"][row_m].astype(int)
    columns["flip_probability"][row_m] = probability_P[point_m]
    columns["whole_probability"][row_m] = probability_P[last_m]
    # After an incomplete order, the curve's last step takes all remaining players at once.
    late_rows = row_m[point_m == last_m]
    columns["flip"][late_rows] = np.fmax(
        columns["flip"][late_rows], columns["n_players"][late_rows]
    )


def _read_points(scored_rows: ScoredRows, row_n: np.ndarray, table: pa.Table) -> PointsBySubset:
    """Return the points of some rows' curves, by group and by the keys of `CORRECTNESS_NAMES`."""
    group_n, correct_n = scored_rows.group_N[row_n], scored_rows.stored_rows.correct_N[row_n]
    table, points = table.select(["fraction", "stride", *CURVE_COLUMNS]).combine_chunks(), {}
    for key in product(np.unique(group_n).tolist(), CORRECTNESS_NAMES):
        if len(positions := np.flatnonzero((group_n == key[0]) & (correct_n == key[1]))):
            points[key] = CurvePoints.read(row_n[positions], table.take(positions), CURVE_COLUMNS)
    return points


def _normalise_auc(
    rows: pa.Table, curves: RaggedCurves, probability_P: np.ndarray, is_deletion_n: np.ndarray
) -> np.ndarray:
    """Rescale each AUC so that the empty image's probability is 0 and the whole image's is 1.

    The result is NaN unless the whole image's probability exceeds the empty image's by more than
    `MIN_PROBABILITY_RANGE`.
    """
    first_n = probability_P[curves.first_n]
    last_n = probability_P[curves.end_n - 1]
    empty_n = np.where(is_deletion_n, last_n, first_n)
    range_n = np.where(is_deletion_n, first_n, last_n) - empty_n
    range_n = np.where(range_n > MIN_PROBABILITY_RANGE, range_n, np.nan)
    return (to_float_array(rows[DEFAULT_MEASURE]) - empty_n) / range_n
