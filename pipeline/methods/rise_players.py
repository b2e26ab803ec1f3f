"""RISE (Petsiuk et al., BMVC 2018) on the image's own players, under the run's masking.

score_i = mean of f(S) over random coalitions S that keep player i.
"""

from dataclasses import dataclass
from typing import ClassVar

import torch

from pipeline.components.limits import at_least, inside, setting
from pipeline.game import Game, Read
from pipeline.methods import MethodCoroutine, ScoringMethod
from pipeline.methods.sampling import build_explanation, evaluate_unique_coalitions


@dataclass(frozen=True, kw_only=True)
class RisePlayers(ScoringMethod, place="rise_players"):
    component_id: ClassVar[str] = "pipeline.methods.rise_players.RisePlayers"

    forwards: int = setting(4000, at_least(1))  # coalitions at the most
    keep: float = setting(0.5, inside(0, 1))  # chance of each player to be visible
    read: Read = "probability"  # probability | log_odds | logit
    seed: int = 0

    def explain(self, game: Game) -> MethodCoroutine:
        """Ask for random coalitions. The whole image, which is known, keeps every player."""
        n, rng = game.n_players, game.rng(self.seed)
        drawn_CN = torch.from_numpy(rng.random((self.forwards, n)) < self.keep)
        every_CN = torch.cat([torch.ones(1, n, dtype=torch.bool), drawn_CN])
        value_C, asked = yield from evaluate_unique_coalitions(every_CN, game, self.read)
        kept_CN = every_CN.double()
        return build_explanation(value_C @ kept_CN / kept_CN.sum(0), asked)
