"""Windowed search (MDA, ICLR 2025)."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from pixel_quorum.attribution.scores import SetFunction
from pixel_quorum.attribution.searches import SearchResult, Stop, Walk, argsort_descending
from pixel_quorum.core.components.limits import Component, at_least, setting
from pixel_quorum.inference.game import Game, Query


@dataclass(frozen=True, kw_only=True)
class Windowed(Component, place="search"):
    """Runs greedy search within a window that moves along a prior order (MDA, ICLR 2025).

    Each step evaluates only the first `window` remaining players of the prior order, so the steps
    of n players need at most n * window sets.
    """

    component_id: ClassVar[str] = "pipeline.searches.windowed.Windowed"

    window: int = setting(28, at_least(1))  # The number of candidates per step.
    # The method that gives the prior order. null ranks by the score of each player alone.
    prior: Any = None

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: the prior order and one window per step."""
        steps = range(stop.count_max_picks(n_players))
        n_sets = sum(min(self.window, n_players - n_picked) for n_picked in steps)
        if self.prior is None:
            return per_set * (n_players + n_sets)
        return self.prior.most_forwards(n_players) + per_set * n_sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Compute the prior order, and then pick one player of the window per step."""
        walk = Walk(value, game, stop)
        prior_order = yield from self._compute_prior_order(walk, game)
        while not walk.done:
            remaining = prior_order[~walk.picked_N[prior_order]]
            yield from walk.pick(np.sort(remaining[: self.window]))
        return walk.build_result()

    def _compute_prior_order(self, walk: Walk, game: Game) -> Generator[Query, Any, np.ndarray]:
        """Return a prior order of all players. Players that the prior omits come last."""
        if self.prior is None:
            singles = yield from walk.evaluate_candidates(walk.rest)
            return argsort_descending(singles.value_C)
        explanation = yield from self.prior.explain(game)
        order = next(iter(explanation.values())).order
        unranked = sorted(set(range(game.n_players)) - set(order))
        return np.array([*order, *unranked])
