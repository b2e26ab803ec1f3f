"""A probe that estimates all candidates of a Vision Transformer in one masked forward pass."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np

from ....core.components.limits import Component, at_least, between, setting
from ....inference.engine import map_requests
from ....inference.game import Coalitions, Game, Query
from ...scores import SetFunction
from ..candidates import build_candidate_sets
from ..walk import Walk
from .base import get_current_value
from .frozen_tokens import FrozenTokenQuery


@dataclass(frozen=True, kw_only=True)
class KvFrozen(Component, place="search.probe"):
    """Estimates all candidates in one pass that shares the keys and values of the current set.

    `frozen_tokens` describes the pass. For insertion, the first pass is exact. Between passes, a
    candidate is expected to add what it added in the last pass. The probe needs a Vision
    Transformer and `masking=token_drop`.

    These shared keys and values are "frozen": the pass ignores how a candidate would change them.
    """

    component_id: ClassVar[str] = "pipeline.searches.probes.kv_frozen.KvFrozen"

    first: int = setting(1, at_least(1))  # The number of initial steps that each run a pass.
    # The number of steps from one later pass to the next. null means no later passes.
    refresh: int | None = setting(None, at_least(1))
    # The fraction of the blocks, counted from the input, in which the set's tokens are frozen. In
    # the later blocks, each candidate has its own copy of these tokens.
    share: float = setting(1.0, between(0, 1))

    def forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: one per initial step and one per refresh."""
        n_initial = min(self.first, n_players)
        n_refreshes = 0 if self.refresh is None else (n_players - n_initial) // self.refresh
        return n_initial + n_refreshes

    def is_pass_due(self, step: int, steps_since_pass: int) -> bool:
        """Return whether fresh estimates are due after `step` picks."""
        return step < self.first or (self.refresh is not None and steps_since_pass >= self.refresh)

    def verifies_all(self, step: int) -> bool:
        """Return False, because no step has to evaluate all candidates exactly."""
        return False

    def ask(self, coalitions: Coalitions) -> Query:
        """Turn a query for exact outputs into a query for this probe's estimates.

        Each coalition must differ from one common set by one player.
        """
        return FrozenTokenQuery(coalitions, self.share)

    def open(self, value: SetFunction, game: Game) -> KvFrozenEstimator:
        """Return an estimator that remembers the gains of its last pass."""
        return KvFrozenEstimator(self, value, game.n_players)


class KvFrozenEstimator:
    """Estimates the candidates of one image from the gains in the probe's last pass."""

    renewed = False

    def __init__(self, probe: KvFrozen, value: SetFunction, n_players: int):
        self._probe = probe
        self._set_function = value
        self._gain_N = np.zeros(n_players)
        self._last_pass_step = 0

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        """Return the current score plus each candidate's estimated gain.

        If `ask` is True and a pass is due, the model runs first and the stored gains are replaced.
        `renewed` records whether that happened.
        """
        candidates = walk.rest
        step = len(walk.order)
        self.renewed = ask and self._probe.is_pass_due(step, step - self._last_pass_step)
        if self.renewed:
            self._last_pass_step = step
            evaluation = self._set_function(build_candidate_sets(walk.picked_N, candidates))
            estimates = yield from run_with_probe(evaluation, self._probe)
            self._gain_N[candidates] = estimates.score_C - get_current_value(walk)
        return get_current_value(walk) + self._gain_N[candidates]


def run_with_probe[Result](
    coroutine: Generator[Query, Any, Result], probe: KvFrozen
) -> Generator[Any, Any, Result]:
    """Wrap a coroutine so that a probe estimates its coalitions instead of evaluating them."""

    def convert(query: Any) -> Any:
        """Replace a query for coalitions with the probe's query."""
        return probe.ask(query) if isinstance(query, Coalitions) else query

    return map_requests(coroutine, convert)
