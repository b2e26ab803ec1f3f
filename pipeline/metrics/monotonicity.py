"""Monotonicity (Luss et al., KDD 2021): does every player, from the least important on, add?

Players appear (insertion), the least important first; of deletion the most important vanish first.
The measure is the share of steps at which the target's probability moves the expected way.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from pipeline.components.limits import Component
from pipeline.game import Game, Objective
from pipeline.methods import Attribution
from pipeline.metrics import Verdict
from pipeline.metrics.curves import (
    build_curve_columns,
    compute_curve_fractions,
    play_curve,
    reverse_order,
)


@dataclass(frozen=True, kw_only=True)
class Monotonicity(Component):
    """No settings; the row's curve is the one looked at."""

    component_id: ClassVar[str] = "pipeline.judges.monotonicity.Monotonicity"

    more_is_better: ClassVar[Mapping[str, bool]] = {
        "monotonicity": True,
        "auc_probability": False,  # what matters appears last, and vanishes first
        "auc_top1": False,
    }

    def forwards(self, n_players: int) -> int:
        return n_players - 1

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        order, path = found.order, found.path
        if objective == "insertion":
            order, path = reverse_order(order, game.n_players), None
        outputs = yield from play_curve(order, game.n_players, objective, game.ends, path)
        row = build_curve_columns(outputs, compute_curve_fractions(order, game.share_N), objective)
        steps = np.diff(row["log_odds"].astype(np.float64))
        right = (steps >= 0) if objective == "insertion" else (steps <= 0)
        return row | {"measure": "monotonicity", "value": float(right.mean())}
