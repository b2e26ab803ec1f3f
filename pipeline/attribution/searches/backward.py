"""Backward elimination: start with all players and remove the least useful players first."""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, between, setting
from ...errors import UsageError
from ...inference.game import Game, Query
from ..scores import SetFunction, SetValues, compute_curve_drop
from .base import SearchResult, Stop
from .candidates import argsort_descending, build_candidate_sets
from .probes.kv_frozen import KvFrozen, run_with_probe
from .walk import Walk


@dataclass(frozen=True, kw_only=True)
class Backward(Component, place="search"):
    """Removes players from the full set in rounds, and returns them in the reverse order.

    This is recursive feature elimination (Guyon et al., 2002) with a fresh check of each removal.
    If the model is most confident about a part of the image, a forward search starts without any
    signal and can miss that part. Elimination finds it.

    A round scores the remaining set without each of its players, and shortlists the fraction
    `share` whose removal costs least. The best player is removed at once. Each other shortlisted
    player is evaluated again, and is removed only if it now costs no more than the last shortlisted
    player cost in the ranking, or less than `risk`. Many removals therefore share one ranking, but
    no removal relies on an outdated value.

    The first rounds are the most expensive. For a Vision Transformer, a `probe` can rank them.
    Every shortlisted player is then evaluated exactly, and it may cost only less than `risk`. If
    all of them cost more, the cheapest player is removed.
    """

    component_id: ClassVar[str] = "pipeline.searches.backward.Backward"

    version: ClassVar[int] = 2
    # The fraction of the remaining players that a round may remove. 0 removes one player per round.
    share: float = setting(0.4, between(0, 1))
    # The drop of the target's probability that a removal may always cause.
    risk: float = setting(0.0, at_least(0), later=True)
    # The estimator that ranks large rounds (needs masking=token_drop). null evaluates all players
    # exactly in every round.
    probe: KvFrozen | None = setting(None, later=True)
    # The probe ranks rounds with more than this number of players. Smaller rounds are exact.
    asked: int = setting(20, at_least(0), later=True)
    # A round that the probe ranked ends when the probability has changed by more than this. null
    # never ends a round early.
    moved: float | None = setting(None, at_least(0), later=True)

    def __post_init__(self):
        """Validate the settings. A probe must be a `KvFrozen`, or a subclass with `whole=0`."""
        super().__post_init__()
        if not isinstance(self.probe, KvFrozen | None):
            raise UsageError(
                "search.probe: Backward elimination cannot use this probe "
                f"({type(self.probe).__name__}). Use null, or set its _target_ to "
                "pixel_quorum.attribution.searches.probes.kv_frozen.KvFrozen or "
                "pixel_quorum.attribution.searches.probes.first_order.FirstOrder."
            )
        if self.probe is not None and self.probe.verifies_all(0):
            raise UsageError(
                "search.probe: Backward elimination needs a probe with whole=0. Use the search's "
                "setting `asked` to choose the rounds in which all regions are evaluated exactly."
            )

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes, which is several times the usual number.

        The bound assumes that each round removes only one player. The stopping conditions save
        nothing, because the order is built from its end.
        """
        n_sets = 1  # The full set.
        for n_remaining in range(2, n_players + 1):
            ranking_sets = max(n_remaining - 1, 2 if self._select_probe(n_remaining) else 1)
            n_sets += ranking_sets + self._get_shortlist_size(n_remaining)
        return per_set * n_sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Eliminate all players, and then apply the stopping conditions from the front."""
        walk = Walk(value, game, stop)
        yield from self.complete_walk(walk, value)
        return walk.build_result()

    def complete_walk(self, walk: Walk, set_function: SetFunction) -> Generator[Query, Any]:
        """Order the players that a walk has not picked, and append them until the walk stops."""
        tail, path = yield from self.order_players(~walk.picked_N, walk.picked_N, set_function)
        walk.follow(tail, path)

    def order_players(
        self, candidates_N: np.ndarray, fixed_N: np.ndarray, set_function: SetFunction
    ) -> Generator[Query, Any, tuple[list[int], list[SetValues]]]:
        """Return the candidates, the most important first, and the score after each of them.

        The players of `fixed_N` come before the candidates and stay in every set.
        """
        initial_N = candidates_N | fixed_N
        initial_value = yield from set_function(torch.from_numpy(initial_N[None]))
        state = _Elimination(set_function, removed_N=~initial_N, path=[initial_value])
        while len(remaining := np.flatnonzero(candidates_N & ~state.removed_N)) > 1:
            if probe := self._select_probe(len(remaining)):
                yield from self._run_estimated_round(state, remaining, probe)
            else:
                yield from self._run_exact_round(state, remaining)
        return [*remaining.tolist(), *state.removed[::-1]], state.path[::-1]

    def _run_exact_round(self, state: _Elimination, remaining: np.ndarray) -> Generator[Query, Any]:
        """Rank the removals exactly, and remove the best player and maybe others from `state`.

        Only the shortlist, which is the best fraction `share`, is considered. After the best
        player, each shortlisted player is evaluated again. It is removed only if it now costs
        nothing, no more than the last shortlisted player cost in the ranking, or less than `risk`.
        """
        values = yield from state.set_function(state.build_removal_sets(remaining))
        shortlist = self._shortlist_removals(values)
        min_gain = min(state.compute_gain(values[shortlist[-1:]]), 0.0)
        state.remove(int(remaining[shortlist[0]]), values[shortlist[:1]])
        for player in remaining[shortlist[1:]].tolist():
            after = yield from state.evaluate_removal(player)
            if self._is_acceptable(state, after, min_gain):
                state.remove(player, after)

    def _run_estimated_round(
        self, state: _Elimination, remaining: np.ndarray, probe: KvFrozen
    ) -> Generator[Query, Any]:
        """Rank the removals with the probe, and remove one or more players.

        Each shortlisted player is evaluated exactly, and is removed if it costs nothing or less
        than `risk`. If none qualifies, the cheapest is removed. The round ends early once the curve
        has changed by more than `moved` since the ranking.
        """
        evaluation = state.set_function(state.build_removal_sets(remaining))
        estimates = yield from run_with_probe(evaluation, probe)
        shortlist = self._shortlist_removals(estimates)
        value_at_ranking = state.path[-1]
        rejected: dict[int, SetValues] = {}
        for player in remaining[shortlist].tolist():
            if self.moved is not None and abs(state.compute_drop(value_at_ranking)) > self.moved:
                return
            after = yield from state.evaluate_removal(player)
            if self._is_acceptable(state, after, min_gain=0.0):
                state.remove(player, after)
            else:
                rejected[player] = after
        if len(rejected) == len(shortlist):
            cheapest = max(rejected, key=lambda player: float(rejected[player].score_C[0]))
            state.remove(cheapest, rejected[cheapest])

    def _shortlist_removals(self, values: SetValues) -> np.ndarray:
        """Return the rows of the removals that a round may apply, the highest value first."""
        # Among equal values the highest index goes first, so the final order has the lowest first.
        reversed_rows = argsort_descending(values.score_C[::-1])
        return len(values) - 1 - reversed_rows[: self._get_shortlist_size(len(values))]

    def _is_acceptable(self, state: _Elimination, after: SetValues, min_gain: float) -> bool:
        """Return whether a removal adds at least `min_gain` to the score or costs below `risk`."""
        if state.compute_gain(after) >= min_gain - state.set_function.tie:
            return True
        return state.compute_drop(after) < self.risk

    def _select_probe(self, n_remaining: int) -> KvFrozen | None:
        """Return the probe that ranks a round of this size, or None for an exact round."""
        return self.probe if n_remaining > self.asked else None

    def _get_shortlist_size(self, n_remaining: int) -> int:
        """Return how many players a round may remove. It is at least one, and never all players."""
        return min(max(1, round(self.share * n_remaining)), n_remaining - 1)


@dataclass
class _Elimination:
    """The state of a backward elimination.

    Attributes:
        removed_N: True for the players that are not in the current set.
        path: The score of the initial set, and then the score after each removal.
        removed: The removed players, in the order of their removal.
    """

    set_function: SetFunction
    removed_N: np.ndarray
    path: list[SetValues]
    removed: list[int] = field(default_factory=list)

    def build_removal_sets(self, players: np.ndarray) -> Tensor:
        """Build, for each of the players, the current set without that player (C, N)."""
        return ~build_candidate_sets(self.removed_N, players)

    def evaluate_removal(self, player: int) -> Generator[Query, Any, SetValues]:
        """Compute the score of the current set without one player."""
        remaining_1N = ~self.removed_N[None]
        remaining_1N[0, player] = False
        return self.set_function(torch.from_numpy(remaining_1N))

    def compute_gain(self, after: SetValues) -> float:
        """Return how much the score rises from the current set to another set."""
        return float(after.score_C[0] - self.path[-1].score_C[0])

    def compute_drop(self, after: SetValues) -> float:
        """Return how much the curve falls from the current set to another set."""
        return compute_curve_drop(self.set_function, self.path[-1], after)

    def remove(self, player: int, after: SetValues) -> None:
        """Remove a player from the current set, whose value becomes `after`."""
        self.removed_N[player] = True
        self.removed.append(player)
        self.path.append(after)


def require_backward(search: object, name: str) -> None:
    """Raise UsageError unless the search in the setting `name` is backward elimination."""
    if not isinstance(search, Backward):
        raise UsageError(
            f"{name}: This search must be backward elimination. Use "
            "{_target_: pixel_quorum.attribution.searches.backward.Backward}."
        )
