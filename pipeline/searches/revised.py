"""Improve an order: search its first players anew from behind, then swap neighbours.

A forward search starts blind, and keeps whom it picked. Where the first players together are worth
much more than the first few of them, backward elimination orders them anew, and the better of the
two orders stays: each search walks past what the other meets. In the end neighbours may change
places. No area is lost, and the players are the search's; of the new order those go who stand
behind what was to be reached."""

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

import numpy as np

from pipeline.components.limits import Component, at_least, setting
from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.players import build_prefix_coalitions
from pipeline.scores import SetFunction, SetValues, get_curve_heights, predict_curve_rise
from pipeline.searches import Search, SearchResult, Stop, Walk
from pipeline.searches.backward import Backward
from pipeline.searches.greedy import Greedy


@dataclass(frozen=True, kw_only=True)
class Revised(Component, place="search"):
    """What is said in the target's probability is in F where F is no log-odds."""

    component_id: ClassVar[str] = "pipeline.searches.revised.Revised"

    version: ClassVar[int] = 2
    # what finds the order, and whose details a row has
    search: Search = field(default_factory=Greedy)
    first: int = setting(16, at_least(0))  # players of the order that elimination orders anew
    # where the curve before them lies below what they are worth together by more area than this
    rise: float = setting(0.0, at_least(0))
    again: Backward = field(default_factory=Backward)  # what orders them anew
    # neighbours change places where that promises the curve to rise by more than this; null:
    # nowhere
    exchange: float | None = setting(None, at_least(0))

    def __post_init__(self):
        super().__post_init__()
        if not isinstance(self.again, Backward):
            raise UsageError("search.again: give backward elimination (backward.Backward)")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Of the search and of both looks."""
        most = stop.most(n_players)
        again = self.again.forwards(min(self.first, most), per_set, Stop())
        beside = 0 if self.exchange is None else per_set * max(most - 1, 0)
        return self.search.forwards(n_players, per_set, stop) + again + beside

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """The search, then both looks at what it found."""
        found = yield from self.search(value, game, replace(stop, short=None))
        if not (order := list(found.order)):
            return found
        assert found.path is not None
        path = found.path.rows
        yield from self._anew(order, path, game.n_players, value)
        if self.exchange is not None:
            yield from swap_neighbours(order, path, game.n_players, value, self.exchange)
        # a player that adds nothing ended the search; in the new order one may stand anywhere
        walk = Walk(value, game, replace(stop, gain=False))
        walk.follow(order, path)
        return replace(found, order=walk.order, path=walk.path)

    def _anew(
        self, order: list[int], path: list[SetValues], n_players: int, value: SetFunction
    ) -> Generator[Query, Any, None]:
        """Coroutine: order the first players from behind, in place, where that is better."""
        now = get_curve_heights(value, path[: self.first])
        below = np.maximum(now[-1:] - now, 0).sum()
        if below <= self.rise * n_players:
            return
        nobody_N, among_N = np.zeros((2, n_players), dtype=bool)
        among_N[order[: self.first]] = True
        anew, along = yield from self.again.ordered(among_N, nobody_N, value)
        if get_curve_heights(value, along).sum() > now.sum() + value.tie:
            order[: self.first], path[: self.first] = anew, along


def swap_neighbours(
    order: list[int], path: list[SetValues], n_players: int, value: SetFunction, promised: float
) -> Generator[Query, Any, None]:
    """Coroutine: swap neighbours where the set between them is worth more that way.

    Of an order ... a, b ... only the set that ends with a is another once b stands before a, so one
    value says whether the curve gains, and no exchange takes anything from it. If each added to F
    at the other's place what it adds at its own, the curve would rise where b adds more than a: the
    pair that promises most is asked of first, while it promises a rise of more than `promised`, and
    for as many sets as there are pairs. Greedy search's order has nothing to gain, but for equals.

    `path`: F after each of the order. Both are changed in place."""
    promise_K = np.array([_promise(path, place, value) for place in range(len(order) - 1)])
    for _ in range(len(promise_K)):
        place = int(promise_K.argmax())
        if promise_K[place] <= promised:
            return
        promise_K[place] = 0
        other = yield from value(
            build_prefix_coalitions([*order[:place], order[place + 1]], n_players)[-1:]
        )
        if other.value_C[0] > path[place].value_C[0] + value.tie:
            order[place : place + 2] = order[place + 1], order[place]
            path[place] = other
            for beside in (place - 1, place + 1):
                if 0 <= beside < len(promise_K):
                    promise_K[beside] = _promise(path, beside, value)


def _promise(path: list[SetValues], place: int, value: SetFunction) -> float:
    """What the curve rises by at a place if its player and the next one add to F what they add now;
    of the first two nothing is known where F has no value before them."""
    before = float(path[place - 1].value_C[0]) if place else value.start
    if before is None:
        return 0.0
    now, after = float(path[place].value_C[0]), float(path[place + 1].value_C[0])
    return predict_curve_rise(value, path[place], (after - now) - (now - before))
