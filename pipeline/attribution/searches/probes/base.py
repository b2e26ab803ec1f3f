"""The protocols of a probe and of its estimator for one image."""

from collections.abc import Generator
from typing import Any, Protocol

import numpy as np

from ....inference.game import Game, Query
from ...scores import SetFunction
from ..walk import Walk


class Probe(Protocol):
    """A way to estimate candidates' values. It is a frozen dataclass whose fields are settings."""

    def forwards(self, n_players: int) -> int:
        """Bound the probe's forward passes for a whole search that picks `n_players` players."""
        ...

    def verifies_all(self, step: int) -> bool:
        """Return whether all candidates must be evaluated exactly after `step` picks."""
        ...

    def open(self, value: SetFunction, game: Game) -> ProbeEstimator:
        """Create the estimator for one image. It may keep state from step to step."""
        ...


class ProbeEstimator(Protocol):
    """Estimates the values of the candidates at each step of one image's search.

    Attributes:
        renewed: Whether the last call computed fresh estimates for all candidates. Their errors are
            then the probe's own errors, and not the result of picks since an earlier estimate.
    """

    renewed: bool

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        """Estimate, for each remaining player, the score of the picked set with that player added.

        There is one finite estimate for each player of `walk.rest`. The estimator may run the model
        only if `ask` is True.
        """
        ...


def get_current_value(walk: Walk) -> float:
    """Return the score of the picked players, or 0 for an empty set that has no score."""
    return walk.value if np.isfinite(walk.value) else 0.0
