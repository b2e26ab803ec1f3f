"""What changed between two matching rows.

`difference` is always the run's value less the other's; `loss` is the same read so that more is
worse. docs/comparing.md explains the columns. Orders are alike by measures that are 1 for equal
ones: players without a place in an order share the last places, Spearman's rho is the correlation
of places, Kendall's tau-b counts pairs of players that stand the same way round.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
from scipy.stats import kendalltau

from pipeline.comparison.matching import (
    COLUMNS_BY_ACROSS_OPTION,
    GAME_COLUMNS,
    MatchedRows,
    RunRows,
)
from pipeline.metrics.direction import get_direction_sign, is_most_important_first
from pipeline.statistics.attributes import read_metric_directions

Order = Sequence[int] | np.ndarray
"""Players, the most important first."""


VARIABLE_COLUMNS = tuple(
    dict.fromkeys(column for columns in COLUMNS_BY_ACROSS_OPTION.values() for column in columns)
)
"""Columns that two runs may differ in; the other's are called against_<column>."""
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
"""Columns of drift.parquet; `inside` and `moved` are filled where boxes are looked at."""
AT_ONCE = 10_000
"""Rows that are held as Python objects."""
SHOWN = (
    *("shard", "key", "method", "objective", "fingerprint", "against_fingerprint", "measure"),
    *("difference", "iou", "same_picks", "flipped", "prediction", "against_prediction"),
)
"""Columns that say how far a row has drifted, and what is shown of it."""


def compute_drift(pairs: MatchedRows, top: float) -> pa.Table:
    """A row of DRIFT for every pair; `top`: the share of the players whose overlap is told."""
    here, there = (_DriftColumns(side) for side in pairs.sides)
    both = list(zip(pairs.indices_P.tolist(), pairs.against_indices_P.tolist(), strict=True))
    tables = [DRIFT_SCHEMA.empty_table()]
    for start in range(0, len(both), AT_ONCE):
        rows = [_row(here, i, there, j, top) for i, j in both[start : start + AT_ONCE]]
        tables.append(pa.Table.from_pylist(rows, schema=DRIFT_SCHEMA))
    return pa.concat_tables(tables)


def find_most_drifted_images(
    table: pa.Table, limit: int
) -> list[tuple[tuple[str, str], list[dict[str, Any]]]]:
    """Images that drifted most, (shard, key), with SHOWN of their rows, most drifted first: by the
    largest difference of a row, then by the least overlap of flip sets, then of orders. Images
    without a change are left out."""
    images: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for row in table.select(list(SHOWN)).to_pylist():
        images.setdefault((row["shard"], row["key"]), []).append(row)
    by_image = [(place, sorted(rows, key=_size, reverse=True)) for place, rows in images.items()]
    moved = [(place, rows) for place, rows in by_image if any(_size(rows[0])) or rows[0]["flipped"]]
    moved.sort(key=lambda image: image[0])
    return sorted(moved, key=lambda image: _size(image[1][0]), reverse=True)[:limit]


def _size(row: dict[str, Any]) -> tuple[float, float, float]:
    common = row["iou"] if row["iou"] is not None else 1.0
    return abs(row["difference"] or 0.0), 1 - common, 1 - row["same_picks"]


class _DriftColumns:
    """A side's rows by column, orders as slices of one array."""

    def __init__(self, side: RunRows):
        rows = side.rows
        single = [c for c in rows.column_names if c not in ("order", "fraction", "content")]
        self._values = {name: rows[name].to_pylist() for name in single}
        orders = rows["order"].combine_chunks()
        lengths_R = np.asarray(orders.value_lengths().fill_null(0)).astype(np.int64)
        self._picks = orders.flatten().to_numpy(zero_copy_only=False)
        self._ends = np.concatenate([[0], np.cumsum(lengths_R)])
        self._curved = np.asarray(rows["fraction"].is_valid())
        self.declared = read_metric_directions(side.run.read_all_metadata())

    def __getitem__(self, name: str) -> list[Any]:
        return self._values[name]

    def order(self, i: int) -> np.ndarray:
        return self._picks[self._ends[i] : self._ends[i + 1]]

    def measured(self, i: int) -> tuple[str | None, float | None]:
        """What the judge measures, and the value; areas of older rows are what they are."""
        value = _number(self["value"][i])
        if value is None:
            value = _number(self["auc_probability"][i])
        return self["measure"][i] or (None if value is None else "auc_probability"), value

    def flip_set(self, i: int) -> np.ndarray | None:
        """Players up to the flip, all that were picked where it never comes; None where the curve
        takes no step a player in the order's own sense."""
        if not self._curved[i] or (self["judge"][i] or "").startswith("pixel_steps"):
            return None
        declared = self.declared.get(self["fingerprint"][i])
        if not is_most_important_first(self["measure"][i] or "", self["objective"][i], declared):
            return None
        return self.order(i)[: self["flip"][i]]


def _row(here: _DriftColumns, i: int, there: _DriftColumns, j: int, top: float) -> dict[str, Any]:
    same = (*GAME_COLUMNS, "method", "objective", "shard", "key", "fingerprint", "label")
    row = {name: here[name][i] for name in (*same, "prediction", "target")}
    others = (*VARIABLE_COLUMNS, "fingerprint", "prediction", "target")
    row |= {f"against_{name}": there[name][j] for name in others}
    stays = _equal(row["prediction"], row["against_prediction"])
    row["flipped"] = None if stays is None else not stays
    row["correct"] = _equal(row["prediction"], row["label"])
    row["against_correct"] = _equal(row["against_prediction"], there["label"][j])
    row |= vars(compare_orders(here.order(i), there.order(j), row["n_players"], top))
    mine, theirs = here.flip_set(i), there.flip_set(j)
    row["iou"] = None if mine is None or theirs is None else compute_iou(mine, theirs)
    measure, value = here.measured(i)
    another, against = there.measured(j)
    row |= {"measure": measure, "value": value, "against_value": against}
    if measure == another and value is not None and against is not None:
        row["difference"] = value - against
        better = get_direction_sign(
            str(measure), row["objective"], here.declared.get(row["fingerprint"])
        )
        row["loss"] = 0.0 - better * row["difference"]
    for area, column in (
        ("auc_probability", "auc_difference"),
        ("auc_top1", "auc_top1_difference"),
    ):
        a, b = _number(here[area][i]), _number(there[area][j])
        if a is not None and b is not None:
            row[column] = a - b
    return row


def _number(value: float | None) -> float | None:
    return None if value is None or np.isnan(value) else value


def _equal(value: Any, other: Any) -> bool | None:
    return None if value is None or other is None else value == other


@dataclass(frozen=True, kw_only=True)
class OrderSimilarity:
    """`same_picks`: share of equal picks, place by place; `parting`: share of them before the
    orders part; `overlap` of the first picks; rank correlations, None where not defined."""

    same_order: bool
    same_picks: float
    parting: float
    overlap: float
    spearman: float | None
    kendall: float | None


def compare_orders(order: Order, other: Order, n_players: int, top: float) -> OrderSimilarity:
    """Of two orders; `top`: the share of the players that `overlap` looks at, one at least."""
    a, b = np.asarray(order, dtype=np.int64), np.asarray(other, dtype=np.int64)
    if np.array_equal(a, b):
        return OrderSimilarity(
            same_order=True, same_picks=1, parting=1, overlap=1, spearman=1, kendall=1
        )
    longest = max(len(a), len(b))
    filled = [np.pad(x, (0, longest - len(x)), constant_values=-1) for x in (a, b)]
    equal_K = filled[0] == filled[1]
    k = max(1, round(top * n_players))
    places = compute_ranks(a, n_players), compute_ranks(b, n_players)
    defined = all(place_N.std() > 0 for place_N in places)
    tau = kendalltau(*places).statistic if defined else None
    return OrderSimilarity(
        same_order=False,
        same_picks=float(equal_K.mean()),
        parting=float(equal_K.argmin() / longest),
        overlap=len(np.intersect1d(a[:k], b[:k])) / max(1, min(k, longest)),
        spearman=float(np.corrcoef(*places)[0, 1]) if defined else None,
        kendall=None if tau is None else float(tau),
    )


def compute_ranks(order: np.ndarray, n_players: int) -> np.ndarray:
    """Place of each player, float64 (N,), from 0; those without one share the mean of the rest."""
    place_N = np.full(n_players, (len(order) + n_players - 1) / 2)
    place_N[order] = np.arange(len(order))
    return place_N


def compute_iou(players: Order, other: Order) -> float:
    """Intersection over union of two sets of players; 1 of two empty ones."""
    if np.array_equal(players, other):
        return 1.0
    common = len(np.intersect1d(players, other))
    return common / (len(players) + len(other) - common)
