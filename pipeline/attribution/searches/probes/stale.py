"""A probe that reuses the gains of earlier steps, and therefore works with any model."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from ....core.components.limits import Component, at_least, setting
from ....inference.game import Game, Query
from ...scores import SetFunction
from ..walk import Walk
from .base import get_current_value


@dataclass(frozen=True, kw_only=True)
class Stale(Component, place="search.probe"):
    """Expects a candidate to add what it added when it was last evaluated exactly."""

    component_id: ClassVar[str] = "pipeline.searches.probes.stale.Stale"

    # The number of initial steps that evaluate all candidates exactly.
    first: int = setting(1, at_least(1))
    # The number of steps from one such complete step to the next. null means no more of them.
    refresh: int | None = setting(None, at_least(1))

    def forwards(self, n_players: int) -> int:
        """Return 0 forward passes, because this probe never runs the model."""
        return 0

    def verifies_all(self, step: int) -> bool:
        """Return whether a step must evaluate all candidates exactly.

        This holds for the `first` steps and for every `refresh`-th step after them.
        """
        is_refresh = self.refresh is not None and (step - self.first + 1) % self.refresh == 0
        return step < self.first or is_refresh

    def open(self, value: SetFunction, game: Game) -> StaleEstimator:
        """Return an estimator that needs no information about the image."""
        return StaleEstimator()


class StaleEstimator:
    """Estimates a gain of 0 for every candidate.

    A candidate's real gain is then the probe's error. The search remembers these errors, which
    gives the stale gains.
    """

    renewed = False

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        """Return the score of the picked players as the estimate of every candidate."""
        yield from ()
        return np.full(len(walk.rest), get_current_value(walk))
