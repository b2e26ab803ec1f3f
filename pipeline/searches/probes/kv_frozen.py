"""Frozen keys and values: a Vision Transformer's answers to all candidates from one masked pass."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar

import numpy as np

from pipeline.components.limits import Component, at_least, between, setting
from pipeline.game import Ask, Coalitions, Game
from pipeline.game.session import asking
from pipeline.scores import SetFunction
from pipeline.searches import Walk, joined
from pipeline.searches.probes import worth
from pipeline.searches.probes.frozen_tokens import Probed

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

    def ask(self, asked: Coalitions) -> Ask:
        return Probed(asked, self.share)

    def open(self, value: SetFunction, game: Game) -> "FrozenLook":
        return FrozenLook(self, value, game.n_players)


class FrozenLook:
    """See `KvFrozen`."""

    renewed = False

    def __init__(self, probe: KvFrozen, value: SetFunction, n_players: int):
        self._probe, self._value = probe, value
        self._gain_N = np.zeros(n_players)
        self._last = 0

    def __call__(self, walk: Walk, *, ask: bool) -> Generator[Ask, Any, np.ndarray]:
        rest, step = walk.rest, len(walk.order)
        self.renewed = ask and self._probe.due(step, step - self._last)
        if self.renewed:
            self._last = step
            asked = self._value(joined(walk.picked_N, rest))
            scored = yield from probed(asked, self._probe)
            self._gain_N[rest] = scored.value_C.numpy() - worth(walk)
        return worth(walk) + self._gain_N[rest]


def probed(coroutine: Generator[Ask, Any, T], probe: KvFrozen) -> Generator[Any, Any, T]:
    """Coroutine: the same, but coalitions are answered by the probe."""

    def instead(ask: Any) -> Any:
        return probe.ask(ask) if isinstance(ask, Coalitions) else ask

    return asking(coroutine, instead)
