"""Compute interactions.parquet, which has the share of interactions in the gain of each order.

The gain of an image is the change of the target's log-odds up to the flip of its curve, or over the
whole order if it has none. The share is the total of the interactions over the images, divided by
the total gain. A few long searches can dominate it, so the stated finding is that of savings.py.

Only rows whose curve follows their order under the masking of their search are used.
"""

import math
from collections.abc import Callable

import numpy as np
import pyarrow as pa

from ...analysis.report.tables import Record
from ...analysis.statistics.intervals import Interval, estimate_mean, get_min_sample_size
from ...core.storage.parts import to_float_array
from ..rows import restore_method_orders
from .scored_rows import ScoredRows
from .step_blocks import BLOCK_COLUMNS, iter_step_blocks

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
        (*BLOCK_COLUMNS, "method_order", "flip"),
        scored_rows.mark_counted_rows(groups) & has_curve_N,
        _measure_batch,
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


def _measure_batch(row_n: np.ndarray, table: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Return the rows, and their gains and interactions (2, n). Unsuitable rows have NaN."""
    parts_2n = np.full((2, len(row_n)), np.nan)
    flip_n = to_float_array(table["flip"])
    for row_m, n_players, _, gains, curve_gain_mS in iter_step_blocks(restore_method_orders(table)):
        if gains is None or curve_gain_mS is None:
            continue
        n_steps = curve_gain_mS.shape[1]
        if n_steps == n_players:
            # A search evaluates the end point again, in a batch that may round differently.
            gains.interaction[:, -1] = curve_gain_mS[:, -1] - gains.own[:, -1]
        follows_order_m = np.isclose(curve_gain_mS, gains.gain, atol=CURVE_TOLERANCE).all(1)
        is_counted_mS = ~(np.arange(n_steps) >= flip_n[row_m, None])
        parts_2n[:, row_m] = (
            np.where(follows_order_m, gains.gain.sum(1, where=is_counted_mS), np.nan),
            gains.interaction.sum(1, where=is_counted_mS),
        )
    return row_n, parts_2n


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
