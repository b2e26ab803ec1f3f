"""A score and a search: players ordered so that the first of them make a set worth much.

MoXI (CVPR 2024, Algs. 1, 2) is a greedy search on log-odds: argmax_b v(S + b) is
argmax [phi0(b) + I0(S, b)], eqs. 4 and 7; deletion is argmin_b v(N \\ (S + b)), Algorithm 2 (the
decomposition printed as eq. 13 is not equivalent to it).
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import Component, at_least, setting, up_to
from pipeline.errors import UsageError
from pipeline.game import Game, Objective, Outputs, Query, count_coalitions
from pipeline.game.cache import cache_coalitions
from pipeline.methods import Attribution, Explanation, MethodCoroutine
from pipeline.players import compute_assigned_values, compute_two_sided_values
from pipeline.scores import Score, SetValues
from pipeline.searches import Search, SearchResult, Stop


@dataclass(frozen=True, kw_only=True)
class Subset(Component):
    """Any score under any search. It stops where any of its settings says so."""

    component_id: ClassVar[str] = "pipeline.methods.subset.Subset"

    searches = True
    score: Score
    search: Search
    # full: every player is ranked | flip: once the prediction is what the score wants | budget
    stop: Literal["full", "flip", "budget"] = "full"
    budget: int | None = setting(None, at_least(0))  # players at the most
    gain: bool = False  # true: also where no player adds to the score
    area: float | None = setting(None, up_to(1), later=True)  # fraction of the pixels at the most
    reach: float | None = setting(None, later=True)  # once the score is at least this

    def __post_init__(self):
        super().__post_init__()
        if self.stop == "budget" and not self.budget:
            raise UsageError(
                f"budget={self.budget}: stop=budget needs budget=<players, at least 1>"
            )

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The score says whose curve its search looks at."""
        return self.score.objectives

    @property
    def scored(self) -> bool:
        """Whether the search looks at both sides of a set, which scores are made of."""
        return len(self.objectives) > 1

    def most_forwards(self, n_players: int) -> int:
        once, per_set = self.score.forwards(n_players)
        return once + self.search.forwards(n_players, per_set, self._stop)

    def explain(self, game: Game) -> MethodCoroutine:
        """Open the score, search; F's own look at an order is its curve."""
        # a search of one side counts its last step, n(n+1)/2 in all, as the papers do
        ends = game.ends if len(self.objectives) > 1 else None
        searched = cache_coalitions(self._found(game), game.n_players, ends)
        found, asked = yield from count_coalitions(searched)
        explanation: Explanation = {}
        scores_N = _assigned(found, game)
        for objective in self.objectives:
            path, singles = (_seen(s, objective) for s in (found.path, found.singles))
            explanation[objective] = Attribution(
                order=found.order,
                evaluations=asked,
                scores_N=scores_N,
                path=path if found.order else game.ends[:0],
                singles_N=singles.value_C if singles and found.order else None,
                details=found.details,
            )
        return explanation

    def _found(self, game: Game) -> Generator[Query, Any, SearchResult]:
        value = yield from self.score.open(game)
        return (yield from self.search(value, game, self._stop))

    @property
    def _stop(self) -> Stop:
        return Stop(
            budget=self.budget,
            area=self.area,
            reach=self.reach,
            flip=self.stop == "flip",
            gain=self.gain,
        )


def _assigned(found: SearchResult, game: Game) -> Tensor | None:
    """A value for every player, of an order along which both sides were seen."""
    if found.path is None or found.path.shown is None or found.path.left is None:
        return None
    empty, full = game.ends.value_C
    shown_G = np.append(float(empty), found.path.shown.value_C)
    left_G = np.append(float(full), found.path.left.value_C)
    values_G = compute_two_sided_values(
        *(1 / (1 + np.exp(-odds_G)) for odds_G in (shown_G, left_G))
    )
    return torch.from_numpy(compute_assigned_values(found.order, values_G, game.n_players))


def _seen(scored: SetValues | None, objective: Objective) -> Outputs | None:
    if scored is None:
        return None
    return scored.shown if objective == "insertion" else scored.left
