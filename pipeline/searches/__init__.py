"""Searches order players so that every prefix of the order is worth much.

A search is a coroutine over a set function (`pipeline.scores`); it knows neither what a set is
worth nor which objective the order will serve.
"""

from collections.abc import Generator, Iterable, Sequence
from copy import copy
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np
import torch
from torch import Tensor

from pipeline.game import Game, Query
from pipeline.players import build_prefix_coalitions
from pipeline.scores import SetFunction, SetValues, get_curve_height


@dataclass(frozen=True, kw_only=True)
class Stop:
    """When a search may end before every player has its place: after `budget` players; before more
    than `area` of the pixels are picked; once F is at least `reach`; once the prediction is what
    the score wants (`flip`); once no player adds to F (`gain`); once the players after the first
    have reached less than `pace` each (in probability where F is log-odds, else in F); once what
    their curve, of probabilities, falls short of 1 by has added up to `short`. A search that may
    still raise that curve does not heed `short`."""

    budget: int | None = None
    area: float | None = None
    reach: float | None = None
    flip: bool = False
    gain: bool = False
    pace: float | None = None
    short: float | None = None

    def most(self, n_players: int) -> int:
        """Players at the most."""
        return n_players if self.budget is None else min(self.budget, n_players)

    def slow(self, value: SetFunction, scored: SetValues, picked: int) -> bool:
        """Whether so many players have fallen behind the pace; `scored`: F of them, one row."""
        return self.pace is not None and get_curve_height(value, scored) < self.pace * (picked - 1)


@dataclass(frozen=True, kw_only=True)
class SearchResult:
    """An order, a prefix of one where the search stopped. `path`: F after each of its players, None
    where the order is empty or the search did not see it; `singles`: F of each player alone, where
    it did; `details`: what a row says of how it was found."""

    order: list[int]
    path: SetValues | None = None
    singles: SetValues | None = None
    details: dict[str, Any] | None = None


class Search(Protocol):
    """A frozen dataclass."""

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """At the most, of all sets asked for."""
        ...

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Coroutine: ask for F of sets, return an order."""
        ...


class Walk:
    """Players picked one after the other until it is time to stop; `done` says that it is.
    `singles`: F of each player alone, where all were scored."""

    def __init__(self, value: SetFunction, game: Game, stop: Stop):
        self._stop, self._value = stop, value
        self._share_N = game.share_N.numpy()
        self._most = stop.most(game.n_players)
        self._area = self._short = 0.0
        self._now = -np.inf if value.start is None else value.start
        self.picked_N = np.zeros(game.n_players, dtype=bool)
        self.order: list[int] = []
        self._path: list[SetValues] = []
        self.singles: SetValues | None = None
        self.done = self._most == 0

    def fork(self) -> "Walk":
        """Another that has come as far."""
        other = copy(self)
        other.picked_N = self.picked_N.copy()
        other.order, other._path = list(self.order), list(self._path)
        return other

    @property
    def rest(self) -> np.ndarray:
        """Players not picked, ascending."""
        return (~self.picked_N).nonzero()[0]

    @property
    def left(self) -> int:
        """How many more may be picked."""
        return 0 if self.done else self._most - len(self.order)

    @property
    def value(self) -> float:
        """F of what is picked; of nobody before, or minus infinity where that has none."""
        return self._now

    @property
    def path(self) -> SetValues | None:
        """F after each pick, None before the first."""
        return SetValues.cat(self._path) if self._path else None

    def found(self, details: dict[str, Any] | None = None) -> SearchResult:
        """How far it has come."""
        return SearchResult(order=self.order, path=self.path, singles=self.singles, details=details)

    def scored(self, players: np.ndarray) -> Generator[Query, Any, SetValues]:
        """Coroutine: F of what is picked and each of these players."""
        scored = yield from self._value(build_candidate_sets(self.picked_N, players))
        if self.singles is None and not self.order and len(players) == len(self.picked_N):
            self.singles = scored
        return scored

    def pick(self, players: np.ndarray) -> Generator[Query, Any, tuple[int, SetValues]]:
        """Coroutine: take the best of these players; its place among them, and F with each."""
        scored = yield from self.scored(players)
        best = argmax_with_ties(scored.value_C, self._value.tie)
        self.take(int(players[best]), scored[best : best + 1])
        return best, scored

    def take(self, player: int, scored: SetValues) -> None:
        """Pick a player unless that is to be stopped before; `scored`: F with it, one row."""
        value, stop = float(scored.value_C.numpy()[0]), self._stop
        area = self._area + self._share_N[player]
        idle = stop.gain and value <= self._now + self._value.tie
        if self.done or idle or (stop.area is not None and area > stop.area + 1e-9):
            self.done = True
            return
        self.order.append(player)
        self.picked_N[player] = True
        self._path.append(scored)
        self._now, self._area = value, area
        flipped = stop.flip and bool(scored.reached_C[0])
        reached = stop.reach is not None and value >= stop.reach
        slow = stop.slow(self._value, scored, len(self.order))
        self.done = flipped or reached or slow or len(self.order) >= self._most
        if stop.short is not None:
            self._short += 1 - get_curve_height(self._value, scored)
            self.done = self.done or self._short >= stop.short

    def follow(self, order: Iterable[int], rows: Iterable[SetValues]) -> None:
        """Pick players whose order is known, until one of them is to stop; `rows`: F with each."""
        for player, scored in zip(order, rows, strict=True):
            self.take(player, scored)


def append_players(
    walk: Walk, value: SetFunction, tail: Sequence[int], n_players: int
) -> Generator[Query, Any, None]:
    """Coroutine: walk on to players whose order is known."""
    tail = list(tail)[: walk.left]
    if not tail:
        return
    sets_CN = build_prefix_coalitions([*walk.order, *tail], n_players)[-len(tail) :]
    scored = yield from value(sets_CN)
    walk.follow(tail, scored.rows)


def build_candidate_sets(picked_N: np.ndarray, candidates: np.ndarray) -> Tensor:
    """Sets (C, N): the picked players and one candidate each."""
    sets_CN = picked_N[None].repeat(len(candidates), 0)
    sets_CN[np.arange(len(candidates)), candidates] = True
    return torch.from_numpy(sets_CN)


def argmax_with_ties(value_C: Tensor, tie: float) -> int:
    """Index of the largest value; the lowest index among those within `tie` of it."""
    values = value_C.numpy()
    return int((values >= values[values.argmax()] - values.dtype.type(tie)).argmax())


def argsort_descending(value_C: Tensor) -> np.ndarray:
    """Indices by falling value; the lowest index first among equals."""
    return np.argsort(-value_C.numpy(), kind="stable")
