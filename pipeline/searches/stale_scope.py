"""Stale-scope search (EAGLE's efficient one): most rounds score only the head of an older order.

Every `update` rounds all remaining players are scored by F(S + a) and sorted; in between only the
first `scope` of that order are. The last `pending` of it, by F without each, say who comes last.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from pipeline.components.limits import Component, at_least, setting
from pipeline.game import Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import (
    SearchResult,
    Stop,
    Walk,
    append_players,
    argmax_with_ties,
    argsort_descending,
    build_candidate_sets,
)


@dataclass(frozen=True, kw_only=True)
class StaleScope(Component, place="search"):
    component_id: ClassVar[str] = "pipeline.searches.stale_scope.StaleScope"

    scope: int = setting(8, at_least(1))  # players scored for the next place
    pending: int = setting(4, at_least(1))  # and for the last
    update: int = setting(10, at_least(1))  # rounds from one full scoring to the next

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """All or the scope for the next, `pending` for the last; and the prefix that ends in the
        worst player of the first round."""
        sets, rest = 1, n_players
        for done in range(stop.most(n_players)):
            if not rest:
                break
            sets += rest if done % self.update == 0 else min(self.scope, rest)
            if rest > self.pending:
                sets, rest = sets + (self.pending if done else 0), rest - 1
            rest -= 1
        return per_set * sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Rounds until nobody remains or the picked are enough."""
        walk = Walk(value, game, stop)
        worst_N = np.zeros(game.n_players, dtype=bool)
        stale, worst, done = np.arange(game.n_players), list[int](), 0
        while not walk.done and len(stale):
            full = done % self.update == 0
            heads = np.sort(stale if full else stale[: self.scope])
            best, scored = yield from walk.pick(heads)
            many = len(stale) > self.pending
            stale = heads[argsort_descending(scored.value_C)] if full else stale
            stale = stale[stale != heads[best]]
            if many and not walk.done:
                last = int(stale[-1])
                if done:
                    tail = np.sort(stale[-self.pending :])
                    scored = yield from value(~build_candidate_sets(worst_N, tail))
                    last = int(tail[argmax_with_ties(scored.value_C, value.tie)])
                worst_N[last] = True
                worst.append(last)
                stale = stale[stale != last]
            done += 1
        yield from append_players(walk, value, worst[::-1], game.n_players)
        return walk.found()
