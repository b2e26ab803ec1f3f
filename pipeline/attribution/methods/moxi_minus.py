"""MoXI(-), the ablation of MoXI (CVPR 2024) that ignores interactions."""

from dataclasses import dataclass
from typing import ClassVar

import torch

from ...inference.game import Coalitions, Game
from .base import (
    Attribution,
    Explanation,
    MethodCoroutine,
    ScoringMethod,
    rank_players,
)
from .interaction import compute_own_values


@dataclass(frozen=True, kw_only=True)
class MoxiMinus(ScoringMethod):
    """Ranks the players once, by the effect of each player alone (MoXI, CVPR 2024).

    The insertion score is the self-context v({i}) - v(empty). The deletion score is the
    leave-one-out effect v(N) - v(N - i). Here v is the target's log-odds and N is the set of all
    players. The method has no settings.
    """

    component_id: ClassVar[str] = "pipeline.methods.moxi_minus.MoxiMinus"
    explains = "log_odds"

    has_separate_orders = True

    def most_forwards(self, n_players: int) -> int:
        """Return the number of forward passes: one per player and objective."""
        return 2 * n_players

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by the effect of showing (insertion) or hiding (deletion) each alone."""
        explanation: Explanation = {}
        for objective in self.objectives:
            is_insertion = objective == "insertion"
            singles_NN = torch.eye(game.n_players, dtype=torch.bool)
            outputs = yield Coalitions(singles_NN if is_insertion else ~singles_NN)
            singles_N = outputs.value_C
            scores_N = compute_own_values(objective, singles_N, game.ends)
            explanation[objective] = Attribution(
                order=rank_players(scores_N),
                evaluations=game.n_players,
                scores_N=scores_N,
                singles_N=singles_N,
            )
        return explanation
