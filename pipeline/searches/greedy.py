"""Greedy search: b_k = argmax_b F(S + b), one player a step.

n(n+1)/2 sets for a full order of n players: only remaining players are scored. For monotone
submodular F, prefixes reach 1 - 1/e of the optimum (Nemhauser et al., 1978).
"""

from collections.abc import Generator
from dataclasses import dataclass, replace
from typing import Any, ClassVar, TypeVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import Component
from pipeline.engine import map_requests
from pipeline.game import Coalitions, Game, Query
from pipeline.game.reduced_precision import ReducedPrecisionQuery
from pipeline.scores import SetFunction, SetValues, get_probability
from pipeline.searches import SearchResult, Stop, Walk

QUANTILE = 0.999


MOST = 0.5
"""Share asked for again beyond which reduced precision saves nothing."""


T = TypeVar("T")


class VerifiedSetFunction:
    """A set function scored in reduced precision, of which only the best of each question counts:
    that is fp32's, outputs and all; what was not asked for again is minus infinity.

    Whatever lies within 2 delta (and a tie) of the best is asked for again in fp32. Delta is the
    99.9 % quantile of all differences met on this image: those of its first question, which is
    answered in both, and of every set asked for again. It is the image's own, so that an order does
    not depend on what else a worker computes. Where more than half is asked for again, all is fp32
    from then on."""

    def __init__(self, value: SetFunction):
        self._value = value
        self.start, self.tie = value.start, value.tie
        self._differences: list[float] = []
        self.scored = self.again = 0

    @property
    def delta(self) -> float:
        """In units of F."""
        return float(np.quantile(self._differences, QUANTILE, method="higher"))

    @property
    def details(self) -> dict[str, float]:
        """What a row says: `delta`, the share `recomputed` of what was scored roughly."""
        share = self.again / self.scored if self.scored else 1.0
        return {"delta": self.delta, "recomputed": round(share, 4)}

    def __call__(self, picked_CN: Tensor) -> Generator[Query, Any, SetValues]:
        """Coroutine: F of sets, exact wherever it may be the best."""
        if self._differences and self.scored and self.again > MOST * self.scored:
            return (yield from self._value(picked_CN))
        near = yield from run_in_reduced_precision(self._value(picked_CN))
        if not self._differences:
            exact = yield from self._value(picked_CN)
            self._learn(exact, near)
            return exact
        self.scored += len(near)
        rough_C, known_C = near.value_C.numpy(), np.zeros(len(near), dtype=bool)
        bar = rough_C.max() - self.tie
        parts, places = [near], np.arange(len(near))
        while (more_C := (rough_C >= bar - 2 * self.delta) & ~known_C).any():
            rows = torch.from_numpy(more_C.nonzero()[0])
            exact = yield from self._value(picked_CN[rows])
            self._learn(exact, near[rows])
            self.again += len(rows)
            places[more_C] = sum(map(len, parts)) + np.arange(len(rows))
            parts.append(exact)
            known_C |= more_C
        found = SetValues.cat(parts)[places]
        value_C = found.value_C.masked_fill(torch.from_numpy(~known_C), -torch.inf)
        return replace(found, value_C=value_C)

    def chance(self, scored: SetValues) -> float | None:
        """The set function's."""
        return get_probability(self._value, scored)

    def _learn(self, exact: SetValues, near: SetValues) -> None:
        self._differences += (exact.value_C - near.value_C).abs().tolist()


def run_in_reduced_precision(coroutine: Generator[Query, Any, T]) -> Generator[Any, Any, T]:
    """Coroutine: the same, but coalitions are answered in reduced precision."""
    return map_requests(
        coroutine, lambda ask: ReducedPrecisionQuery(ask) if isinstance(ask, Coalitions) else ask
    )


@dataclass(frozen=True, kw_only=True)
class Greedy(Component):
    """No settings."""

    component_id: ClassVar[str] = "pipeline.searches.greedy.Greedy"

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Step k scores the n - k + 1 players that remain; with `stop.gain` one step may be in
        vain, which the budget covers."""
        rest = n_players - stop.most(n_players)
        return per_set * (n_players * (n_players + 1) // 2 - rest * (rest + 1) // 2)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Pick one player a step until the search stops."""
        checked = VerifiedSetFunction(value) if game.verified else None
        walk = Walk(checked or value, game, stop)
        while not walk.done:
            yield from walk.pick(walk.rest)
        return walk.found(checked.details if checked and walk.order else None)
