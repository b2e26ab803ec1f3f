"""From both ends: a search picks the first players, backward elimination orders the others.

Each end is met where it is cheap to look from. The first players of an insertion are asked of small
sets, and decide most of the area; the others are let go from the full set, many at a time, where
one forward and one backward tell about whom F misses least (`probes.first_order`).

A forward search starts blind. Where much stands in the target's way, so that the model is unsure of
the whole image, and the front is slow, it has not met what the model looks at: whom it picked is
given up, and elimination, which starts from all, orders everybody.
"""

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

import torch

from pipeline.components.limits import Component, at_least, setting
from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.scores import SetFunction, get_probability
from pipeline.searches import Search, SearchResult, Stop, Walk
from pipeline.searches.backward import Backward
from pipeline.searches.screened import Screened


@dataclass(frozen=True, kw_only=True)
class BothEnds(Component, place="search"):
    """`details` say how many of the order the `front` picked, 0 where it was given up."""

    component_id: ClassVar[str] = "pipeline.searches.both_ends.BothEnds"

    front: Search = field(default_factory=Screened)  # the search that picks the first players
    steps: int = setting(10, at_least(1))  # players that the front picks
    # fewer once the score is at least this (log-odds: p = .95); null: all of them
    reach: float | None = None
    behind: Backward = field(default_factory=Backward)  # what orders the others
    # of what p of the whole image falls short of 1 by: less than this a player, and the front is
    # given up; null, or where the score is no log-odds: never
    pace: float | None = setting(None, at_least(0), later=True)

    def __post_init__(self):
        super().__post_init__()
        if not isinstance(self.behind, Backward):
            raise UsageError("search.behind: give backward elimination (backward.Backward)")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Of both, as if the front picked nobody."""
        front = self.front.forwards(n_players, per_set, self._front(stop, n_players, None))
        return front + self.behind.forwards(n_players, per_set, stop)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """The front, then the others if the search is to go on."""
        pace = yield from self._pace(value, game.n_players)
        until = self._front(stop, game.n_players, pace)
        found = yield from self.front(value, game, until)
        walk, path = Walk(value, game, stop), found.path
        if path is not None and not until.slow(value, path[-1:], len(path)):
            walk.follow(found.order, path.rows)
        details = {"front": len(walk.order)}
        if not walk.done:
            yield from self.behind.finish(walk, value)
        return walk.found(details)

    def _pace(self, value: SetFunction, n_players: int) -> Generator[Query, Any, float | None]:
        """Coroutine: in probability a player; None where the front is kept however slow."""
        if self.pace is None:
            return None
        p = get_probability(value, (yield from value(torch.ones((1, n_players), dtype=torch.bool))))
        return None if p is None else self.pace * (1 - p)

    def _front(self, stop: Stop, n_players: int, pace: float | None) -> Stop:
        """Where it may be given up it is found whole: who ends early is to have the same head."""
        if self.pace is not None:
            return Stop(budget=min(self.steps, n_players), reach=self.reach, pace=pace)
        reach = min((r for r in (self.reach, stop.reach) if r is not None), default=None)
        return replace(stop, budget=min(self.steps, stop.most(n_players)), reach=reach)
