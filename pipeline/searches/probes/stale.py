"""Stale gains: a candidate is expected to add what it added when it was last verified."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from pipeline.components.limits import Component, at_least, setting
from pipeline.game import Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import Walk
from pipeline.searches.probes import get_current_value


@dataclass(frozen=True, kw_only=True)
class Stale(Component, place="search.probe"):
    component_id: ClassVar[str] = "pipeline.searches.probes.stale.Stale"

    first: int = setting(1, at_least(1))  # steps at first in which all players are verified
    # steps from one such step to the next; null: not again
    refresh: int | None = setting(None, at_least(1))

    def forwards(self, n_players: int) -> int:
        return 0

    def verifies_all(self, step: int) -> bool:
        """Whether all candidates of a step are verified."""
        due = self.refresh is not None and (step - self.first + 1) % self.refresh == 0
        return step < self.first or due

    def open(self, value: SetFunction, game: Game) -> "StaleEstimator":
        """Knows nothing: what players add is what it is wrong by, which the search remembers."""
        return StaleEstimator()


class StaleEstimator:
    """See `Stale`."""

    renewed = False

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        yield from ()
        return np.full(len(walk.rest), get_current_value(walk))
