"""Frozen keys and values: a Vision Transformer's answers to all candidates from one masked pass."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar

import numpy as np

from pipeline.components.limits import Component, at_least, between, setting
from pipeline.engine import map_requests
from pipeline.game import Coalitions, Game, Query
from pipeline.scores import SetFunction
from pipeline.searches import Walk, build_candidate_sets
from pipeline.searches.probes import get_current_value
from pipeline.searches.probes.frozen_tokens import FrozenTokenQuery

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True)
class KvFrozen(Component, place="search.probe"):
    """The first pass is exact for insertion. Between passes a candidate is expected to add what it
    added in the last."""

    component_id: ClassVar[str] = "pipeline.searches.probes.kv_frozen.KvFrozen"

    first: int = setting(1, at_least(1))  # steps at first with a pass each
    # steps from one pass to the next after that; null: not again
    refresh: int | None = setting(None, at_least(1))
    # of the blocks, the first ones, in which the set's tokens are frozen; in others each candidate
    # has its own
    share: float = setting(1.0, between(0, 1))

    def forwards(self, n_players: int) -> int:
        first = min(self.first, n_players)
        return first + (0 if self.refresh is None else (n_players - first) // self.refresh)

    def due(self, step: int, age: int) -> bool:
        """Whether there is a pass, `age` steps after the last one."""
        return step < self.first or (self.refresh is not None and age >= self.refresh)

    def verifies_all(self, step: int) -> bool:
        return False

    def ask(self, asked: Coalitions) -> Query:
        return FrozenTokenQuery(asked, self.share)

    def open(self, value: SetFunction, game: Game) -> "KvFrozenEstimator":
        return KvFrozenEstimator(self, value, game.n_players)


class KvFrozenEstimator:
    """See `KvFrozen`."""

    renewed = False

    def __init__(self, probe: KvFrozen, value: SetFunction, n_players: int):
        self._probe, self._value = probe, value
        self._gain_N = np.zeros(n_players)
        self._last = 0

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Query, Any, np.ndarray]:
        rest, step = walk.rest, len(walk.order)
        self.renewed = ask and self._probe.due(step, step - self._last)
        if self.renewed:
            self._last = step
            asked = self._value(build_candidate_sets(walk.picked_N, rest))
            scored = yield from run_with_probe(asked, self._probe)
            self._gain_N[rest] = scored.value_C.numpy() - get_current_value(walk)
        return get_current_value(walk) + self._gain_N[rest]


def run_with_probe(coroutine: Generator[Query, Any, T], probe: KvFrozen) -> Generator[Any, Any, T]:
    """Coroutine: the same, but coalitions are answered by the probe."""

    def instead(ask: Any) -> Any:
        return probe.ask(ask) if isinstance(ask, Coalitions) else ask

    return map_requests(coroutine, instead)
