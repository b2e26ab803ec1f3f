"""Windowed search (MDA, ICLR 2025): greedy search within a moving window of a prior order.

Each step scores only the first `window` players left of the order, so that n players take fewer
than n * window sets. A window of n is greedy search.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from pipeline.components.limits import Component, at_least, setting
from pipeline.game import Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import SearchResult, Stop, Walk, argsort_descending


@dataclass(frozen=True, kw_only=True)
class Windowed(Component, place="search"):
    component_id: ClassVar[str] = "pipeline.searches.windowed.Windowed"

    window: int = setting(28, at_least(1))
    # a method, whose order for its first objective is trusted; null: the score of each player alone
    prior: Any = None

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """The prior, and a window a step."""
        steps = range(stop.most(n_players))
        sets = sum(min(self.window, n_players - picked) for picked in steps)
        if self.prior is None:
            return per_set * (n_players + sets)
        return self.prior.most_forwards(n_players) + per_set * sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Ask for the prior, then pick one player a step."""
        walk = Walk(value, game, stop)
        if self.prior is None:
            trusted = argsort_descending((yield from walk.scored(walk.rest)).value_C)
        else:
            explanation = yield from self.prior.explain(game)
            order = next(iter(explanation.values())).order
            trusted = np.array([*order, *(p for p in walk.rest if p not in set(order))])
        while not walk.done:
            yield from walk.pick(np.sort(trusted[~walk.picked_N[trusted]][: self.window]))
        return walk.found()
