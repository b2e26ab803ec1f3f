"""Joint search (VX-CODE, arXiv 2412.00666): several players a step, for what they do together.

Each step scores F(S + a) of all that remain, then F of S with every `r` of the `top` best of them,
and picks the best r, the better alone first. r = 1 is greedy search.
"""

from collections.abc import Generator
from dataclasses import dataclass
from itertools import combinations
from math import comb
from typing import Any, ClassVar

import numpy as np
import torch

from pipeline.components.limits import Component, at_least, between, setting
from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import (
    SearchResult,
    Stop,
    Walk,
    append_players,
    argmax_with_ties,
    argsort_descending,
)


@dataclass(frozen=True, kw_only=True)
class Joint(Component, place="search"):
    component_id: ClassVar[str] = "pipeline.searches.joint.Joint"

    r: int = setting(2, at_least(1))  # players a step
    top: int = 10  # of which they are chosen
    share: float = setting(1.0, between(0, 1))  # of the players, the others one a step

    def __post_init__(self):
        super().__post_init__()
        if self.top < self.r:
            raise UsageError(f"search.top={self.top}: give search.r={self.r} or more")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Single players and combinations of each step, and what lies between the two."""
        sets, picked, most = 0, 0, stop.most(n_players)
        while picked < most:
            rest = n_players - picked
            size = self._size(picked, n_players, most)
            joint = comb(min(self.top, rest), size) + size - 2 if size > 1 else 0
            sets, picked = sets + rest + joint, picked + size
        return per_set * sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """A step picks r players, fewer at the end."""
        walk = Walk(value, game, stop)
        while not walk.done:
            rest, picked = walk.rest, len(walk.order)
            size = self._size(picked, game.n_players, picked + walk.left)
            if size == 1:
                yield from walk.pick(rest)
                continue
            scored = yield from walk.scored(rest)
            top = argsort_descending(scored.value_C)[: self.top]
            chosen = top[(yield from self._best(value, walk.picked_N, rest[top], size))]
            walk.take(int(rest[chosen[0]]), scored[chosen[:1]])
            yield from append_players(walk, value, rest[chosen[1:]].tolist(), game.n_players)
        return walk.found()

    def _size(self, picked: int, n_players: int, most: int) -> int:
        """Players of a step."""
        return min(self.r, most - picked) if picked < self.share * n_players else 1

    def _best(
        self, value: SetFunction, picked_N: np.ndarray, top: np.ndarray, size: int
    ) -> Generator[Query, Any, np.ndarray]:
        """Places in `top` of the best of its combinations."""
        several = np.array(list(combinations(range(len(top)), size)))
        sets_CN = np.repeat(picked_N[None], len(several), 0)
        sets_CN[np.arange(len(several))[:, None], top[several]] = True
        scored = yield from value(torch.from_numpy(sets_CN))
        return several[argmax_with_ties(scored.value_C, value.tie)]
