"""Screened greedy search: a cheap probe ranks the candidates, and exact evaluations decide."""

import math
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
from scipy.special import erf

from ...core.components.limits import Component, at_least, inside, setting
from ...inference.game import Game, Outputs, Query
from ...inference.players import build_prefix_coalitions
from ..scores import SetFunction, SetValues, get_curve_slope
from ..scores.curve import compute_sigmoid
from .base import SearchResult, Stop
from .candidates import argmax_with_ties, argsort_descending, build_candidate_sets
from .probe_error import ProbeErrorFilter
from .probes.base import Probe
from .probes.stale import Stale
from .walk import Walk


@dataclass(frozen=True, kw_only=True)
class Screened(Component, place="search"):
    """Approximates greedy search by verifying only the most promising candidates of each step.

    To verify a candidate means to compute the exact score of the picked set with that candidate
    added. The expected value of a candidate is the probe's estimate, corrected by the probe's
    earlier errors (`ProbeErrorFilter`). A step verifies the candidates with the largest expected
    improvement first. It ends when all unverified candidates together are expected to improve on
    the best verified candidate by at most `risk`.

    While the prediction is saturated, the search takes several of the top-ranked players at once
    without comparing candidates. It still evaluates the curve. The result's `details["tail"]` is
    the number of players before this final stretch began, or None if there is no such stretch.

    Each step has the weight 1/n in the AUC, so `risk` is also about the size of the lost AUC.
    """

    component_id: ClassVar[str] = "pipeline.searches.screened.Screened"

    version: ClassVar[int] = 2
    probe: Probe = field(default_factory=Stale)  # The estimator that ranks the candidates.
    # The expected loss of the target's probability that a step may accept.
    risk: float = setting(0.01, at_least(0))
    verify: int = setting(2, at_least(1))  # The number of candidates that are verified at a time.
    most: int = setting(8, at_least(1))  # The largest number of candidates verified in a step.
    # From this probability on (1 minus it for deletion), several players are taken at once without
    # verification. null disables this shortcut.
    saturated: float | None = setting(0.99, inside(0.5, 1))
    # The number of consecutive saturated steps before the shortcut starts, and the number of
    # players that it takes at once.
    patience: int = setting(3, at_least(1))
    # The largest number of forward passes for the whole order. One per player and the probe's
    # passes are always used. null uses as many as risk requires.
    sets: int | None = setting(None, at_least(1), later=True)

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes, for exact evaluations and for the probe."""
        n_steps = stop.count_max_picks(n_players)
        verified_sets = sum(
            self._count_max_verified(step, n_players - step) for step in range(n_steps)
        )
        discarded_sets = n_steps if self.saturated else 0
        probe_sets = self.probe.forwards(n_steps)
        n_sets = verified_sets + discarded_sets + probe_sets
        if self.sets is not None:
            n_sets = min(n_sets, max(self.sets, n_steps + probe_sets))
        return per_set * n_sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Pick one player per step, or several players while the prediction is saturated."""
        walk = Walk(value, game, stop)
        estimator = self.probe.open(value, game)
        budget = SetBudget(self.sets, walk.n_picks_left + self.probe.forwards(walk.n_picks_left))
        # Fresh estimates have other errors than outdated estimates. The second filter therefore
        # follows only the steps with fresh estimates, and it resets the first filter at each one.
        errors = ProbeErrorFilter(game.n_players)
        fresh_errors = ProbeErrorFilter(game.n_players)
        n_saturated_steps = 0
        tail_start = None
        while not walk.done:
            takes_shortcut = n_saturated_steps >= self.patience and budget.spare >= 1
            estimate_C = yield from estimator(walk, ask=not takes_shortcut)
            filters = [errors, fresh_errors] if estimator.renewed else [errors]
            if walk.order:
                for error_filter in filters:
                    error_filter.advance(estimate_C + error_filter.mean_N[walk.rest])
            if estimator.renewed:
                errors.copy_estimate_from(fresh_errors)

            if takes_shortcut:
                if tail_start is None:
                    tail_start = len(walk.order)
                expected_C = estimate_C + errors.mean_N[walk.rest]
                is_still_saturated = yield from self._take_while_saturated(
                    walk, value, expected_C, budget
                )
                if not is_still_saturated:
                    n_saturated_steps = 0
            else:
                tail_start = None
                picked = yield from self._verify_and_pick(walk, value, estimate_C, filters, budget)
                n_saturated_steps = n_saturated_steps + 1 if self._is_saturated(picked) else 0
        return walk.build_result(None if self.saturated is None else {"tail": tail_start})

    def _verify_and_pick(
        self,
        walk: Walk,
        set_function: SetFunction,
        estimate_C: np.ndarray,
        filters: list[ProbeErrorFilter],
        budget: SetBudget,
    ) -> Generator[Query, Any, SetValues]:
        """Verify promising candidates, append the best to `walk`, and return its score.

        The first of `filters` corrects the estimates. All filters observe the exact values.
        """
        candidates = walk.rest
        step = len(walk.order)
        max_verified = int(min(self._count_max_verified(step, len(candidates)), 1 + budget.spare))
        chunk_size = max_verified if self.probe.verifies_all(step) else self.verify
        errors = filters[0]
        estimate_N = np.zeros(len(walk.picked_N))
        estimate_N[candidates] = estimate_C
        unverified_N = ~walk.picked_N
        verified: dict[int, SetValues] = {}
        best_score, slope = -math.inf, 1.0
        while (n_allowed := max_verified - len(verified)) > 0:
            (unverified,) = unverified_N.nonzero()
            # The priority is the expected value at first, and then the expected improvement.
            priority_C = (estimate_N + errors.mean_N)[unverified]
            if verified:
                std_C = errors.get_std(unverified)
                priority_C = compute_expected_improvement(priority_C, std_C, best_score)
                if slope * sum(priority_C.tolist()) <= self.risk:
                    break
            players = _select_highest(unverified, priority_C, min(chunk_size, n_allowed))
            values = yield from set_function(build_candidate_sets(walk.picked_N, players))
            for player, point in zip(players.tolist(), values.rows, strict=True):
                score = point.score_C.item()
                for error_filter in filters:
                    error_filter.observe_player(player, score - estimate_N.item(player))
                if score > best_score:
                    best_score, slope = score, get_curve_slope(set_function, point)
                unverified_N[player] = False
                verified[player] = point
        budget.spend(len(verified), n_picked=1)
        return _take_best(walk, verified, set_function.tie)

    def _take_while_saturated(
        self, walk: Walk, set_function: SetFunction, expected_C: np.ndarray, budget: SetBudget
    ) -> Generator[Query, Any, bool]:
        """Take the next top-ranked players for as long as the prediction stays saturated.

        Return whether the prediction stayed saturated for all these players, or the walk has ended.
        """
        ranked = walk.rest[np.argsort(-expected_C, kind="stable")]
        players = ranked[: int(min(self.patience, walk.n_picks_left, budget.spare))].tolist()
        prefixes_CN = build_prefix_coalitions([*walk.order, *players], len(walk.picked_N))
        values = yield from set_function(prefixes_CN[-len(players) :])
        points = values.rows
        is_saturated = [self._is_saturated(point) for point in points]
        n_taken = is_saturated.index(False) if False in is_saturated else len(players)
        budget.spend(len(players), n_picked=n_taken)
        walk.follow(players[:n_taken], points[:n_taken])
        return walk.done or n_taken == len(players)

    def _count_max_verified(self, step: int, n_candidates: int) -> int:
        """Return how many candidates a step may verify if the `sets` limit does not apply."""
        return n_candidates if self.probe.verifies_all(step) else min(self.most, n_candidates)

    def _is_saturated(self, point: SetValues) -> bool:
        """Return whether the target is nearly certain with the set, and nearly gone without it.

        Only the sides that the score evaluates are checked. The result is False if `saturated` is
        None, and for a scalar output, which has no level of certainty.
        """
        shown, left = point.shown, point.left
        if self.saturated is None or any(x is not None and x.is_scalar for x in (shown, left)):
            return False
        is_sufficient = shown is None or _get_first_probability(shown) >= self.saturated
        return is_sufficient and (
            left is None or _get_first_probability(left) <= 1 - self.saturated
        )


def _get_first_probability(outputs: Outputs) -> float:
    """Return the target's probability in the first row."""
    return compute_sigmoid(outputs.value_array_C.item(0))


def _select_highest(players: np.ndarray, priority_C: np.ndarray, count: int) -> np.ndarray:
    """Return the players with the highest priorities in their given order. The first wins a tie."""
    if count == 1:
        index = int(priority_C.argmax())
        return players[index : index + 1]
    return players[np.sort(argsort_descending(priority_C)[:count])]


def _take_best(walk: Walk, verified: dict[int, SetValues], tie: float) -> SetValues:
    """Append the player with the highest value, and return that value. The lowest index wins."""
    players = sorted(verified)
    score_C = np.concatenate([verified[player].score_C for player in players])
    best = players[argmax_with_ties(score_C, tie)]
    walk.take(best, verified[best])
    return verified[best]


class SetBudget:
    """Counts in `spare` how many optional sets a search may still evaluate.

    One set per player and the probe's passes are always required. If `max_sets` is None, `spare` is
    infinite.
    """

    def __init__(self, max_sets: int | None, n_required: int):
        self.spare = np.inf if max_sets is None else max(max_sets - n_required, 0)

    def spend(self, n_sets: int, *, n_picked: int) -> None:
        """Subtract a step's optional sets. One set per picked player was required anyway."""
        self.spare -= n_sets - n_picked


def compute_expected_improvement(mean_C: np.ndarray, std_C: np.ndarray, best: float) -> np.ndarray:
    """Compute E[max(x - best, 0)] for normally distributed values x."""
    std_C = np.maximum(std_C, 1e-12)
    z_C = (mean_C - best) / std_C
    density_C = np.exp(-0.5 * z_C**2) / math.sqrt(2 * math.pi)
    cumulative_C = 0.5 * (1 + erf(z_C * math.sqrt(0.5)))
    return std_C * (density_C + z_C * cumulative_C)
