"""Compute what changed between the two rows of each matched pair.

`difference` is always the value of the `out` run minus the value of the `against` run. `loss` is
the same number with its sign chosen so that larger is worse. See docs/reference/files.md.
"""

from collections import defaultdict
from typing import Any, TypedDict

import numpy as np
import pyarrow as pa

from ...analysis.report.tables import Record
from ...analysis.statistics.pooled_ratios import linearise_ratios
from ...attribution.metrics.direction import get_direction_sign
from ..analysis.row_settings import read_row_settings
from ..class_orders import map_classes
from ..rows import hide_sampled_curves
from .matching import (
    COLUMNS_BY_ACROSS_OPTION,
    GAME_COLUMNS,
    MatchedRows,
    RunRows,
)
from .order_similarity import compare_orders, compute_iou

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
ROWS_PER_BATCH = 10_000
"""The number of drift rows that are held as Python objects before they become a table."""
COPIED_COLUMNS = (
    *(*GAME_COLUMNS, "method", "objective", "shard", "key"),
    *("fingerprint", "label", "prediction", "target"),
)
COPIED_AGAINST_COLUMNS = (*VARIABLE_COLUMNS, "fingerprint", "prediction", "target")
AUC_DIFFERENCE_COLUMNS = {"auc_probability": "auc_difference", "auc_top1": "auc_top1_difference"}


class DisplayedDrift(TypedDict):
    """The columns that are needed to rank a row by its drift and to show it in the report."""

    shard: str
    key: str
    method: str
    objective: str
    fingerprint: str
    against_fingerprint: str
    measure: str | None
    difference: float | None
    iou: float | None
    same_picks: float
    flipped: bool | None
    prediction: int | None
    against_prediction: int | None


DriftedImage = tuple[tuple[str, str], list[DisplayedDrift]]
"""The (shard, key) of an image and its drift rows, the most drifted row first."""


def compute_drift(pairs: MatchedRows, top: float) -> pa.Table:
    """Compare the orders, predictions and metric values of every matched pair.

    The result has `DRIFT_SCHEMA`. `top` is the fraction of the players that `overlap` considers.
    """
    columns, against_columns = map(
        _RunColumns, pairs.sides, (pairs.indices_P, pairs.against_indices_P)
    )
    index_pairs = list(zip(pairs.indices_P.tolist(), pairs.against_indices_P.tolist(), strict=True))
    tables = [DRIFT_SCHEMA.empty_table()]
    for start in range(0, len(index_pairs), ROWS_PER_BATCH):
        rows = [
            _compare_pair(columns, index, against_columns, against_index, top)
            for index, against_index in index_pairs[start : start + ROWS_PER_BATCH]
        ]
        tables.append(pa.Table.from_pylist(rows, schema=DRIFT_SCHEMA))
    return pa.concat_tables(tables)


def find_most_drifted_images(drift: pa.Table, limit: int) -> list[DriftedImage]:
    """Rank the images that changed by their most drifted row.

    A larger metric difference ranks first. Ties are broken by the smaller IoU of the players up to
    the flip, and then by the smaller fraction of equal picks.
    """
    rows_by_image: dict[tuple[str, str], list[DisplayedDrift]] = {}
    for row in drift.select(list(DisplayedDrift.__annotations__)).to_pylist():
        rows_by_image.setdefault((row["shard"], row["key"]), []).append(row)
    magnitudes = {}
    for image, rows in sorted(rows_by_image.items()):
        rows.sort(key=_get_drift_magnitude, reverse=True)
        magnitude = _get_drift_magnitude(rows[0])
        if any(magnitude) or rows[0]["flipped"]:
            magnitudes[image] = magnitude
    ranked_images = sorted(magnitudes, key=magnitudes.__getitem__, reverse=True)
    return [(image, rows_by_image[image]) for image in ranked_images[:limit]]


def _get_drift_magnitude(row: DisplayedDrift) -> tuple[float, float, float]:
    """Return a sort key that grows with a row's drift and is all zeros for an unchanged row."""
    iou = row["iou"] if row["iou"] is not None else 1.0
    return abs(row["difference"] or 0.0), 1 - iou, 1 - row["same_picks"]


class _RunColumns:
    """Fast access to single values of a run's rows. All orders share one flat array."""

    def __init__(self, side: RunRows, paired_P: np.ndarray):
        rows = hide_sampled_curves(side.rows)
        self._values = {
            name: rows[name].to_pylist()
            for name in rows.column_names
            if name not in ("order", "fraction", "content", "counts")
        }
        self._pool_ratios(rows["counts"], paired_P)
        orders = rows["order"].combine_chunks()
        order_lengths = np.asarray(orders.value_lengths().fill_null(0)).astype(np.int64)
        self._flat_orders = orders.flatten().to_numpy(zero_copy_only=False)
        self._order_offsets = np.concatenate([[0], np.cumsum(order_lengths)])
        self._has_curve = np.asarray(rows["fraction"].is_valid())
        labels = dict(zip(self["fingerprint"], self["judge"], strict=True))
        self.settings = read_row_settings(side.run.read_all_metadata(), labels)
        self._class_maps: dict[tuple[str, str], dict[int, int]] = {}

    def __getitem__(self, column: str) -> list[Any]:
        return self._values[column]

    def _pool_ratios(self, counts: pa.ChunkedArray, paired_P: np.ndarray) -> None:
        """Give the paired rows of a pooled metric values whose mean is that of the table."""
        groups = defaultdict[tuple[str, str], list[int]](list)
        for index in paired_P[np.asarray(counts.is_valid())[paired_P]].tolist():
            groups[self["fingerprint"][index], self["objective"][index]].append(index)
        for indices in groups.values():
            for index, value in zip(indices, linearise_ratios(counts.take(indices)), strict=True):
                self["value"][index] = float(value)

    def translate_prediction(
        self, index: int, other: "_RunColumns", other_index: int
    ) -> int | None:
        """Return a row's prediction as the model of another run's row numbers that class."""
        pair = self["fingerprint"][index], other["fingerprint"][other_index]
        if pair not in self._class_maps:
            self._class_maps[pair] = map_classes(
                self.settings[pair[0]].stored, other.settings[pair[1]].stored
            )
        prediction = self["prediction"][index]
        return self._class_maps[pair].get(prediction, prediction)

    def get_order(self, index: int) -> np.ndarray:
        """Return the order of a row, as a view that must not be written to."""
        return self._flat_orders[self._order_offsets[index] : self._order_offsets[index + 1]]

    def get_metric(self, index: int) -> tuple[str | None, float | None]:
        """Return the name and value of a row's metric. Each is None if the row lacks it.

        Older rows have no `value`, so their `auc_probability` is used.
        """
        value = _nan_to_none(self["value"][index])
        if value is None:
            value = _nan_to_none(self["auc_probability"][index])
        default_name = None if value is None else "auc_probability"
        return self["measure"][index] or default_name, value

    def get_players_until_flip(self, index: int) -> np.ndarray | None:
        """Return a row's order up to the step at which the prediction flips, or else all of it.

        The result is None unless the curve takes one step per player, most important player first.
        Otherwise it is a view of the shared array of orders, so do not write to it.
        """
        metric = self.settings[self["fingerprint"][index]].metric
        follows_order = metric.follows_order(self["measure"][index], self["objective"][index])
        if not (self._has_curve[index] and follows_order):
            return None
        return self.get_order(index)[: self["flip"][index]]


def _compare_pair(
    run: _RunColumns, index: int, against: _RunColumns, against_index: int, top: float
) -> Record:
    """Build the drift row of one pair. Columns that cannot be computed stay null."""
    row = {name: run[name][index] for name in COPIED_COLUMNS}
    row |= {f"against_{name}": against[name][against_index] for name in COPIED_AGAINST_COLUMNS}

    prediction = run.translate_prediction(index, against, against_index)
    same_prediction = _compare_if_known(prediction, row["against_prediction"])
    row["flipped"] = None if same_prediction is None else not same_prediction
    row["correct"] = _compare_if_known(row["prediction"], row["label"])
    against_label = against["label"][against_index]
    row["against_correct"] = _compare_if_known(row["against_prediction"], against_label)

    against_order = against.get_order(against_index)
    row |= vars(compare_orders(run.get_order(index), against_order, row["n_players"], top))
    players = run.get_players_until_flip(index)
    against_players = against.get_players_until_flip(against_index)
    if players is not None and against_players is not None:
        row["iou"] = compute_iou(players, against_players)

    measure, value = run.get_metric(index)
    against_measure, against_value = against.get_metric(against_index)
    row |= {"measure": measure, "value": value, "against_value": against_value}
    if measure == against_measure and value is not None and against_value is not None:
        row["difference"] = value - against_value
        metric = run.settings[row["fingerprint"]].metric
        declared_measure = metric.function_measure or str(measure)
        sign = get_direction_sign(declared_measure, row["objective"], metric.directions)
        row["loss"] = 0.0 - sign * row["difference"]  # Subtracting from 0.0 avoids -0.0.

    for auc_column, difference_column in AUC_DIFFERENCE_COLUMNS.items():
        auc = _nan_to_none(run[auc_column][index])
        against_auc = _nan_to_none(against[auc_column][against_index])
        if auc is not None and against_auc is not None:
            row[difference_column] = auc - against_auc
    return row


def _nan_to_none(value: float | None) -> float | None:
    """Return None for NaN, and any other value unchanged."""
    return None if value is None or np.isnan(value) else value


def _compare_if_known(value: int | None, other_value: int | None) -> bool | None:
    """Return whether two values are equal, or None if either value is missing."""
    return None if value is None or other_value is None else value == other_value
