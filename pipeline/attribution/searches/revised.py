"""Improve the order of another search: reorder its first players, and then swap neighbours."""

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

import numpy as np

from ...core.components.limits import Component, at_least, setting
from ...inference.game import Game, Query
from ..scores import SetFunction, SetValues, get_curve_heights
from .backward import Backward, require_backward
from .base import Search, SearchResult, Stop
from .exchange import swap_neighbours
from .greedy import Greedy
from .walk import Walk


@dataclass(frozen=True, kw_only=True)
class Revised(Component, place="search"):
    """Runs a search, reorders its first players by backward elimination, and swaps neighbours.

    A forward search starts without any signal and never takes a pick back, so it misses sets that
    elimination finds, and the reverse is also true. If the first players together have a much
    higher value than the shorter prefixes, elimination reorders them, and the better order is kept.

    The revision never lowers the AUC and adds no players. If the new order meets a stopping
    condition earlier, the players after that point are dropped.
    """

    component_id: ClassVar[str] = "pipeline.searches.revised.Revised"

    version: ClassVar[int] = 2
    # The search that finds the initial order. The row keeps its details.
    search: Search = field(default_factory=Greedy)
    # The number of players at the start of the order that elimination may reorder.
    first: int = setting(16, at_least(0))
    # They are reordered only if the area between their curve and the height that they reach
    # together is larger than this.
    rise: float = setting(0.0, at_least(0))
    again: Backward = field(default_factory=Backward)  # The elimination that reorders them.
    # A swap of neighbours is tried if the curve is predicted to rise by more than this. null
    # disables swaps.
    exchange: float | None = setting(None, at_least(0))

    def __post_init__(self):
        """Validate the settings, and raise UsageError unless `again` is a `Backward` search."""
        super().__post_init__()
        require_backward(self.again, "search.again")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: search, elimination and swaps."""
        max_picks = stop.count_max_picks(n_players)
        reorder_forwards = self.again.forwards(min(self.first, max_picks), per_set, Stop())
        swap_forwards = 0 if self.exchange is None else per_set * max(max_picks - 1, 0)
        return self.search.forwards(n_players, per_set, stop) + reorder_forwards + swap_forwards

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Run the search, revise its order, and apply the stopping conditions again.

        The condition `short` applies only after the revision, and `gain` only before it. An empty
        order is returned unchanged.
        """
        result = yield from self.search(value, game, replace(stop, short=None))
        order = list(result.order)
        if not order:
            return result
        assert result.path is not None
        path = result.path.rows
        yield from self._reorder_first_players(order, path, game.n_players, value)
        if self.exchange is not None:
            yield from swap_neighbours(order, path, game.n_players, value, self.exchange)
        # `gain` has already ended the search. In the new order, a player without a gain can appear
        # anywhere, and it must not cut the order short.
        walk = Walk(value, game, replace(stop, gain=False))
        walk.follow(order, path)
        return replace(result, order=walk.order, path=walk.path)

    def _reorder_first_players(
        self, order: list[int], path: list[SetValues], n_players: int, set_function: SetFunction
    ) -> Generator[Query, Any]:
        """Replace the start of `order` and `path` in place if elimination finds a better order.

        The start is the first `first` players. Elimination is not tried unless raising their curve
        to its last height would add more than `rise` times `n_players` in total.
        """
        heights = get_curve_heights(set_function, path[: self.first])
        possible_rise = np.maximum(heights[-1:] - heights, 0).sum()
        if possible_rise <= self.rise * n_players:
            return
        candidates_N = np.zeros(n_players, dtype=bool)
        candidates_N[order[: self.first]] = True
        fixed_N = np.zeros(n_players, dtype=bool)
        new_order, new_path = yield from self.again.order_players(
            candidates_N, fixed_N, set_function
        )
        if get_curve_heights(set_function, new_path).sum() > heights.sum() + set_function.tie:
            order[: self.first] = new_order
            path[: self.first] = new_path
