"""Phase-window search (PhaseWin, arXiv 2511.10914)."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np

from ...core.components.limits import Component, between, setting, up_to
from ...errors import UsageError
from ...inference.game import Game, Query
from ..scores import SetFunction, SetValues
from .base import SearchResult, Stop
from .candidates import argmax_with_ties, argsort_descending
from .walk import Walk, append_players


@dataclass(frozen=True, kw_only=True)
class PhaseWindow(Component, place="search"):
    """Picks several players from one evaluation of all candidates (PhaseWin, arXiv 2511.10914).

    Let F be the set function and S the picked players. A phase picks the best player and then
    computes the gain g(a) = F(S + a) - F(S) of every other player. Let G be the largest gain.
    Players with less than `prune` * G are set aside. The best players with at least `accept` * G
    form a window, and the phase evaluates only this window from then on. It picks all players at
    once whose gain is at least `accept` * G and at least `near` times the window's best gain.

    A phase ends when no player qualifies, or when the gains start to fall faster. With the previous
    gains g2 and g1, this means g1/g - g2/g1 > `bend`. When no player has a gain any more, one last
    evaluation orders the remaining players, with the pruned players at the end. The authors' random
    deferral of players is not implemented.

    `compares=values` follows the authors' code, which uses F(S + a) instead of the gain, picks in
    the order of the phase's first ranking, and can end a phase one player earlier. The values of
    whole sets differ little, so it often picks a whole window at once.
    """

    component_id: ClassVar[str] = "pipeline.searches.phase_window.PhaseWindow"

    window: float = setting(0.3, up_to(1))  # The size of the window, as a fraction of the players.
    # A player with less than this fraction of the largest gain is set aside.
    prune: float = setting(0.05, between(0, 1))
    # A player needs this fraction of the largest gain to be picked.
    accept: float = setting(0.6, up_to(1))
    # A player also needs this fraction of the window's best gain to be picked.
    near: float = setting(0.99, up_to(1))
    # A phase ends when the fall of the gains accelerates by more than this. null sets no limit.
    bend: float | None = 0.02
    # The player that ends a phase is still picked if it has this fraction of the previous gain.
    keep: float = 0.98
    # gains (as in the paper) | values (of whole sets, as in the authors' code)
    compares: Literal["gains", "values"] = setting("gains", later=True)

    def __post_init__(self):
        """Validate the settings, and raise UsageError if `prune` exceeds `accept`."""
        super().__post_init__()
        if self.prune > self.accept:
            raise UsageError(
                f"search.prune={self.prune}: The search would set aside regions that it accepts. "
                f"The value must be at most the search's setting accept={self.accept}."
            )

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes, reached if each phase picks one player.

        Such a phase evaluates all remaining players twice and one window without success. The last
        evaluation and the prefixes of the remaining players are added.
        """
        n_unranked = n_players - stop.count_max_picks(n_players)
        ranking_sets = n_players * (n_players + 1) - n_unranked * (n_unranked + 1)
        window_sets = n_players * self._get_window_size(n_players)
        return per_set * (ranking_sets + window_sets + 2 * n_players)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Run phases until no player has a gain, and then append the remaining players.

        A stopping condition can end the order at any point, so it may be incomplete.
        """
        walk = Walk(value, game, stop)
        pruned: set[int] = set()
        while not walk.done:
            can_continue = yield from self._run_phase(value, walk, pruned)
            if not can_continue:
                break
        if not walk.done:
            yield from _append_remaining(value, walk, pruned)
        return walk.build_result()

    def _run_phase(
        self, set_function: SetFunction, walk: Walk, pruned: set[int]
    ) -> Generator[Query, Any, bool]:
        """Run one phase, which extends `walk` and `pruned`, and return whether to run another.

        The result is False if no candidate is left or has a gain, or if the walk stops at the
        phase's first pick. True does not promise that the next phase picks a player.
        """
        candidates = _list_candidates(walk, pruned)
        if not len(candidates):
            return False
        values = yield from walk.evaluate_candidates(candidates)
        best = argmax_with_ties(values.value_C, set_function.tie)
        baseline = self._get_baseline(walk)
        if walk.order and float(values.value_C[best]) <= baseline + set_function.tie:
            return False
        walk.take(int(candidates[best]), values[best : best + 1])

        candidates = _list_candidates(walk, pruned)
        if walk.done or not len(candidates):
            return False
        values = yield from walk.evaluate_candidates(candidates)
        gain_C = self._compute_gains(values, walk)
        max_gain = float(gain_C.max())
        if max_gain <= set_function.tie:
            return False
        pruned.update(candidates[gain_C < self.prune * max_gain].tolist())
        min_gain = self.accept * max_gain
        ranked_rows = argsort_descending(values.value_C)
        accepted = candidates[ranked_rows[gain_C[ranked_rows] >= min_gain]]
        # The authors' code counts the phase's first player when it checks how fast the gains fall.
        previous_gains = [walk.value - baseline] if self.compares == "values" else []
        yield from self._pick_from_window(set_function, walk, accepted, min_gain, previous_gains)
        return True

    def _pick_from_window(
        self,
        set_function: SetFunction,
        walk: Walk,
        accepted: np.ndarray,
        min_gain: float,
        previous_gains: list[float],
    ) -> Generator[Query, Any]:
        """Extend `walk` from `accepted` until no gain reaches `min_gain` or gains fall faster.

        It also ends when the walk stops or `accepted` is used up. Only the first players of
        `accepted`, the window, are evaluated in a step. `previous_gains` is extended in place.
        """
        n_players = len(walk.picked_N)
        while not walk.done and len(accepted):
            window = accepted[: self._get_window_size(n_players)]
            if self.compares == "gains":
                window = np.sort(window)
            values = yield from walk.evaluate_candidates(window)
            gain_C = self._compute_gains(values, walk)
            qualifies_C = gain_C >= max(min_gain, self.near * float(gain_C.max()))
            if not qualifies_C.any():
                return
            if self.compares == "gains":
                rows = argsort_descending(values.value_C)[: int(qualifies_C.sum())]
            else:
                rows = qualifies_C.nonzero()[0]
            picks, ends_phase = self._select_until_bend(rows, gain_C, previous_gains)
            if picks:
                walk.take(int(window[picks[0]]), values[picks[:1]])
                yield from append_players(walk, set_function, window[picks[1:]].tolist(), n_players)
            if ends_phase:
                return
            accepted = accepted[~walk.picked_N[accepted]]

    def _select_until_bend(
        self, rows: np.ndarray, gain_C: np.ndarray, previous_gains: list[float]
    ) -> tuple[list[int], bool]:
        """Select rows until the gains start to fall faster, and append to `previous_gains`.

        The row that ends the phase is still selected if its gain is at least `keep` times the
        previous gain. Return the selected rows, and whether the phase ends.
        """
        selected: list[int] = []
        for row in rows:
            gain = float(gain_C[row])
            ends_phase = self._is_falling_faster(previous_gains, gain)
            if not ends_phase or gain >= self.keep * previous_gains[-1]:
                selected.append(int(row))
                previous_gains.append(gain)
            if ends_phase:
                return selected, True
        return selected, False

    def _get_baseline(self, walk: Walk) -> float:
        """Return the score from which gains are measured: the current score, or 0 for `values`."""
        return walk.value if self.compares == "gains" else 0.0

    def _compute_gains(self, values: SetValues, walk: Walk) -> np.ndarray:
        """Return each candidate's score minus the result of `_get_baseline`, in float64."""
        return values.value_C.double().numpy() - self._get_baseline(walk)

    def _is_falling_faster(self, previous_gains: list[float], gain: float) -> bool:
        """Return whether the ratio of successive gains has grown by more than `bend`."""
        if self.bend is None or len(previous_gains) < 2:
            return False
        return previous_gains[-1] / gain - previous_gains[-2] / previous_gains[-1] > self.bend

    def _get_window_size(self, n_players: int) -> int:
        """Return the number of players in the window, which is at least 1."""
        return max(1, int(self.window * n_players))


def _list_candidates(walk: Walk, pruned: set[int]) -> np.ndarray:
    """Return the players that are neither picked nor pruned, in ascending order."""
    return np.array([player for player in walk.rest if player not in pruned], dtype=np.int64)


def _append_remaining(
    set_function: SetFunction, walk: Walk, pruned: set[int]
) -> Generator[Query, Any]:
    """Rank the remaining players by one evaluation and append them, the pruned players last."""
    remaining = walk.rest
    values = yield from walk.evaluate_candidates(remaining)
    ranked = remaining[argsort_descending(values.value_C)].tolist()
    ranked.sort(key=lambda player: player in pruned)
    yield from append_players(walk, set_function, ranked, len(walk.picked_N))
