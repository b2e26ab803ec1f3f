"""Find the rows in which version 0.2 has scored a coarse heatmap over pixels as flat blocks.

They have the fingerprints of right rows, because only a method's result shows whether its heatmap
is coarse. They lack the column `smoothed`, which all later rows of such a method have.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

import pyarrow.compute as pc

from ...attribution.methods import Attribution, Method
from ...attribution.metrics import Metric, MetricTask
from ...attribution.metrics.full_heatmaps import may_smooth_heatmap
from ...data import SampleRef
from ...errors import UsageError
from ...inference.engine import Engine
from ...inference.game import Game, Objective

if TYPE_CHECKING:
    from ...curves.comparison.matching import MatchedRows
    from ...curves.work import CurvesWork

SMOOTHED_COLUMN = "smoothed"


class _Unscored:
    """Takes the place of the metric, because only a method's result is needed."""

    def forwards(self, n_players: int) -> int:
        return 0

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        yield from ()
        return {}


def get_proof_column(metric: Metric, method: Method) -> str | None:
    """Return the column that a method's rows must have, if they could have read blocks."""
    return SMOOTHED_COLUMN if may_smooth_heatmap(metric, method) else None


def find_defect(work: "CurvesWork", ref: SampleRef, method_name: str) -> str:
    """Explain one image without scoring it, and return a phrase if its heatmap was enlarged."""
    objective = work.methods[method_name].objectives[0]
    requested = [(method_name, objective)]
    image = work.prepare_image(ref, requested, {})._replace(shared={})
    unscored = replace(work, metric=_Unscored(), wrapped_metrics={})
    task = unscored.compute_rows(image, requested, {})
    ((row,),) = Engine(work.model, counts_flops=False).run([task], in_flight=1)
    if not image.shared:
        raise ValueError(row["error"])
    orders = image.shared[work.target].results[method_name].orders
    if not isinstance(orders, dict):
        raise orders or ValueError(row["error"])
    is_coarse = orders[objective].attribution.is_smoothed
    return "may have read a coarse heatmap as blocks" if is_coarse else ""


def check_baseline_rows(pairs: "MatchedRows", baseline_name: str) -> None:
    """Raise UsageError if heatmaps were enlarged for a checkpoint, but not for its baseline."""
    checkpoint, baseline = pairs.sides
    rows = checkpoint.rows.select(["method", SMOOTHED_COLUMN]).take(pairs.indices_P)
    is_old_P = baseline.rows[SMOOTHED_COLUMN].take(pairs.against_indices_P).is_null()
    if methods := rows["method"].filter(pc.and_(rows[SMOOTHED_COLUMN], is_old_P)).to_pylist():
        raise UsageError(
            f"baseline={baseline_name}: An earlier version has scored the coarse heatmaps of "
            f"{', '.join(sorted(set(methods)))} as blocks, so the values cannot be compared. "
            "Repeat the baseline's command, and promote it again."
        )
