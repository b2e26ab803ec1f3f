"""Monotonicity (Luss et al., KDD 2021), which checks that every player contributes to the target.

For insertion, the players appear from the least to the most important. For deletion, the most
important players vanish first. The measure is the fraction of steps at which the target's
probability does not fall (insertion) or does not rise (deletion).
"""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from ...inference.game import Game, Objective
from ..methods import Attribution
from .curves import (
    build_curve_columns,
    compute_curve_fractions,
    play_curve,
    reverse_order,
)
from .measures import UNIT_RANGE, BaseMetric, Measure, Measures
from .protocol import MetricTask


@dataclass(frozen=True, kw_only=True)
class Monotonicity(BaseMetric):
    """Score the fraction of steps at which the target's output moves in the expected direction."""

    component_id: ClassVar[str] = "pipeline.judges.monotonicity.Monotonicity"

    measures: ClassVar[Measures] = {
        "monotonicity": Measure(
            more_is_better=True, value_range=UNIT_RANGE, follows_confidence=True
        ),
        # The important players appear last and vanish first, so both curves should be low.
        "auc_probability": Measure(more_is_better=False),
        "auc_top1": Measure(more_is_better=False),
    }
    reads_pixels: ClassVar[bool] = False

    def forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: one per inner point of the curve."""
        return n_players - 1

    def follows_order(self, objective: Objective) -> bool:
        """Return True only for deletion, because insertion reverses the order."""
        return objective == "deletion"

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Evaluate the curve, and return its columns with the monotonicity as `value`.

        The value is the fraction of steps at which the log-odds do not fall (insertion) or do not
        rise (deletion). Insertion shows the least important player first.
        """
        order = attribution.order
        path = attribution.path
        if objective == "insertion":
            order = reverse_order(order, game.n_players)
            path = None
        outputs = yield from play_curve(order, game.n_players, objective, game.ends, path)
        fraction_G = compute_curve_fractions(order, game.share_N)
        columns = build_curve_columns(outputs, fraction_G, objective)
        changes = np.diff(columns["log_odds"].astype(np.float64))
        is_expected = (changes >= 0) if objective == "insertion" else (changes <= 0)
        return columns | {"measure": "monotonicity", "value": float(is_expected.mean())}
