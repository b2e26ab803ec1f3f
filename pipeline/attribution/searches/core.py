"""Core search: elimination finds the players that matter, and greedy search reorders them."""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np

from ...core.components.limits import Component, at_least, setting, up_to
from ...inference.game import Game, Query
from ..scores import SetFunction, SetValues, get_curve_heights
from .backward import Backward, require_backward
from .base import SearchResult, Stop
from .exchange import swap_neighbours
from .walk import Walk

MAX_EXCHANGE_ROUNDS = 3
"""The largest number of rounds of swaps. A round evaluates at most one set per neighbour pair."""


@dataclass(frozen=True, kw_only=True)
class Core(Component, place="search"):
    """Orders all players by elimination, and then reorders the first players by greedy search.

    A two-sided score, which evaluates a set both visible and hidden, can be searched from either
    end. Elimination finds the players that are sufficient together, where greedy search starts
    without any signal. Greedy search finds the players whose absence hurts the model first. The
    core, which is the start of the elimination's order, is small, so greedy search within the core
    is cheap. The order with the larger AUC is kept, and then neighbours may be swapped.

    The result's `details["core"]` names the search that ordered the core: `greedy` or `backward`.
    """

    component_id: ClassVar[str] = "pipeline.searches.core.Core"

    # The elimination that orders all players.
    behind: Backward = field(default_factory=lambda: Backward(share=0.3))
    # The fraction of the players that forms the core, which greedy search reorders.
    share: float = setting(0.2, up_to(1))
    # A swap of neighbours is tried if the curve is predicted to rise by more than this. null
    # disables swaps.
    exchange: float | None = setting(0.003, at_least(0))

    def __post_init__(self):
        """Validate the settings, and raise UsageError unless `behind` is a `Backward` search."""
        super().__post_init__()
        require_backward(self.behind, "search.behind")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: elimination, greedy search and swaps.

        Stopping early saves nothing, because the order is built from its end.
        """
        core_size = self._get_core_size(n_players)
        greedy_sets = core_size * (core_size + 1) // 2
        swap_sets = 0 if self.exchange is None else MAX_EXCHANGE_ROUNDS * (n_players - 1)
        return self.behind.forwards(n_players, per_set, stop) + per_set * (greedy_sets + swap_sets)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Eliminate, reorder the core, swap neighbours, and then apply the stopping conditions.

        The core is the start of the elimination's order. Its greedy order is used only if that
        raises the curve. No neighbours are swapped if `exchange` is None.
        """
        all_players_N = np.ones(game.n_players, dtype=bool)
        order, path = yield from self.behind.order_players(all_players_N, ~all_players_N, value)
        core_size = self._get_core_size(game.n_players)
        core, greedy = np.sort(order[:core_size]), Walk(value, game, Stop(budget=core_size))
        while not greedy.done:
            yield from greedy.pick(core[~greedy.picked_N[core]])
        assert greedy.path is not None
        core_order, core_path = greedy.order, greedy.path.rows
        greedy_total = get_curve_heights(value, core_path).sum()
        backward_total = get_curve_heights(value, path[:core_size]).sum()
        is_greedy_better = bool(greedy_total > backward_total + value.tie)
        if is_greedy_better:
            order[:core_size] = core_order
            path[:core_size] = core_path
        yield from self._swap_until_stable(order, path, game.n_players, value)
        walk = Walk(value, game, stop)
        walk.follow(order, path)
        return walk.build_result({"core": "greedy" if is_greedy_better else "backward"})

    def _swap_until_stable(
        self, order: list[int], path: list[SetValues], n_players: int, set_function: SetFunction
    ) -> Generator[Query, Any]:
        """Run rounds of neighbour swaps on `order` and `path` in place, until nothing changes.

        At most `MAX_EXCHANGE_ROUNDS` rounds run, and none if `exchange` is None.
        """
        if self.exchange is None:
            return
        for _ in range(MAX_EXCHANGE_ROUNDS):
            previous_order = list(order)
            yield from swap_neighbours(order, path, n_players, set_function, self.exchange)
            if order == previous_order:
                return

    def _get_core_size(self, n_players: int) -> int:
        """Return the number of players in the core, which is at least 1."""
        return max(1, round(self.share * n_players))
