"""Read the steps of many stored orders at once, for statistics and for exports.

The suffix n counts rows, S the steps of an order, and R the rows of a whole table.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...attribution.methods.interaction import StepGains, split_step_gains
from ...core.storage.parts import find_distinct_rows, to_float_array
from .curve_readout import flatten_lists
from .row_settings import RowSettings

LIST_COLUMNS = ("order", "own_value", "interaction", "log_odds")
BLOCK_COLUMNS = ("objective", "n_players", *LIST_COLUMNS)
"""The columns that `iter_step_blocks` reads."""
CURVE_COLUMNS = ("probability", "log_odds", "flip")
ALIGNMENT_COLUMNS = (
    *(*BLOCK_COLUMNS, "probability", "flip", "fraction", "stride", "method_order"),
    *("fingerprint", "measure", "order_model"),
)
"""The columns that `align_with_curves` reads."""


class StepBlock(NamedTuple):
    """The steps of some rows with the same objective, whose lists have equal lengths.

    Attributes:
        row_n: The positions of the rows in their table.
        gains: The stored gains (n, S), or None if the rows have no interactions. The own values are
            NaN in the rows of early releases, which lack them.
        curve_gain_nS: The gains along the rows' curves, or None if these have other points.
    """

    row_n: np.ndarray
    n_players: int
    order_nS: np.ndarray
    gains: StepGains | None
    curve_gain_nS: np.ndarray | None


def iter_step_blocks(rows: pa.Table) -> Iterator[StepBlock]:
    """Group the rows that have an order by their shapes, and convert their lists to arrays."""
    lengths = {name: pc.list_value_length(rows[name]) for name in LIST_COLUMNS}
    shapes = pa.table({"objective": rows["objective"], "n_players": rows["n_players"], **lengths})
    distinct, shape_R = find_distinct_rows(shapes, shapes.column_names)
    for index, (objective, n_players, n_steps, n_own, n_stored, n_points) in enumerate(distinct):
        if n_steps is None:
            continue
        row_n = np.flatnonzero(shape_R == index)
        order_nS = _read_lists(rows["order"], row_n).astype(np.int64)
        gains = curve_gain_nS = None
        if n_stored is not None:
            own_nN = np.full((len(row_n), n_players), np.nan)
            if n_own is not None:
                own_nN = _read_lists(rows["own_value"], row_n)
            stored_nS = _read_lists(rows["interaction"], row_n)
            gains = split_step_gains(order_nS, objective, own_nN, stored_nS)
        if n_points == _count_curve_points(n_steps, n_players):
            sign = 1 if objective == "insertion" else -1
            curve_gain_nS = sign * np.diff(_read_lists(rows["log_odds"], row_n))[:, :n_steps]
        yield StepBlock(row_n, n_players, order_nS, gains, curve_gain_nS)


def _read_lists(column: pa.ChunkedArray, row_n: np.ndarray) -> np.ndarray:
    """Return some equally long lists of a column as a float64 array, with one row for each."""
    return flatten_lists(column.take(row_n))[1].reshape(len(row_n), -1)


def align_with_curves(rows: pa.Table, settings: Mapping[str, RowSettings]) -> pa.Table:
    """Make all `ALIGNMENT_COLUMNS` of a row describe one order, and set the others to null.

    That is the order of the row's curve, if the whole curve is stored and takes one player per
    step, the most important first. Otherwise it is the method's own order.
    """
    kinds, kind_R = find_distinct_rows(rows, ["fingerprint", "measure", "objective"])
    takes_players = [settings[x].metric.takes_players(*kind) for x, *kind in kinds]
    n_steps_R, n_points_R = (
        to_float_array(pc.list_value_length(rows[name])) for name in ("order", "fraction")
    )
    has_curve_R = np.array(takes_players, bool)[kind_R] & np.asarray(rows["stride"].is_null())
    has_curve_R &= n_points_R == _count_curve_points(n_steps_R, to_float_array(rows["n_players"]))
    # Own values belong to the method's order, and to the model on which it has run.
    has_gains_R = ~has_curve_R | np.asarray(rows["method_order"].is_null())
    has_gains_R &= np.asarray(rows["order_model"].is_null())
    own_orders = pc.coalesce(rows["method_order"], rows["order"])
    columns = {"order": pc.if_else(has_curve_R, rows["order"], own_orders)}
    for names, is_kept_R in (CURVE_COLUMNS, has_curve_R), (LIST_COLUMNS[1:3], has_gains_R):
        columns |= {x: pc.if_else(is_kept_R, rows[x], pa.scalar(None, rows[x].type)) for x in names}
    return pa.table({x: columns.get(x, rows[x]) for x in rows.column_names if x != "method_order"})


def _count_curve_points(n_steps: int | np.ndarray, n_players: int | np.ndarray) -> int | np.ndarray:
    """Count a curve's points: its start, each step, and its end if the order stops early."""
    return 1 + n_steps + (n_steps < n_players)
