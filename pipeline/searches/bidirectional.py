"""Bidirectional search (LiMA, arXiv 2504.00470): each round finds the best and the worst player.

S gains argmax_a F(S + a). The same F(S + a) says which `pending` players may be the worst; of these
D gains argmin_a F(D + a). Once no more than `pending` remain, only the best are looked for. The
order is S, then D reversed. (The authors rate what may be the worst by the diversity of D + a
instead of S + a, where F has such a term.)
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
class Bidirectional(Component, place="search"):
    """With all pending it is greedy search."""

    component_id: ClassVar[str] = "pipeline.searches.bidirectional.Bidirectional"

    pending: int = setting(8, at_least(1))  # players that may be the worst of a round

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Rounds of both sides, then of one; and the prefixes that end in D reversed."""
        sets, rest, worst = 0, n_players, 0
        for _ in range(stop.most(n_players)):
            if not rest:
                break
            sets += rest
            if rest > self.pending:
                sets, rest, worst = sets + self.pending, rest - 1, worst + 1
            rest -= 1
        return per_set * (sets + worst)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Rounds until nobody remains or S is enough."""
        walk = Walk(value, game, stop)
        worst_N = np.zeros(game.n_players, dtype=bool)
        worst: list[int] = []
        while not walk.done and len(rest := np.flatnonzero(~(walk.picked_N | worst_N))):
            best, scored = yield from walk.pick(rest)
            if walk.done or len(rest) <= self.pending:
                continue
            rising = argsort_descending(-scored.value_C)
            candidates = np.sort(rest[rising[rising != best][: self.pending]])
            scored = yield from value(build_candidate_sets(worst_N, candidates))
            worst.append(int(candidates[argmax_with_ties(-scored.value_C, value.tie)]))
            worst_N[worst[-1]] = True
        yield from append_players(walk, value, worst[::-1], game.n_players)
        return walk.found()
