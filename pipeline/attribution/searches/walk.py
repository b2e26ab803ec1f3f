"""Build an order one player at a time, and apply the stopping conditions after each player."""

from collections.abc import Generator, Iterable, Sequence
from copy import copy
from typing import Any

import numpy as np

from ...inference.game import Game, Query
from ...inference.players import build_prefix_coalitions
from ..scores import SetFunction, SetValues, get_curve_height
from .base import SearchResult, Stop
from .candidates import argmax_with_ties, build_candidate_sets

AREA_TOLERANCE = 1e-9
"""Allows for rounding errors when the players' fractions of the pixels are summed."""


class Walk:
    """The state of a search that appends players to its order until a stopping condition holds.

    Args:
        value: The set function.
        game: The image's game.
        stop: The stopping conditions.

    Attributes:
        order: The picked players, in the order in which they were picked.
        picked_N: True for the picked players.
        singles: The score of each player alone, or None until all single players have been
            evaluated together.
        done: Whether the search must stop.
    """

    def __init__(self, value: SetFunction, game: Game, stop: Stop):
        self._set_function = value
        self._stop = stop
        self._area_N = game.share_N.numpy()
        self._max_picks = stop.count_max_picks(game.n_players)
        self._picked_area = 0.0
        self._shortfall = 0.0
        self._current_value = -np.inf if value.start is None else value.start
        self._path: list[SetValues] = []
        self.picked_N = np.zeros(game.n_players, dtype=bool)
        self.order: list[int] = []
        self.singles: SetValues | None = None
        self.done = self._max_picks == 0

    def fork(self) -> Walk:
        """Return an independent copy that continues from the same state."""
        branch = copy(self)
        branch.picked_N = self.picked_N.copy()
        branch.order = list(self.order)
        branch._path = list(self._path)
        return branch

    @property
    def rest(self) -> np.ndarray:
        """The players that are not picked, in ascending order."""
        return (~self.picked_N).nonzero()[0]

    @property
    def n_picks_left(self) -> int:
        """The largest number of players that may still be picked."""
        return 0 if self.done else self._max_picks - len(self.order)

    @property
    def value(self) -> float:
        """The score of the picked players. It is -inf for an empty set that has no score."""
        return self._current_value

    @property
    def path(self) -> SetValues | None:
        """The score after each pick, or None before the first pick."""
        return SetValues.cat(self._path) if self._path else None

    def build_result(self, details: dict[str, Any] | None = None) -> SearchResult:
        """Package the current state as the result of the search.

        Args:
            details: Facts about the search to store in the result row.

        Returns:
            The order so far and the values along it. The order is this walk's own list, not a copy.
        """
        return SearchResult(order=self.order, path=self.path, singles=self.singles, details=details)

    def evaluate_candidates(self, players: np.ndarray) -> Generator[Query, Any, SetValues]:
        """Score the picked set with each candidate added, without picking a candidate.

        If the candidates are all single players, the result is also stored in `singles`.

        Args:
            players: The candidates.

        Yields:
            The queries of the set function.

        Returns:
            One value for each candidate.
        """
        values = yield from self._set_function(build_candidate_sets(self.picked_N, players))
        if self.singles is None and not self.order and len(players) == len(self.picked_N):
            self.singles = values
        return values

    def pick(self, players: np.ndarray) -> Generator[Query, Any, tuple[int, SetValues]]:
        """Evaluate the candidates, and append the best candidate with `take`.

        A stopping condition may prevent the pick. The result is the same in that case.

        Args:
            players: The candidates. The earliest candidate wins a tie.

        Yields:
            The queries of the set function.

        Returns:
            The index of the best candidate within `players`, and the values of all candidates.
        """
        values = yield from self.evaluate_candidates(players)
        best = argmax_with_ties(values.score_C, self._set_function.tie)
        self.take(int(players[best]), values[best : best + 1])
        return best, values

    def take(self, player: int, scored: SetValues) -> None:
        """Append a player unless a stopping condition forbids it, and update `done`.

        Args:
            player: The player to append.
            scored: The score of the picked set with this player added.
        """
        stop = self._stop
        new_value = float(scored.score_C[0])
        new_area = self._picked_area + self._area_N[player]
        has_no_gain = stop.gain and new_value <= self._current_value + self._set_function.tie
        is_too_large = stop.area is not None and new_area > stop.area + AREA_TOLERANCE
        if self.done or has_no_gain or is_too_large:
            self.done = True
            return
        self.order.append(player)
        self.picked_N[player] = True
        self._path.append(scored)
        self._current_value = new_value
        self._picked_area = new_area
        if stop.short is not None:
            self._shortfall += 1 - get_curve_height(self._set_function, scored)
        self.done = self._should_stop_after(scored)

    def _should_stop_after(self, latest: SetValues) -> bool:
        """Return whether a stopping condition holds after a pick that led to `latest`."""
        stop = self._stop
        return (
            (stop.flip and bool(latest.reached_C[0]))
            or (stop.reach is not None and self._current_value >= stop.reach)
            or stop.is_too_slow(self._set_function, latest, len(self.order))
            or len(self.order) >= self._max_picks
            or (stop.short is not None and self._shortfall >= stop.short)
        )

    def follow(self, order: Iterable[int], rows: Iterable[SetValues]) -> None:
        """Append players whose order and values are known, until a stopping condition holds.

        Args:
            order: The players to append.
            rows: The score after each of these players.
        """
        for player, point in zip(order, rows, strict=True):
            self.take(player, point)


def append_players(
    walk: Walk, set_function: SetFunction, tail: Sequence[int], n_players: int
) -> Generator[Query, Any]:
    """Append players whose order is known but whose values are not, until the walk stops.

    Args:
        walk: The walk to extend.
        set_function: The set function.
        tail: The players to append, in order.
        n_players: The number of players of the image.

    Yields:
        The queries of the set function, which evaluate all new prefixes at once.
    """
    tail = list(tail)[: walk.n_picks_left]
    if not tail:
        return
    prefixes_CN = build_prefix_coalitions([*walk.order, *tail], n_players)[-len(tail) :]
    values = yield from set_function(prefixes_CN)
    walk.follow(tail, values.rows)
