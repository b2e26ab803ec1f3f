"""Symmetric relevance gain (Bluecher, Vielhaben & Strodthoff, arXiv 2401.06654).

The area between the curves of both ways along one order, least and most important first: of
deletion AUC(least first) - AUC(most first), of insertion the other way round. What a masking does
to every curve cancels.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar

from pipeline.components.limits import Component
from pipeline.game import Game, Objective
from pipeline.methods import Attribution
from pipeline.metrics import Verdict
from pipeline.metrics.curves import (
    build_curve_columns,
    compute_auc,
    compute_curve_fractions,
    play_curve,
    reverse_order,
)


@dataclass(frozen=True, kw_only=True)
class Srg(Component):
    """Of probabilities. The row's curve is that of the most important first; higher is better."""

    component_id: ClassVar[str] = "pipeline.judges.srg.Srg"

    more_is_better: ClassVar[Mapping[str, bool]] = {"srg": True}

    def forwards(self, n_players: int) -> int:
        """All points of both curves between the ends."""
        return 2 * (n_players - 1)

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        n, order = game.n_players, found.order
        most = yield from play_curve(order, n, objective, game.ends, found.path)
        row = build_curve_columns(most, compute_curve_fractions(order, game.share_N), objective)
        back = reverse_order(order, n)
        least = yield from play_curve(back, n, objective, game.ends)
        probability_G = least.probability_C.numpy()
        gain = (
            compute_auc(compute_curve_fractions(back, game.share_N), probability_G)
            - row["auc_probability"]
        )
        return row | {"measure": "srg", "value": gain if objective == "deletion" else -gain}
