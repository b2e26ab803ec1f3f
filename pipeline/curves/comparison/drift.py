"""Compute what changed between the two rows of each matched pair.

`difference` is always the value of the `out` run minus the value of the `against` run. `loss` is
the same number with its sign chosen so that larger is worse, and is null for a metric without a
direction. `flipped` says that the prediction has changed.

`OrderSimilarity` explains the columns that compare orders, and `iou` is the intersection
over union of the regions that the orders take up to their flips. `inside` is the fraction of a
heatmap's positive values inside the object's boxes, and `moved` is how far it has fallen.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.pooled_ratios import pool_values
from ...analysis.statistics.score_array import ScoreArray
from ...analysis.statistics.stored_rows import MAX_THREADS
from ...analysis.statistics.units import Units
from ...attribution.metrics.direction import get_direction_sign
from ...core.storage.parts import dictionary_encode, find_distinct_rows, to_float_array
from ...core.system.allocation import count_usable_cores
from ...core.system.threads import map_ahead
from ..analysis.curve_sums import DEFAULT_MEASURE
from ..analysis.row_settings import RowSettings, read_row_settings
from ..class_orders import map_classes
from .matching import (
    COLUMNS_BY_ACROSS_OPTION,
    GAME_COLUMNS,
    IMAGE_COLUMNS,
    MatchedRows,
    RunRows,
    find_distinct_pairs,
)
from .order_similarity import Orders, compare_orders, compute_iou

VARIABLE_COLUMNS = tuple(
    dict.fromkeys(column for columns in COLUMNS_BY_ACROSS_OPTION.values() for column in columns)
)
"""The columns in which two runs may differ. The second run's value is in `against_<column>`."""
DRIFT_SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "method", "objective")),
        *((name, pa.string()) for name in ("model", "weights", "players", "masking")),
        *((name, pa.string()) for name in ("curve_masking", "judge")),
        *((name, pa.string()) for name in ("order_model", "order_weights", "fingerprint")),
        *((f"against_{name}", pa.string()) for name in (*VARIABLE_COLUMNS, "fingerprint")),
        *((name, pa.int32()) for name in ("n_players", "label")),
        *((name, pa.int32()) for name in ("prediction", "against_prediction")),
        *((name, pa.int32()) for name in ("target", "against_target")),
        ("flipped", pa.bool_()),
        *((name, pa.bool_()) for name in ("correct", "against_correct")),
        ("same_order", pa.bool_()),
        *((name, pa.float64()) for name in ("same_picks", "parting", "overlap", "iou")),
        *((name, pa.float64()) for name in ("spearman", "kendall")),
        ("measure", pa.string()),
        *((name, pa.float64()) for name in ("value", "against_value", "difference", "loss")),
        *((name, pa.float64()) for name in ("auc_difference", "auc_top1_difference")),
        *((name, pa.float64()) for name in ("inside", "against_inside", "moved")),
    ]
)
"""The columns of `drift.parquet`. Only a re-evaluation with boxes fills the last three."""
PLAYERS_PER_BLOCK = 2**19
"""The number of players in all orders that are compared at once."""
TYPE_COLUMNS = ("fingerprint", "objective", "measure", "n_players")
"""The columns in which the rows of a block agree."""
COPIED_COLUMNS = (
    *(*GAME_COLUMNS, "method", "objective", "shard", "key"),
    *("fingerprint", "label", "prediction", "target"),
)
COPIED_AGAINST_COLUMNS = (*VARIABLE_COLUMNS, "fingerprint", "prediction", "target")
ROUNDING_SHARE = 1e-4
"""A difference below this share of the value does not make an image count as changed."""
AUC_DIFFERENCE_COLUMNS = {"auc_probability": "auc_difference", "auc_top1": "auc_top1_difference"}


DriftRow = dict[str, Any]
DriftedImage = tuple[tuple[str, str], list[DriftRow]]
"""The (shard, key) of an image and its drift rows, the most drifted row first."""


class DriftScores:
    """The drift as arrays of scores. `scores[column][group]` has a value or NaN for each image.

    Args:
        drift: The result of `compute_drift`.
        columns: The columns whose values are the label of a group.
        units: Which images are not independent.
        further_groups: Labels that get a group even if they have no pairs.

    Attributes:
        pairs: The rows of `drift` in each group.
    """

    def __init__(
        self,
        drift: pa.Table,
        columns: Sequence[str],
        units: Units | None = None,
        further_groups: Iterable[tuple[Any, ...]] = (),
    ):
        groups, group_P = find_distinct_rows(drift, columns)
        self.drift = drift
        self.pairs = dict(zip(groups, split_by_group(group_P, len(groups)), strict=False))
        for group in further_groups:
            self.pairs.setdefault(group, np.zeros(0, int))
        images, self._image_P = find_distinct_rows(drift, IMAGE_COLUMNS)
        self._unit_P = units.number_images(images)[self._image_P] if units else self._image_P
        self._arrays: dict[str, ScoreArray] = {}

    def __getitem__(self, column: str) -> ScoreArray:
        if column not in self._arrays:
            self._arrays[column] = self.align(column)
        return self._arrays[column]

    def align(self, column: str) -> ScoreArray:
        """Return the array of a column without keeping it."""
        value_P = to_float_array(self.drift[column])
        return ScoreArray.from_rows(self.pairs, value_P, self._image_P, self._unit_P)


def average_sides(before_n: np.ndarray, now_n: np.ndarray) -> tuple[float, float] | None:
    """Return both means over the images that have both values, or None if there are none."""
    if not (is_known_n := np.isfinite(now_n - before_n)).any():
        return None
    return float(before_n[is_known_n].mean()), float(now_n[is_known_n].mean())


def compute_drift(pairs: MatchedRows, top: float) -> pa.Table:
    """Compare the orders, predictions and metric values of every matched pair.

    The result has `DRIFT_SCHEMA`. `top` is the fraction of the players that `overlap` considers.
    """
    indices = pairs.indices_P, pairs.against_indices_P
    run, against = map(_PairedSide, pairs.sides, indices, strict=True)
    types, type_P = find_distinct_pairs(pairs.sides, indices, TYPE_COLUMNS)
    blocks = []
    for start, end in pairwise(np.flatnonzero(np.diff(type_P, prepend=-1, append=-1))):
        (*_, n_players), _ = types[type_P[start]]
        size = max(1, PLAYERS_PER_BLOCK // (n_players or 1))
        blocks += [slice(first, min(first + size, end)) for first in range(start, end, size)]
    repeat = cache(lambda text, n_rows: pa.repeat(pa.scalar(text, pa.string()), n_rows))

    def build_rows(block: slice) -> pa.Table:
        columns = _compare_blocks(run.select(block), against.select(block), top)
        missing = pa.nulls(block.stop - block.start)
        arrays = [
            _convert_column(columns.get(name, missing), repeat) for name in DRIFT_SCHEMA.names
        ]
        return pa.table(arrays, schema=DRIFT_SCHEMA)

    tables = map_ahead(build_rows, blocks, min(MAX_THREADS, count_usable_cores()))
    return pa.concat_tables([DRIFT_SCHEMA.empty_table(), *tables])


def find_most_drifted_images(drift: pa.Table, limit: int) -> list[DriftedImage]:
    """Rank the images that changed by their most drifted row.

    A larger metric difference ranks first. Ties are broken by the smaller IoU of the players up to
    the flip, and then by the smaller fraction of equal picks.
    """
    images, image_R, ranked = _rank_changed_images(drift)
    rows_by_image: dict[Any, list[DriftRow]] = {images[x]: [] for x in ranked[:limit]}
    rows = drift.filter(np.isin(image_R, ranked[:limit]))
    for row in rows.take(np.lexsort(-_measure_drift(rows)[::-1])).to_pylist():
        rows_by_image[row["shard"], row["key"]].append(row)
    return list(rows_by_image.items())


def count_changed_images(drift: pa.Table) -> int:
    """Count the images that `find_most_drifted_images` would list without a limit."""
    return len(_rank_changed_images(drift)[2])


def _rank_changed_images(drift: pa.Table) -> tuple[list[tuple[Any, ...]], np.ndarray, list[int]]:
    """Return all images, the index of each row's image, and those of changed images by rank."""
    images, image_R = find_distinct_rows(drift, IMAGE_COLUMNS)
    largest_3I = np.zeros((3, len(images)))
    rows = np.arange(len(drift))
    for largest_I, size_R in zip(largest_3I, _measure_drift(drift), strict=True):
        np.maximum.at(largest_I, image_R[rows], size_R[rows])
        rows = rows[size_R[rows] == largest_I[image_R[rows]]]
    is_changed_I = largest_3I.max(0) > 0
    is_changed_I[image_R[np.asarray(drift["flipped"].fill_null(False))]] = True
    sort_keys = list(zip((-largest_3I.T).tolist(), images, strict=True))
    return images, image_R, sorted(np.flatnonzero(is_changed_I).tolist(), key=sort_keys.__getitem__)


def _measure_drift(drift: pa.Table) -> np.ndarray:
    """Return three sort keys (3, R) that grow with a row's drift, and are 0 without a change."""
    value_R, difference_R, iou_R, picks_R = (
        to_float_array(drift[x]) for x in ("value", "difference", "iou", "same_picks")
    )
    is_rounding_R = np.abs(difference_R) < ROUNDING_SHARE * np.abs(value_R)
    return np.nan_to_num([np.where(is_rounding_R, 0, np.abs(difference_R)), 1 - iou_R, 1 - picks_R])


class _Block(NamedTuple):
    """The rows of one run in some pairs. They agree in `TYPE_COLUMNS`."""

    rows: pa.Table
    value_n: np.ndarray
    settings: RowSettings
    objective: str
    measure: str | None
    orders: Orders

    def mark_decisive_rows(self) -> np.ndarray:
        """Mark the rows whose curve takes one step per player, the most important first."""
        follows_order = self.settings.metric.follows_order(self.measure, self.objective)
        return np.asarray(self.rows["has_curve"]) & follows_order

    def mark_players_until_flip(self) -> np.ndarray:
        """Mark each order up to the step at which the prediction flips, or else all of it."""
        return self.orders.mark_first(to_float_array(self.rows["flip"]))


class _PairedSide:
    """The paired rows of one run, with their settings and their metric's values."""

    def __init__(self, side: RunRows, paired_P: np.ndarray):
        self._rows, self._paired_P = side.rows, paired_P
        groups, group_R = find_distinct_rows(side.rows, ["fingerprint", "objective", "judge"])
        labels = {fingerprint: judge for fingerprint, _, judge in groups}
        self._settings = read_row_settings(side.run.read_stored_settings(), labels)
        value_R, auc_R = (to_float_array(side.rows[name]) for name in ("value", DEFAULT_MEASURE))
        value_P = np.where(np.isnan(value_R), auc_R, value_R)[paired_P]  # Older rows lack `value`.
        self._value_P = pool_values(value_P, side.rows["counts"].take(paired_P), group_R[paired_P])

    def select(self, pairs: slice) -> _Block:
        """Return the rows of some pairs."""
        rows = self._rows.take(self._paired_P[pairs])
        fingerprint, objective, measure, n_players = (rows[x][0].as_py() for x in TYPE_COLUMNS)
        orders = Orders.from_lists(rows["order"].combine_chunks(), n_players or 0)
        settings = self._settings[fingerprint]
        return _Block(rows, self._value_P[pairs], settings, objective, measure, orders)


def _compare_blocks(run: _Block, against: _Block, top: float) -> dict[str, Any]:
    """Return the drift's columns for some pairs. What cannot be computed is null or NaN."""
    columns = {name: run.rows[name] for name in COPIED_COLUMNS}
    columns |= {f"against_{name}": against.rows[name] for name in COPIED_AGAINST_COLUMNS}

    prediction = run.rows["prediction"]
    if class_map := map_classes(run.settings.stored, against.settings.stored):
        prediction = pa.array([class_map.get(x, x) for x in prediction.to_pylist()], pa.int32())
    columns["flipped"] = pc.not_equal(prediction, against.rows["prediction"])
    columns["correct"] = pc.equal(run.rows["prediction"], run.rows["label"])
    columns["against_correct"] = pc.equal(against.rows["prediction"], against.rows["label"])

    columns |= compare_orders(run.orders, against.orders, top)._asdict()
    if (is_decisive_n := run.mark_decisive_rows() & against.mark_decisive_rows()).any():
        iou_n = compute_iou(run.mark_players_until_flip(), against.mark_players_until_flip())
        columns["iou"] = np.where(is_decisive_n, iou_n, np.nan)

    measure, has_value_n = run.measure or DEFAULT_MEASURE, ~np.isnan(run.value_n)
    columns |= {"value": run.value_n, "against_value": against.value_n}
    columns["measure"] = (
        run.rows["measure"] if run.measure else pc.if_else(has_value_n, measure, None)
    )
    if measure == (against.measure or DEFAULT_MEASURE) and has_value_n.any():
        columns["difference"] = run.value_n - against.value_n
        metric = run.settings.metric
        sign = get_direction_sign(
            metric.function_measure or measure, run.objective, metric.directions
        )
        # Subtracting from 0.0 avoids -0.0.
        columns["loss"] = 0.0 - (sign or np.nan) * columns["difference"]

    for auc, difference in AUC_DIFFERENCE_COLUMNS.items():
        columns[difference] = to_float_array(run.rows[auc]) - to_float_array(against.rows[auc])
    return columns


def _convert_column(column: Any, repeat: Callable[[str | None, int], pa.Array]) -> Any:
    """Turn NaN into null, and let all blocks share the memory of a text that fills a column."""
    if isinstance(column, np.ndarray):
        return pa.array(column, mask=np.isnan(column))
    if pa.types.is_dictionary(column.type) and not np.ptp(dictionary_encode(column)[1]):
        return repeat(column[0].as_py(), len(column))
    return column
