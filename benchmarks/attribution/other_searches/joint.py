"""Joint search (VX-CODE, arXiv 2412.00666)."""

from collections.abc import Generator
from dataclasses import dataclass
from itertools import combinations
from math import comb
from typing import Any, ClassVar

import numpy as np
import torch

from pixel_quorum.attribution.scores import SetFunction
from pixel_quorum.attribution.searches import (
    SearchResult,
    Stop,
    Walk,
    append_players,
    argmax_with_ties,
    argsort_descending,
)
from pixel_quorum.core.components.limits import Component, at_least, between, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import Game, Query


@dataclass(frozen=True, kw_only=True)
class Joint(Component, place="search"):
    """Picks several players per step for their joint effect (VX-CODE, arXiv 2412.00666).

    Each step scores the picked set S together with each remaining player. It then evaluates S
    together with every combination of `r` of the `top` best players, and it picks the best
    combination. Within the combination, the player that is better alone comes first.
    """

    component_id: ClassVar[str] = "pipeline.searches.joint.Joint"

    r: int = setting(2, at_least(1))  # The number of players per step.
    top: int = 10  # The number of best players from which the combinations are formed.
    # The fraction of the players that is picked jointly. Later steps pick one player each.
    share: float = setting(1.0, between(0, 1))

    def __post_init__(self):
        """Validate the settings, and raise UsageError if `top` is less than `r`."""
        super().__post_init__()
        if self.top < self.r:
            raise UsageError(
                f"search.top={self.top}: A step picks its regions from the top regions, so the "
                f"value must be at least the search's setting r={self.r}."
            )

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: each step's players, groups and prefixes."""
        max_picks = stop.count_max_picks(n_players)
        n_sets = n_picked = 0
        while n_picked < max_picks:
            n_remaining = n_players - n_picked
            size = self._get_step_size(n_picked, n_players, max_picks)
            n_sets += n_remaining
            if size > 1:
                n_sets += comb(min(self.top, n_remaining), size) + size - 2
            n_picked += size
        return per_set * n_sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Pick `r` players per step, and fewer players at the end."""
        walk = Walk(value, game, stop)
        while not walk.done:
            remaining = walk.rest
            n_picked = len(walk.order)
            size = self._get_step_size(n_picked, game.n_players, n_picked + walk.n_picks_left)
            if size == 1:
                yield from walk.pick(remaining)
                continue
            values = yield from walk.evaluate_candidates(remaining)
            top_rows = argsort_descending(values.value_C)[: self.top]
            best = yield from _find_best_combination(
                value, walk.picked_N, remaining[top_rows], size
            )
            rows = top_rows[best]
            walk.take(int(remaining[rows[0]]), values[rows[:1]])
            yield from append_players(walk, value, remaining[rows[1:]].tolist(), game.n_players)
        return walk.build_result()

    def _get_step_size(self, n_picked: int, n_players: int, max_picks: int) -> int:
        """Return the number of players that the next step picks."""
        return min(self.r, max_picks - n_picked) if n_picked < self.share * n_players else 1


def _find_best_combination(
    set_function: SetFunction, picked_N: np.ndarray, candidates: np.ndarray, size: int
) -> Generator[Query, Any, np.ndarray]:
    """Return the indices within `candidates` of the `size` players with the best joint score."""
    members_CS = np.array(list(combinations(range(len(candidates)), size)))
    sets_CN = np.repeat(picked_N[None], len(members_CS), 0)
    sets_CN[np.arange(len(members_CS))[:, None], candidates[members_CS]] = True
    values = yield from set_function(torch.from_numpy(sets_CN))
    return members_CS[argmax_with_ties(values.value_C, set_function.tie)]
