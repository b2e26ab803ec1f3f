"""Compute interactions.parquet, which has the share of interactions in the gain of each order.

The gain of an image is the change of the target's log-odds up to the flip of its curve, or over the
whole order if it has none. The share is the total of the interactions over the images, divided by
the total gain. A few long searches can dominate it, so the stated finding is that of savings.py.

Only rows whose curve follows their order under the masking of their search are used.
"""

import math
from collections.abc import Callable
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report.tables import Record
from ...analysis.statistics.intervals import Interval, estimate_mean, get_min_sample_size
from ...attribution.methods.interaction import split_step_gains
from ...core.storage.parts import find_distinct_rows, to_float_array
from ..rows import restore_method_orders
from .curve_readout import flatten_lists
from .scored_rows import ScoredRows

STEP_COLUMNS = ("order", "own_value", "interaction", "log_odds")
CURVE_TOLERANCE = 1e-2
"""A curve that differs by more from the sum of the gains, in log-odds, follows another order."""


def list_interaction_shares(
    scored_rows: ScoredRows,
    has_curve_N: np.ndarray,
    confidence: float,
    report_progress: Callable[[float], None],
) -> list[Record]:
    """Return the shares of each group of rows by `target`, which is None for all classes."""
    stored_rows = scored_rows.stored_rows
    groups = [group for group in scored_rows.groups if group.has_own_masking]
    gain_N, interaction_N = parts_2N = np.full((2, len(stored_rows)), np.nan)
    for row_n, parts_2n in stored_rows.map_batches(
        (*STEP_COLUMNS, "method_order", "flip"),
        scored_rows.mark_counted_rows(groups) & has_curve_N,
        partial(_measure_batch, scored_rows),
        report_progress,
    ):
        parts_2N[:, row_n] = parts_2n

    records = []
    target_N = to_float_array(stored_rows.rows["target"])
    for group in sorted(groups, key=lambda group: group.objective != "insertion"):
        row_n = scored_rows.counted_rows[group]
        if not len(row_n := row_n[np.isfinite(gain_N[row_n])]):
            continue
        target_n = target_N[row_n]
        classes = {int(x): row_n[target_n == x] for x in np.unique(target_n[np.isfinite(target_n)])}
        for target, row_m in {None: row_n, **classes}.items():
            share = _estimate_share(
                interaction_N[row_m], gain_N[row_m], scored_rows.cluster_N[row_m], confidence
            )
            records.append(
                {
                    "title": group.name.title,
                    "fingerprint": group.fingerprint,
                    "objective": group.objective,
                    "target": target,
                    "n": len(row_m),
                    "gain": float(gain_N[row_m].mean()),
                    **share.to_columns("share"),
                }
            )
    return records


def _measure_batch(
    scored_rows: ScoredRows, row_n: np.ndarray, table: pa.Table
) -> tuple[np.ndarray, np.ndarray]:
    """Return the rows, and their gains and interactions (2, n). Unsuitable rows have NaN."""
    table = restore_method_orders(table)
    lengths = {name: pc.list_value_length(table[name]) for name in STEP_COLUMNS}
    shapes = pa.table({"group": scored_rows.group_N[row_n], **lengths})
    distinct, shape_n = find_distinct_rows(shapes, shapes.column_names)
    parts_2n = np.full((2, len(row_n)), np.nan)
    for index, (group, n_steps, n_players, _, n_points) in enumerate(distinct):
        if None not in distinct[index] and n_points == 1 + n_steps + (n_steps < n_players):
            objective = scored_rows.groups[group].objective
            parts_2n[:, shape_n == index] = _split_gains(table.filter(shape_n == index), objective)
    return row_n, parts_2n


def _split_gains(rows: pa.Table, objective: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the gain of rows whose lists have equal lengths, and its part from interactions.

    The gain is NaN if the curve does not follow the order.
    """
    order_nS, own_nN, stored_nS, real_nP = (
        flatten_lists(rows[name])[1].reshape(len(rows), -1) for name in STEP_COLUMNS
    )
    own_nS, interaction_nS = split_step_gains(order_nS, objective, own_nN, stored_nS)
    n_steps = own_nS.shape[1]
    sign = 1 if objective == "insertion" else -1
    real_gain_nS = sign * np.diff(real_nP)[:, :n_steps]
    if n_steps == own_nN.shape[1]:
        # A search evaluates the end point again, in a batch that may round differently.
        interaction_nS[:, -1] = real_gain_nS[:, -1] - own_nS[:, -1]
    gain_nS = own_nS + interaction_nS
    follows_order_n = np.isclose(real_gain_nS, gain_nS, atol=CURVE_TOLERANCE).all(1)
    is_counted_nS = ~(np.arange(n_steps) >= to_float_array(rows["flip"])[:, None])
    return (
        np.where(follows_order_n, gain_nS.sum(1, where=is_counted_nS), np.nan),
        interaction_nS.sum(1, where=is_counted_nS),
    )


def _estimate_share(
    interaction_n: np.ndarray, gain_n: np.ndarray, cluster_n: np.ndarray, confidence: float
) -> Interval:
    """Estimate the ratio of the two totals, with the delta method's interval."""
    mean_gain = float(gain_n.mean())
    share = float(interaction_n.mean()) / mean_gain if mean_gain > 0 else math.nan
    if math.isnan(share) or len(np.unique(cluster_n)) < get_min_sample_size(confidence):
        return Interval(share, math.nan, math.nan)
    pseudo_values_n = share + (interaction_n - share * gain_n) / mean_gain
    estimate = estimate_mean(pseudo_values_n, cluster_n, confidence=confidence)
    return Interval(share, estimate.low, estimate.high)
