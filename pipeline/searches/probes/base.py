"""The protocols of a probe and of its estimator for one image."""

from collections.abc import Generator
from typing import Any, Protocol

import numpy as np

from ...errors import UsageError
from ...game import Game, Query
from ...scores import SetFunction
from ..walk import Walk


class Probe(Protocol):
    """A way to estimate candidates' values. It is a frozen dataclass whose fields are settings."""

    def forwards(self, n_players: int) -> int:
        """Return an upper bound on the cost of the probe's estimates.

        Args:
            n_players: The number of players that the search picks.

        Returns:
            The largest number of forward passes for the whole search.
        """
        ...

    def verifies_all(self, step: int) -> bool:
        """Decide whether the search must evaluate all candidates of a step exactly.

        Args:
            step: The number of players that are already picked.

        Returns:
            True if the step must not rely on estimates.
        """
        ...

    def open(self, value: SetFunction, game: Game) -> "ProbeEstimator":
        """Create the estimator for one image.

        Args:
            value: The set function to estimate.
            game: The image's game.

        Returns:
            An estimator, which may keep state from step to step.
        """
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

        Args:
            walk: The state of the search.
            ask: Whether the estimator may run the model in this call.

        Yields:
            The queries of the probe.

        Returns:
            One finite estimate for each player of `walk.rest`.
        """
        ...


def check_probe_steps(first: int, refresh: int | None) -> None:
    """Check the two step counts of a probe.

    This function is for plugins. The built-in probes declare limits on their fields instead.

    Args:
        first: The value of the probe's `first` setting.
        refresh: The value of the probe's `refresh` setting.

    Raises:
        UsageError: If a value is less than 1.
    """
    for name, steps in (("first", first), ("refresh", refresh)):
        if steps is not None and steps < 1:
            raise UsageError(f"search.probe.{name}={steps}: The value must be at least 1.")


def get_current_value(walk: Walk) -> float:
    """Return the finite value from which the gains of candidates are measured.

    Args:
        walk: The state of the search.

    Returns:
        The score of the picked players, or 0 if no player is picked and the empty set has no score.
    """
    return walk.value if np.isfinite(walk.value) else 0.0
