"""Screened greedy search: a probe ranks the candidates, exact evaluation decides among the first.

A step verifies candidates, who may improve on the best so far the most first, until all others
together are expected to improve on it by no more than `risk`. What they are expected to be worth is
the probe's word, corrected by what it was wrong by (`ProbeError`). While the prediction is
saturated nobody is verified but the first of all, several steps at once; the curve is evaluated all
the same."""

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
import torch

from pipeline.components.limits import Component, at_least, inside, setting
from pipeline.game import Game, Query
from pipeline.players import build_prefix_coalitions
from pipeline.scores import SetFunction, SetValues, get_curve_slope
from pipeline.searches import SearchResult, Stop, Walk, argmax_with_ties, build_candidate_sets
from pipeline.searches.probes import Probe
from pipeline.searches.probes.stale import Stale

SHARED_VARIANCE_FRACTION = 0.3
"""Share of a movement's variance that all players have in common."""


PACE = 16
"""Candidates verified in a step from which on the variance follows them at its full pace."""


class ProbeErrorFilter:
    """How wrong a probe is about each player of an image: a random walk, observed at exact
    evaluations (a Kalman filter). From step to step errors move by a variance that is learned from
    how far verified candidates were off; a share of it is common to all, so that those verified say
    something about the others. What has not been looked at for long is known the least.

    Values are in units of F; F of candidates is the probe's and `mean_N`."""

    def __init__(self, n_players: int):
        self.mean_N = np.zeros(n_players)
        self._cov_NN = np.zeros((n_players, n_players))
        self._shape_NN = np.full((n_players, n_players), SHARED_VARIANCE_FRACTION)
        np.fill_diagonal(self._shape_NN, 1)
        self._rate: float | None = None
        self._off: list[float] = []

    def get_std(self, players: np.ndarray) -> np.ndarray:
        """Standard deviations."""
        return np.sqrt(np.maximum(self._cov_NN[players, players], 0))

    def advance(self, expected_C: np.ndarray) -> None:
        """On to the next step. `expected_C`: of its candidates; at first they are thought to move
        by as much as they differ."""
        if self._rate is None:
            self._rate = float(np.var(expected_C)) + 1e-9
        elif self._off:
            share = min(len(self._off) / PACE, 1) / 2
            self._rate *= float(np.clip(np.mean(self._off), 0.1, 10)) ** share
        self._off.clear()
        self._cov_NN += self._rate * self._shape_NN

    def copy_estimate_from(self, other: "ProbeErrorFilter") -> None:
        """Think what another thinks; what movements are like stays its own."""
        self.mean_N, self._cov_NN = other.mean_N.copy(), other._cov_NN.copy()

    def observe(self, players: np.ndarray, wrong_C: np.ndarray) -> None:
        """What the probe is wrong by, of some."""
        for player, wrong in zip(players, wrong_C, strict=True):
            surprise, variance = wrong - self.mean_N[player], self._cov_NN[player, player]
            if variance > 1e-12:
                self._off.append(surprise**2 / variance)
                share_N = self._cov_NN[:, player] / variance
                self.mean_N += share_N * surprise
                self._cov_NN -= np.outer(share_N, self._cov_NN[player])
            self.mean_N[player] = wrong
            self._cov_NN[player] = self._cov_NN[:, player] = 0


@dataclass(frozen=True, kw_only=True)
class Screened(Component, place="search"):
    """What is said in the target's probability is in F where F is no log-odds. As every step weighs
    1/n in the area under the curve, `risk` is of the size of the area lost. `details` say after how
    many players the `tail` began, from where on nobody was verified; None: nowhere."""

    component_id: ClassVar[str] = "pipeline.searches.screened.Screened"

    version: ClassVar[int] = 2
    probe: Probe = field(default_factory=Stale)
    # of the target's probability, that a step may be expected to lose
    risk: float = setting(0.01, at_least(0))
    verify: int = setting(2, at_least(1))  # players verified at a time
    most: int = setting(8, at_least(1))  # in a step
    # probability (deletion: 1 minus it) from which on several are taken at once, unverified; null:
    # never
    saturated: float | None = setting(0.99, inside(0.5, 1))
    # steps in a row that are saturated before, and so many are taken
    patience: int = setting(3, at_least(1))
    # forwards of a whole order at the most, one for each player and the probe's looks at the least;
    # null: as many as risk asks for
    sets: int | None = setting(None, at_least(1), later=True)

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """A step's candidates, and the probe's looks."""
        rests = {step: n_players - step for step in range(stop.most(n_players))}
        whole = self.probe.verifies_all
        sets = sum(rest if whole(step) else min(self.most, rest) for step, rest in rests.items())
        wasted, looks = len(rests) if self.saturated else 0, self.probe.forwards(len(rests))
        most = sets + wasted + looks
        if self.sets is not None:
            most = min(most, max(self.sets, len(rests) + looks))
        return per_set * most

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Pick one player a step, or several where nothing is left to win."""
        walk, look = Walk(value, game, stop), self.probe.open(value, game)
        purse = SetBudget(self.sets, walk.left + self.probe.forwards(walk.left))
        doubt, of_passes = ProbeErrorFilter(game.n_players), ProbeErrorFilter(game.n_players)
        calm, tail = 0, None
        while not walk.done:
            strides = calm >= self.patience and purse.spare >= 1
            base_C = yield from look(walk, ask=not strides)
            doubts = [doubt, of_passes] if look.renewed else [doubt]
            if walk.order:
                for one in doubts:
                    one.advance(base_C + one.mean_N[walk.rest])
            if look.renewed:
                doubt.copy_estimate_from(of_passes)
            if strides:
                tail = len(walk.order) if tail is None else tail
                ranked = np.argsort(-(base_C + doubt.mean_N[walk.rest]), kind="stable")
                stays = yield from self._stride(walk, value, walk.rest[ranked], purse)
                calm = calm if stays else 0
                continue
            scored = yield from self._step(walk, value, base_C, doubts, purse)
            calm, tail = calm + 1 if self._is_saturated(scored) else 0, None
        details = None if self.saturated is None else {"tail": tail}
        return walk.found(details)

    def _step(
        self,
        walk: Walk,
        value: SetFunction,
        base_C: np.ndarray,
        doubts: list[ProbeErrorFilter],
        purse: "SetBudget",
    ) -> Generator[Query, Any, SetValues]:
        """Verify until the others are not worth it; pick; F with the picked. The first of `doubts`
        is believed, all of them see what is verified."""
        rest, doubt = walk.rest, doubts[0]
        whole = self.probe.verifies_all(len(walk.order))
        most = int(min(len(rest) if whole else self.most, len(rest), 1 + purse.spare))
        open_C, parts = np.ones(len(rest), dtype=bool), []
        order: list[np.ndarray] = []
        while (left := most - int((~open_C).sum())) > 0:
            hope_C = base_C + doubt.mean_N[rest]
            if parts:
                best = max(parts, key=lambda part: float(part.value_C.max()))
                best = best[(at := int(best.value_C.argmax())) : at + 1]
                hope_C = compute_expected_improvement(
                    hope_C, doubt.get_std(rest), float(best.value_C[0])
                )
                if get_curve_slope(value, best) * hope_C[open_C].sum() <= self.risk:
                    break
            ranked = np.argsort(-np.where(open_C, hope_C, -np.inf), kind="stable")
            chunk = np.sort(ranked[: left if whole else min(self.verify, left)])
            part = yield from value(build_candidate_sets(walk.picked_N, rest[chunk]))
            for one in doubts:
                one.observe(rest[chunk], part.value_C.numpy() - base_C[chunk])
            open_C[chunk] = False
            parts.append(part)
            order.append(chunk)
        places = np.concatenate(order)
        purse.pay(len(places), picked=1)
        by_place = np.argsort(places, kind="stable")
        scored, players = SetValues.cat(parts)[by_place], rest[places[by_place]]
        first = argmax_with_ties(scored.value_C, value.tie)
        walk.take(int(players[first]), scored[first : first + 1])
        return scored[first : first + 1]

    def _stride(
        self, walk: Walk, value: SetFunction, ranked_C: np.ndarray, purse: "SetBudget"
    ) -> Generator[Query, Any, bool]:
        """Take the next of these players while the prediction stays saturated; whether it did."""
        next_ones = ranked_C[: int(min(self.patience, walk.left, purse.spare))].tolist()
        sets_CN = build_prefix_coalitions([*walk.order, *next_ones], len(walk.picked_N))[
            -len(next_ones) :
        ]
        scored = yield from value(sets_CN)
        stays = [self._is_saturated(one) for one in scored.rows]
        taken = stays.index(False) if False in stays else len(stays)
        purse.pay(len(stays), picked=taken)
        walk.follow(next_ones[:taken], scored.rows[:taken])
        return walk.done or taken == len(stays)

    def _is_saturated(self, scored: SetValues) -> bool:
        if self.saturated is None:
            return False
        shown, left = scored.shown, scored.left
        enough = shown is None or float(shown.probability_C[0]) >= self.saturated
        return enough and (left is None or float(left.probability_C[0]) <= 1 - self.saturated)


class SetBudget:
    """Sets to `spare` beside those that must be: one for each player to come, the probe's looks."""

    def __init__(self, sets: int | None, must: int):
        self.spare = np.inf if sets is None else max(sets - must, 0)

    def pay(self, sets: int, *, picked: int) -> None:
        """For sets that so many players were picked from."""
        self.spare -= sets - picked


def compute_expected_improvement(
    mean_C: np.ndarray, spread_C: np.ndarray, best: float
) -> np.ndarray:
    """E max(x - best, 0) of normal x (C,): what is hoped for of each."""
    safe_C = np.maximum(spread_C, 1e-12)
    z_C = (mean_C - best) / safe_C
    density_C = np.exp(-(z_C**2) / 2) / np.sqrt(2 * np.pi)
    return safe_C * (density_C + z_C * torch.special.ndtr(torch.from_numpy(z_C)).numpy())
