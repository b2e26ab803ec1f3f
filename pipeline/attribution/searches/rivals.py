"""Run two searches and keep the better order.

Greedy search and backward elimination can fail on different images, and we know no way to predict
which of them suits an image.
"""

from collections.abc import Generator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

from ...core.components.limits import Component
from ...inference.game import Game, Query
from ..scores import SetFunction, get_curve_heights, get_probability
from .backward import Backward
from .base import Search, SearchResult, Stop
from .greedy import Greedy
from .walk import Walk


@dataclass(frozen=True, kw_only=True)
class Rivals(Component):
    """Runs two searches and keeps the order whose curve has the larger AUC.

    A rival that picks from the front is stopped as soon as it cannot win, even with a probability
    of 1 for the rest of its curve. It therefore costs little on images that the first search orders
    well. If the score is not a log-odds value, the curve has no upper bound and the rival always
    finishes.

    Both searches order all players, so a search that stops early returns a prefix of the same
    order. The result has the winner's `details`, and `details["rival"]` is True if the rival won.
    The first search wins a tie.
    """

    component_id: ClassVar[str] = "pipeline.searches.rivals.Rivals"

    search: Search = field(default_factory=Backward)  # The search that runs first.
    rival: Search = field(default_factory=Greedy)  # Its order is used if it has a larger AUC.

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: two complete searches, for any `stop`."""
        searches = (self.search, self.rival)
        return sum(search.forwards(n_players, per_set, Stop()) for search in searches)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Run both searches, and apply the stopping conditions to the better order.

        The rival wins only if it orders all players and its curve is higher by more than a tie.
        """
        first = yield from self.search(value, game, Stop())
        assert first.path is not None
        first_path = first.path.rows
        first_total = get_curve_heights(value, first_path).sum()
        is_probability = get_probability(value, first_path[0]) is not None
        max_shortfall = game.n_players - first_total if is_probability else None

        rival = yield from self.rival(value, game, Stop(short=max_shortfall))
        assert rival.path is not None
        rival_path = rival.path.rows
        is_complete = len(rival.order) == game.n_players
        rival_wins = is_complete and bool(
            get_curve_heights(value, rival_path).sum() > first_total + value.tie
        )

        winner, path = (rival, rival_path) if rival_wins else (first, first_path)
        walk = Walk(value, game, stop)
        walk.follow(winner.order, path)
        details = {**(winner.details or {}), "rival": rival_wins}
        return replace(winner, order=walk.order, path=walk.path, details=details)
