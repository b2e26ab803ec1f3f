"""Core search: backward elimination finds the players that matter, greedy search orders them anew.

A score of both sides, v(S) + 1 - v(N \\ S), can be searched from either end, each of which is good
at one thing. From all players, elimination meets those that are enough together, where greedy
search starts blind; from nobody, greedy search sees whom the model misses first. So elimination
orders everybody. Its first players, the core, are few: among them, greedy search costs a small part
of what it costs among all. The order with more area stays, and in it neighbours may change places.
"""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np

from pipeline.components.limits import Component, at_least, setting, up_to
from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.scores import SetFunction, SetValues, get_curve_heights
from pipeline.searches import SearchResult, Stop, Walk, argmax_with_ties, build_candidate_sets
from pipeline.searches.backward import Backward
from pipeline.searches.revised import swap_neighbours

ROUNDS = 3
"""Of exchange, each for as many sets as there are neighbours at the most."""


@dataclass(frozen=True, kw_only=True)
class Core(Component, place="search"):
    """`details` say whose order the core has: `core` is `greedy` or `backward`."""

    component_id: ClassVar[str] = "pipeline.searches.core.Core"

    behind: Backward = field(default_factory=lambda: Backward(share=0.3))  # orders everybody
    # of the players, the core, that greedy search orders anew
    share: float = setting(0.2, up_to(1))
    # neighbours change places where that promises the curve to rise by more than this; null:
    # nowhere
    exchange: float | None = setting(0.003, at_least(0))

    def __post_init__(self):
        super().__post_init__()
        if not isinstance(self.behind, Backward):
            raise UsageError("search.behind: give backward elimination (backward.Backward)")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Of all three looks. Where to stop changes nothing: the search comes from behind."""
        core = self._size(n_players)
        beside = 0 if self.exchange is None else ROUNDS * (n_players - 1)
        all_three = core * (core + 1) // 2 + beside
        return self.behind.forwards(n_players, per_set, stop) + per_set * all_three

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Order everybody, then the core anew, then neighbours; walk along what is found."""
        nobody_N, everybody_N = np.zeros(game.n_players, bool), np.ones(game.n_players, bool)
        order, path = yield from self.behind.ordered(everybody_N, nobody_N, value)
        core = self._size(game.n_players)
        anew, along = yield from order_greedily(order[:core], game.n_players, value)
        won = bool(
            get_curve_heights(value, along).sum()
            > get_curve_heights(value, path[:core]).sum() + value.tie
        )
        if won:
            order[:core], path[:core] = anew, along
        yield from self._exchange(order, path, game.n_players, value)
        walk = Walk(value, game, stop)
        walk.follow(order, path)
        details = {"core": "greedy" if won else "backward"}
        return walk.found(details)

    def _exchange(
        self, order: list[int], path: list[SetValues], n_players: int, value: SetFunction
    ) -> Generator[Query, Any, None]:
        """Coroutine: let neighbours change places, in place, until nobody does."""
        for _ in range(0 if self.exchange is None else ROUNDS):
            before = list(order)
            yield from swap_neighbours(order, path, n_players, value, self.exchange or 0.0)
            if order == before:
                return

    def _size(self, n_players: int) -> int:
        return max(1, round(self.share * n_players))


def order_greedily(
    among: list[int], n_players: int, value: SetFunction
) -> Generator[Query, Any, tuple[list[int], list[SetValues]]]:
    """Coroutine: greedy search's order of some players, and F after each."""
    picked_N, order, path = np.zeros(n_players, bool), list[int](), list[SetValues]()
    left = np.sort(among)
    while len(left):
        scored = yield from value(build_candidate_sets(picked_N, left))
        best = argmax_with_ties(scored.value_C, value.tie)
        order.append(int(left[best]))
        path.append(scored[best : best + 1])
        picked_N[order[-1]] = True
        left = np.delete(left, best)
    return order, path
