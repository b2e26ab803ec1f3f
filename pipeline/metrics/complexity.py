"""How few players does an explanation name? Of what the method says of them, whatever the model.

s_i = |score of player i|, in rising order; of n players:
sparseness (Chalasani et al., ICML 2020): the Gini index 1 - 2 sum_i s_i (n - i + 1/2) / (n sum s),
0 where all count the same, 1 - 1/n where one alone does;
entropy (Bhatt, Weller & Moura, IJCAI 2020): - sum_i p_i ln p_i, p_i = s_i / sum s, ln n down to 0.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import numpy as np

from pipeline.components.limits import Component
from pipeline.errors import UsageError
from pipeline.game import Game, Objective
from pipeline.methods import Attribution, Method
from pipeline.metrics import Verdict


@dataclass(frozen=True, kw_only=True)
class Complexity(Component, place="judge"):
    """`measure`: sparseness or entropy. Both need scores, which some searches do not give; those of
    a heat map are its means over players, so that all methods are measured alike."""

    component_id: ClassVar[str] = "pipeline.judges.complexity.Complexity"

    measure: Literal["sparseness", "entropy"] = "sparseness"

    more_is_better: ClassVar[Mapping[str, bool]] = {"sparseness": True, "entropy": False}

    def forwards(self, n_players: int) -> int:
        return 0

    def fits(self, methods: Mapping[str, Method], n_players: int) -> None:
        """Raise UsageError for methods that give no scores."""
        if bare := [name for name, one in methods.items() if not getattr(one, "scored", True)]:
            raise UsageError(
                f"judge: {self.measure} is of scores, and {', '.join(bare)} ranks players without "
                "any; leave it out of methods"
            )

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """The same for both objectives of one order."""
        yield from ()
        if found.scores_N is None:
            raise UsageError(f"judge: {self.measure} is of scores, and this order has none")
        score_N = np.sort(found.scores_N.float().abs().double().numpy())  # as rows keep them
        if not score_N.sum() > 0:
            raise ValueError(f"{self.measure}: every player's score is 0")
        measured = {"sparseness": compute_gini_index, "entropy": compute_entropy}[self.measure]
        return {"measure": self.measure, "value": measured(score_N)}


def compute_gini_index(score_N: np.ndarray) -> float:
    """Gini index of numbers that rise from 0 or more."""
    n = len(score_N)
    weight_N = (n - np.arange(n) - 0.5) / n
    return float(1 - 2 * (score_N * weight_N).sum() / score_N.sum())


def compute_entropy(score_N: np.ndarray) -> float:
    """Of each number's share of all, in nats."""
    share_N = score_N[score_N > 0] / score_N.sum()
    return float(-(share_N * np.log(share_N)).sum())
