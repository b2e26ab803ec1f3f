"""Find an image's evidence and its removal set with few forward passes.

Both searches are coroutines that yield the queries of a game. They rank candidates with estimates,
which the model's fast copy gives if there is one. A set is returned only after the model itself has
confirmed it, so an error of an estimate can make a set larger, but never invalid.
"""

import math
from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import median
from typing import Any, NamedTuple

import numpy as np
import torch

from ...inference.game import Coalitions, Outputs, Query
from ..fast_copies.copies import ReducedPrecisionQuery

type SearchCoroutine[Result] = Generator[
    Query | ReducedPrecisionQuery | PairedFillQuery, Any, Result
]
"""A coroutine that yields queries about the game of one image, and returns a result."""

TIE = 1e-5
"""Values this close are equal, so that rounding differences between batches change no choice."""
MAX_LOG_ODDS = 1e4
"""Log-odds are limited to this magnitude, so that their differences are finite."""
EVIDENCE_TOLERANCE = 0.6
"""The model is asked to confirm evidence even if the estimate of its logit is this much too low."""
REMOVAL_MARGIN = 0.5
"""An estimate counts as a changed prediction only if the target's logit is this much too low.

Pruning selects the sets whose errors favour them, so without a margin few sets would be confirmed.
"""
REMOVAL_PRUNING_PASSES = 16
"""The number of forward passes that are spent on making a removal set smaller."""


class Reading(NamedTuple):
    """The model's output for one set of visible players.

    Attributes:
        log_odds: The log-odds of the class that is explained.
        prediction: The class with the largest logit.
        deficit: The largest logit minus the logit of the class that is explained.
    """

    log_odds: float
    prediction: int
    deficit: float

    @property
    def probability(self) -> float:
        """The probability of the class that is explained."""
        odds = math.exp(-abs(self.log_odds))
        return (1 if self.log_odds >= 0 else odds) / (1 + odds)


class FoundSet(NamedTuple):
    """A set that the model itself has confirmed.

    Attributes:
        players: The players, in the order in which the search chose them.
        reading: The output with only these players (evidence), or without them (removal set). Of
            two fills, it is that of the less favourable one.
    """

    players: list[int]
    reading: Reading


@dataclass(frozen=True, kw_only=True)
class Rule:
    """The conditions under which the model's output counts as giving a class.

    Attributes:
        target: The class.
        min_probability: The probability that evidence must reach.
        min_log_odds: The log-odds that evidence must reach too.
        whole_log_odds: The log-odds of the prediction for the whole image.
        is_multi_label: Whether every class with a probability above 0.5 is predicted, instead of
            the class with the largest logit.
    """

    target: int
    min_probability: float
    min_log_odds: float = -math.inf
    whole_log_odds: float = 0.0
    is_multi_label: bool = False

    @property
    def has_log_odds(self) -> bool:
        """Whether evidence has log-odds to reach."""
        return math.isfinite(self.min_log_odds)

    def raise_log_odds(self, start: float, share: float) -> Rule:
        """Return a rule whose log-odds lie a share of the way from `start` to the whole image's."""
        return replace(self, min_log_odds=start + share * (self.whole_log_odds - start))

    def is_predicted(self, reading: Reading, bonus: float = 0.0) -> bool:
        """Check whether the model predicts the target.

        `bonus` is at least 0, and is first added to the target's logit.
        """
        if self.is_multi_label:
            return reading.log_odds + bonus > 0
        return reading.prediction == self.target or reading.deficit < bonus

    def is_evidence(self, reading: Reading, bonus: float = 0.0) -> bool:
        """Check whether the model predicts the target with the required probability and log-odds.

        `bonus` is at least 0, and is first added to the target's logit.
        """
        raised = reading._replace(log_odds=reading.log_odds + bonus)
        return (
            self.is_predicted(reading, bonus)
            and raised.probability >= self.min_probability
            and raised.log_odds >= self.min_log_odds
        )


class PairedFillQuery(NamedTuple):
    """A query that is to be answered under the other of the two fills of a search."""

    query: Query | ReducedPrecisionQuery


class _Goal(NamedTuple):
    """What a set must achieve.

    Attributes:
        list_visible: Returns the players that the model sees for a set.
        is_reached: Decides by the model's own output.
        seems_reached: Decides by an estimate.
        max_pruning_passes: The forward passes that pruning may use. None tries every player.
        is_exact: Whether the model itself takes the place of the fast copy.
        is_evidence: Whether the set is evidence, which may have to hold under a paired fill.
    """

    list_visible: Callable[[list[int]], list[int]]
    is_reached: Callable[[Reading], bool]
    seems_reached: Callable[[Reading], bool]
    max_pruning_passes: int | None = None
    is_exact: bool = False
    is_evidence: bool = True


class Effort(NamedTuple):
    """The numbers of candidates that the greedy search for evidence tries.

    Attributes:
        first: The players that are tried alone.
        group: The players that are tried alone before the search checks whether it has finished.
        again: The players with the largest earlier gains, which each later step tries again.
        fresh: The players that each later step tries for the first time.
        steps: The number of greedy steps.
    """

    first: int
    group: int
    again: int
    fresh: int
    steps: int


def choose_effort(n_players: int, *, has_heatmap: bool) -> Effort:
    """Choose how many candidates to try. The numbers were tuned for 49 players.

    With a heatmap, the search starts from its hottest players. Without one, it starts from all.
    """
    if has_heatmap:
        first = max(20, math.ceil(0.4 * n_players))
        return Effort(first=first, group=4, again=6, fresh=3, steps=max(7, n_players // 10))
    return Effort(first=n_players, group=n_players, again=16, fresh=0, steps=20)


def to_readings(outputs: Outputs) -> list[Reading]:
    """Convert the answer to a query into one reading for each coalition.

    The classes of the outputs must be the explained class and then `PREDICTED_CLASS`.
    """
    log_odds = outputs.value_C.clamp(-MAX_LOG_ODDS, MAX_LOG_ODDS).tolist()
    deficits = (outputs.logits_CT[:, -1] - outputs.logits_CT[:, 0]).tolist()
    return list(map(Reading, log_odds, outputs.prediction_C.tolist(), deficits, strict=True))


def build_query(sets: Sequence[Collection[int]], n_players: int) -> Coalitions:
    """Build the query for the model's outputs when only some players are visible."""
    coalitions_CN = np.zeros((len(sets), n_players), bool)  # NumPy indexes faster than PyTorch.
    for coalition_N, players in zip(coalitions_CN, sets, strict=True):
        coalition_N[list(players)] = True
    return Coalitions(torch.from_numpy(coalitions_CN))


class SetSearch:
    """The searches for one class in one image. No set of players is evaluated twice.

    Args:
        n_players: The number of players of the image.
        rule: The class, and the conditions on its evidence.
        heat: A heatmap's value for each player, or None if there is no usable heatmap.
        has_fast_copy: Whether `ReducedPrecisionQuery` is answered by an approximate, faster model.
        has_paired_fill: Whether evidence must also meet the rule under a second fill, for which
            the search then yields `PairedFillQuery`.

    Example:
        >>> search = SetSearch(49, Rule(target=0, min_probability=0.45))
        >>> evidence = drive_coroutine(search.find_evidence(max_size=25), answer_query)
    """

    def __init__(
        self,
        n_players: int,
        rule: Rule,
        heat: Sequence[float] | None = None,
        *,
        has_fast_copy: bool = False,
        has_paired_fill: bool = False,
    ):
        self._players = range(n_players)
        self._rule = rule
        self._heat_order = None if heat is None else _rank(dict(enumerate(heat)))
        self._has_fast_copy = has_fast_copy
        self._effort = choose_effort(n_players, has_heatmap=heat is not None)
        self._has_paired_fill = has_paired_fill
        self._tolerance = EVIDENCE_TOLERANCE if has_fast_copy else 0.0
        # The keys are the visible players, and whether the fast copy and the paired fill were used.
        self._readings: dict[tuple[frozenset[int], bool, bool], Reading] = {}

    @property
    def has_heatmap(self) -> bool:
        """Whether a heatmap guides the searches."""
        return self._heat_order is not None

    @property
    def evaluations(self) -> int:
        """The number of forward passes so far, of the model and of its fast copy together."""
        return len(self._readings)

    def find_evidence(self, max_size: int) -> SearchCoroutine[FoundSet | None]:
        """Find a small set of players that alone meets the rule.

        The search is greedy, but a step tries only the players that gained most when they were last
        tried, and a few new players. If the greedy steps fail, it starts again from the other end,
        with the most promising players and then with all players. Players that have become
        unnecessary are dropped at the end.

        The result has at least one player, or is None if the search finds no set.
        """
        picked: list[int] = []
        gains: dict[int, float] = {}
        picked_log_odds = None
        for _ in range(min(self._effort.steps, max_size)):
            log_odds: dict[int, float] = {}
            for candidates in self._choose_candidates(picked, gains):
                sets = [[*picked, new] for new in candidates]
                readings = yield from self._read_evidence(sets, self._may_be_evidence)
                tried = dict(zip(candidates, readings, strict=True))
                if evidence := (yield from self._finish_evidence(picked, tried)):
                    return evidence
                log_odds |= {player: reading.log_odds for player, reading in tried.items()}
            # A single player gains what it has over a typical player, not over the blank image.
            base = median(log_odds.values()) if picked_log_odds is None else picked_log_odds
            gains |= {player: value - base for player, value in log_odds.items()}
            (best,) = _rank(log_odds, 1)
            picked.append(best)
            picked_log_odds = log_odds[best]
            del gains[best]
        order = self._heat_order or [*picked, *_rank(gains)]
        for start in (order[:max_size], order):
            evidence = yield from self._shrink_evidence(start)
            if evidence and len(evidence.players) <= max_size:
                return evidence
        return None

    def find_removal(self, evidence: Sequence[int] = ()) -> SearchCoroutine[FoundSet | None]:
        """Find a small set of players without which the model no longer predicts the target.

        Players are removed in a fixed order until the prediction changes. Then players are put
        back where that keeps the change. The order starts with the evidence, and follows
        the heatmap or else the value of each player alone.

        The result has at least one player, or is None if the search finds no set.
        """
        ranking = self._heat_order
        if ranking is None:
            singles = yield from self._read([[player] for player in self._players])
            ranking = _rank({player: single.log_odds for player, single in enumerate(singles)})
        order = list(dict.fromkeys([*evidence, *ranking]))
        margin = REMOVAL_MARGIN if self._has_fast_copy else 0.0
        goal = _Goal(
            list_visible=lambda removed: sorted(set(self._players).difference(removed)),
            is_reached=lambda reading: not self._rule.is_predicted(reading),
            seems_reached=lambda reading: not self._rule.is_predicted(reading, margin),
            max_pruning_passes=REMOVAL_PRUNING_PASSES,
            is_evidence=False,
        )
        removal = yield from self._shrink_prefix(order, goal)
        if self._has_fast_copy and removal and len(removal.players) == len(order):
            # If the classes are nearly tied in the blank image, no set can reach the margin.
            goal = goal._replace(seems_reached=goal.is_reached, is_exact=True)
            removal = yield from self._shrink_prefix(order, goal)
        return removal

    def _choose_candidates(self, picked: list[int], gains: Mapping[int, float]) -> list[list[int]]:
        """Return the players that the next greedy step tries, in groups that are tried in turn."""
        effort = self._effort
        tried = {*picked, *gains}
        untried = [player for player in self._heat_order or self._players if player not in tried]
        if picked:
            groups = [_rank(gains, effort.again), untried[: effort.fresh]]
        else:
            first = untried[: effort.first]
            groups = [first[i : i + effort.group] for i in range(0, len(first), effort.group)]
        return [group for group in groups if group]

    def _finish_evidence(
        self, picked: list[int], tried: Mapping[int, Reading]
    ) -> SearchCoroutine[FoundSet | None]:
        """Return confirmed evidence if one of the tried players completes the picked players."""
        promising = {
            player: reading.log_odds
            for player, reading in tried.items()
            if self._may_be_evidence(reading)
        }
        if not promising:
            return None
        players = [*picked, *_rank(promising, 1)]
        goal = _Goal(list, self._rule.is_evidence, self._rule.is_evidence)
        sets = yield from self._prune(players, goal)
        return (yield from self._confirm_smallest(sets, goal))

    def _shrink_evidence(self, order: list[int]) -> SearchCoroutine[FoundSet | None]:
        """Return evidence among some players if they are evidence together, or else None."""
        (reading,) = yield from self._read_evidence([order], self._rule.is_evidence, is_exact=True)
        if not self._rule.is_evidence(reading):
            return None
        # The estimates of similar sets share much of their error.
        (estimate,) = yield from self._read_evidence([order], self._may_be_evidence)
        bonus = max(0.0, reading.log_odds - estimate.log_odds)
        goal = _Goal(list, self._rule.is_evidence, partial(self._rule.is_evidence, bonus=bonus))
        return (yield from self._shrink_prefix(order, goal))

    def _shrink_prefix(self, order: list[int], goal: _Goal) -> SearchCoroutine[FoundSet | None]:
        """Find a short prefix of an order that reaches a goal by bisection, and prune it."""
        too_short, long_enough = 0, len(order)
        while long_enough - too_short > 1:
            size = (too_short + long_enough) // 2
            if (yield from self._try_set(order[:size], goal)):
                long_enough = size
            else:
                too_short = size
        longer_prefixes = [order[:size] for size in range(len(order), long_enough, -1)]
        pruned = yield from self._prune(order[:long_enough], goal)
        return (yield from self._confirm_smallest(longer_prefixes + pruned, goal))

    def _prune(self, players: list[int], goal: _Goal) -> SearchCoroutine[list[list[int]]]:
        """Drop the players that the goal does not need, and return all sets along the way.

        The last player is what reached the goal, so it is kept. The others are tried from the end.
        With limited passes, they are tried in groups that grow while they can be dropped. The last
        set is the smallest.
        """
        sets = [players]
        untried = players[-2::-1]
        streak = n_tries = 0
        while untried and n_tries != goal.max_pruning_passes:
            group = untried[: max(1, streak) if goal.max_pruning_passes else 1]
            smaller = [player for player in sets[-1] if player not in group]
            n_tries += 1
            if (yield from self._try_set(smaller, goal)):
                sets.append(smaller)
                untried, streak = untried[len(group) :], streak + len(group)
            else:  # A single player is needed. The players of a larger group are tried again.
                untried, streak = untried[1:] if len(group) == 1 else untried, 0
        return sets

    def _confirm_smallest(
        self, sets: list[list[int]], goal: _Goal
    ) -> SearchCoroutine[FoundSet | None]:
        """Return a late one of ever smaller sets for which the model itself reaches the goal.

        After each failure the search goes back twice as far, and it ends with the first set.
        """
        index, stride = len(sets) - 1, 1
        while True:
            reading = yield from self._read_set(sets[index], goal._replace(is_exact=True))
            if goal.is_reached(reading):
                return FoundSet(sets[index], reading)
            if index == 0:
                return None
            index, stride = max(0, index - stride), 2 * stride

    def _try_set(self, players: list[int], goal: _Goal) -> SearchCoroutine[bool]:
        """Check a set against a goal with the fast copy, or in fp32 if `goal.is_exact`."""
        return goal.seems_reached((yield from self._read_set(players, goal)))

    def _read_set(self, players: list[int], goal: _Goal) -> SearchCoroutine[Reading]:
        """Return the output by which a goal judges a set."""
        sets = [goal.list_visible(players)]
        if goal.is_evidence:
            passes = goal.is_reached if goal.is_exact else goal.seems_reached
            (reading,) = yield from self._read_evidence(sets, passes, is_exact=goal.is_exact)
        else:
            (reading,) = yield from self._read(sets, is_exact=goal.is_exact)
        return reading

    def _may_be_evidence(self, reading: Reading) -> bool:
        """Return whether an estimate is close enough to evidence to ask the model itself."""
        return self._rule.is_evidence(reading, self._tolerance)

    def _read_evidence(
        self,
        sets: Sequence[list[int]],
        passes: Callable[[Reading], bool],
        *,
        is_exact: bool = False,
    ) -> SearchCoroutine[list[Reading]]:
        """Return the reading of each set, or its reading under the paired fill if that is worse.

        Only the sets that pass the caller's test under the first fill are evaluated twice.
        """
        readings = yield from self._read(sets, is_exact=is_exact)
        if not self._has_paired_fill:
            return readings
        promising = [index for index, reading in enumerate(readings) if passes(reading)]
        paired = yield from self._read(
            [sets[index] for index in promising], is_exact=is_exact, is_paired=True
        )
        for index, other in zip(promising, paired, strict=True):
            readings[index] = min(
                readings[index],
                other,
                key=lambda reading: (self._rule.is_evidence(reading), reading.log_odds),
            )
        return readings

    def _read(
        self, sets: Sequence[list[int]], *, is_exact: bool = False, is_paired: bool = False
    ) -> SearchCoroutine[list[Reading]]:
        """Return the output for each visible set, from the fast copy unless `is_exact` is set."""
        is_estimate = self._has_fast_copy and not is_exact
        keys = [(frozenset(players), is_estimate, is_paired) for players in sets]
        if missing := [key for key in keys if key not in self._readings]:
            coalitions = build_query([players for players, *_ in missing], len(self._players))
            query = ReducedPrecisionQuery(coalitions) if is_estimate else coalitions
            outputs = yield PairedFillQuery(query) if is_paired else query
            self._readings.update(zip(missing, to_readings(outputs), strict=True))
        return [self._readings[key] for key in keys]


def _rank(values: Mapping[int, float], count: int | None = None) -> list[int]:
    """Return the players with the largest values, the largest first. The lowest index wins ties."""
    remaining = dict(values)
    ranked: list[int] = []
    while remaining and len(ranked) != count:
        threshold = max(remaining.values()) - TIE
        ranked.append(min(player for player, value in remaining.items() if value >= threshold))
        del remaining[ranked[-1]]
    return ranked
