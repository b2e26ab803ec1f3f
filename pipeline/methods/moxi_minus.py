"""MoXI(-), without interactions: rank once by self-context (insertion) or leave-one-out (deletion).

The ablation of MoXI (CVPR 2024): v({i}) - v(empty), or v(N) - v(N \\ i). n forwards an objective.
"""

from dataclasses import dataclass
from typing import ClassVar

import torch

from pipeline.game import Coalitions, Game
from pipeline.methods import Attribution, Explanation, MethodCoroutine, ScoringMethod, rank_players


@dataclass(frozen=True, kw_only=True)
class MoxiMinus(ScoringMethod):
    """No settings; an order for each objective."""

    component_id: ClassVar[str] = "pipeline.methods.moxi_minus.MoxiMinus"

    def most_forwards(self, n_players: int) -> int:
        return 2 * n_players

    def explain(self, game: Game) -> MethodCoroutine:
        found: Explanation = {}
        empty, full = game.ends.value_C
        for objective in self.objectives:
            one_NN = torch.eye(game.n_players, dtype=torch.bool)
            asked = Coalitions(one_NN if objective == "insertion" else ~one_NN)
            single_N = (yield asked).value_C
            scores_N = single_N - empty if objective == "insertion" else full - single_N
            found[objective] = Attribution(
                order=rank_players(scores_N),
                evaluations=game.n_players,
                scores_N=scores_N,
                singles_N=single_N,
            )
        return found
