"""Probes estimate what candidates are worth, at little cost.

A probe need not be right: the search remembers how wrong it was of each player, and how fast that
changes (`pipeline.searches.screened`). It pays to be wrong in the same way from step to step.
"""

from collections.abc import Generator
from typing import Any, Protocol

import numpy as np

from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import Walk


class Probe(Protocol):
    """A frozen dataclass."""

    def forwards(self, n_players: int) -> int:
        """At the most, of all looks."""
        ...

    def verifies_all(self, step: int) -> bool:
        """Whether all candidates of a step are verified."""
        ...

    def open(self, value: SetFunction, game: Game) -> "ProbeEstimator":
        """At one image."""
        ...


class ProbeEstimator(Protocol):
    """What a probe makes of one image's game. `renewed`: whether the last call saw all candidates
    afresh, so that it is wrong as such calls are, and not by what has changed since one."""

    renewed: bool

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        """Coroutine: F(S + a) as expected of each of `walk.rest`, finite. `ask`: whether it may."""
        ...


def check_probe_steps(first: int, refresh: int | None) -> None:
    """Raises UsageError for settings that are no numbers of steps: for probes of plugins, ours
    declare limits."""
    for name, steps in (("first", first), ("refresh", refresh)):
        if steps is not None and steps < 1:
            raise UsageError(f"search.probe.{name}={steps}: give 1 or more steps")


def get_current_value(walk: Walk) -> float:
    """F(S); 0 where F has no start."""
    return walk.value if np.isfinite(walk.value) else 0.0
