"""Find MoXI's orders under two maskings in turn, so that they depend less on either of them."""

from collections.abc import Generator, Sequence
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Any, ClassVar

import numpy as np
import torch

from ...core.components import get_component_name
from ...core.components.limits import Component, at_least, between, setting
from ...errors import UsageError
from ...inference.game import (
    OBJECTIVES,
    Coalitions,
    Game,
    Objective,
    Outputs,
    Query,
    VariantGameQuery,
    count_coalitions,
)
from ...inference.game.cache import cache_coalitions
from ...inference.masking import Masking
from ...inference.masking.blur import Blur
from ...inference.masking.donors import Donors
from ...inference.players.regions import measure_borders
from ..scores import SetFunction, SetValues
from ..scores.curve import get_curve_height, get_probability
from ..scores.target import Target
from ..searches import Stop
from ..searches.candidates import build_candidate_sets
from ..searches.walk import Walk
from .base import Attribution, Explanation, MethodCoroutine
from .lime import fit_ridge_regression

ELIMINATED_SHARE = 0.33
"""The fraction of the visible players that the search for insertion hides in one round."""

RIDGE_PENALTY = 2.0
MIN_SPREAD = 1e-4
"""Standardising divides by at least this, so that it does not magnify rounding errors."""

HIDING_SIGNS: dict[Objective, int] = {"insertion": 1, "deletion": -1}
"""Insertion hides players so that the target stays high, and deletion so that it falls."""


@dataclass(frozen=True, kw_only=True)
class Robust(Component, place="moxi_robust"):
    """Finds insertion and deletion orders that also hold under maskings which it has not used.

    Both searches start from the whole image and hide players. Deletion hides the most important
    players first. Insertion hides the least important players first, and reverses that order.

    A player's importance has three parts, which are each measured under the run's masking and under
    `masking`. The first is its coefficient in a regression on random coalitions, as in LIME. The
    second is a running sum of how much the target's log-odds fall without it, which each round of
    the search measures anew, under the two maskings in turn. The third is a part of its neighbours'
    importance. An artefact of one masking, or of one set of visible players, thus counts little.
    Each step evaluates the `shortlist` that the importance proposes, and hides the player that is
    best under the run's masking. The curve and the interactions belong to that masking.
    """

    component_id: ClassVar[str] = "pipeline.attribution.methods.robust.Robust"
    explains = "log_odds"

    searches = True
    scored = False
    has_interactions = True
    has_separate_orders = True
    objectives = OBJECTIVES

    masking: Masking = field(default_factory=Blur)  # The second masking.
    samples: int = setting(2, at_least(1))  # The random coalitions per player under each masking.
    prior: float = setting(2.0, at_least(0))  # The weight of the regression's coefficients.
    # The weight that the running sum of a player gives to the previous round.
    memory: float = setting(0.6, between(0, 1))
    # The weight of the mean importance of a player's neighbours.
    smoothing: float = setting(0.7, at_least(0))
    # The largest number of players that are compared under the run's masking for one step.
    shortlist: int = setting(4, at_least(1))
    # A later player of the shortlist must improve the target's probability by more than this.
    margin: float = setting(0.03, between(0, 1))
    seed: int = 0  # The seed of the random coalitions.

    def __post_init__(self):
        """Validate the settings. Only a run's own maskings are given donor images."""
        super().__post_init__()
        if isinstance(self.masking, Donors):
            raise UsageError(
                "moxi_robust.masking: The second masking of this search cannot be donors. Use "
                "masking=donors for the run instead."
            )

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The maskings that the search uses besides the run's masking."""
        return (self.masking,)

    def most_forwards(self, n_players: int) -> int:
        """Return the forward passes of both orders if every step compares a whole shortlist."""
        return self._count_forwards(n_players, self.shortlist)

    def usual_forwards(self, n_players: int) -> int:
        """Estimate the forward passes of both orders. Many steps accept their first player."""
        return self._count_forwards(n_players, min(self.shortlist, 2))

    def explain(self, game: Game) -> MethodCoroutine:
        """Estimate each player's importance once, and search an insertion and a deletion order."""
        return self._search_orders(game, self.objectives)

    def explain_objective(
        self, game: Game, objective: Objective
    ) -> Generator[Query, Any, Attribution]:
        """Search the order of one objective."""
        return (yield from self._search_orders(game, [objective]))[objective]

    def _search_orders(self, game: Game, objectives: Sequence[Objective]) -> MethodCoroutine:
        if self.masking == game.masking:
            raise UsageError(
                f"moxi_robust.masking: The search needs two maskings, but the run's masking is "
                f"{get_component_name(self.masking)} as well. Use another masking for the run, "
                "such as masking=zero."
            )
        prior_N, n_sampled = yield from count_coalitions(self._fit_prior(game))
        first_round = self._measure_round(np.zeros(game.n_players), np.arange(game.n_players), None)
        running_N, n_measured = yield from count_coalitions(first_round)

        explanation: Explanation = {}
        for objective in objectives:
            search = self._hide_players(game, objective, prior_N, running_N)
            cached_search = cache_coalitions(search, game.n_players, game.ends)
            attribution, n_forwards = yield from count_coalitions(cached_search)
            # The costs of the two rows add up, so only the first row counts the shared passes.
            evaluations = n_forwards + (0 if explanation else n_sampled + n_measured)
            explanation[objective] = replace(attribution, evaluations=evaluations)
        return explanation

    def _fit_prior(self, game: Game) -> Generator[Query, Any, np.ndarray]:
        """Return the standardised coefficients of one regression on both maskings' log-odds."""
        shape = (2, self.samples * game.n_players, game.n_players)
        coalitions_2CN = torch.from_numpy(game.rng(self.seed).random(shape) < 0.5)
        values = []
        for masking, coalitions_CN in zip((None, self.masking), coalitions_2CN, strict=True):
            outputs: Outputs = yield _ask_under(masking, Coalitions(coalitions_CN))
            values.append(_standardise(outputs.value_C.double().numpy()))
        y_C = torch.from_numpy(np.concatenate(values))
        x_CN = coalitions_2CN.flatten(0, 1).double()
        coefficient_N = fit_ridge_regression(x_CN, y_C, torch.ones_like(y_C), RIDGE_PENALTY)
        return _standardise(coefficient_N.numpy())

    def _hide_players(
        self, game: Game, objective: Objective, prior_N: np.ndarray, running_N: np.ndarray
    ) -> Generator[Query, Any, Attribution]:
        """Hide all players in rounds. `running_N` is the first round, under the run's masking."""
        sign = HIDING_SIGNS[objective]
        set_function = yield from Target(visible="others", sign=sign).open(game)
        walk = Walk(set_function, game, Stop())
        maskings, neighbours_NN = cycle((self.masking, None)), build_neighbour_means(game)
        for n_steps in _plan_rounds(game.n_players, objective):
            if walk.order:
                running_N = yield from self._measure_round(running_N, walk.rest, next(maskings))
            own_N = self.prior * prior_N + running_N
            importance_N = own_N + self.smoothing * neighbours_NN @ own_N
            for _ in range(n_steps):
                ranked = walk.rest[np.argsort(sign * importance_N[walk.rest], kind="stable")]
                yield from self._take_best(walk, set_function, ranked[: self.shortlist])

        assert walk.path is not None and walk.path.left is not None
        if objective == "deletion":
            return Attribution(order=walk.order, evaluations=0, path=walk.path.left)
        # Inserting k players in the reverse order shows what hiding n - k players has left.
        inner_path = walk.path.left[np.arange(game.n_players - 1)[::-1].copy()]
        path = Outputs.cat([inner_path, game.ends[1:]])
        return Attribution(order=walk.order[::-1], evaluations=0, path=path)

    def _measure_round(
        self, running_N: np.ndarray, visible: np.ndarray, masking: Masking | None
    ) -> Generator[Query, Any, np.ndarray]:
        """Hide each visible player under a masking (None is the run's), and return the new sums."""
        hidden_N = np.ones(len(running_N), dtype=bool)
        hidden_N[visible] = False
        query = Coalitions(~build_candidate_sets(hidden_N, visible))
        outputs: Outputs = yield _ask_under(masking, query)
        fall_C = -_standardise(outputs.value_C.double().numpy())
        updated_N = running_N.copy()
        updated_N[visible] = fall_C + self.memory * running_N[visible]
        return updated_N

    def _take_best(
        self, walk: Walk, set_function: SetFunction, shortlist: np.ndarray
    ) -> Generator[Query, Any]:
        """Hide the best player of a shortlist. The comparison ends once no player can win."""
        best: tuple[int, SetValues] | None = None
        height_to_beat = -np.inf
        for player in shortlist.tolist():
            values = yield from walk.evaluate_candidates(np.array([player]))
            height = get_curve_height(set_function, values)
            is_probability = get_probability(set_function, values) is not None
            if best is None or height > height_to_beat:
                best = player, values
                height_to_beat = height + (self.margin if is_probability else set_function.tie)
            if is_probability and height_to_beat >= 1:
                break
        assert best is not None
        walk.take(*best)

    def _count_forwards(self, n_players: int, per_step: int) -> int:
        """Count the forward passes of both orders if each step compares `per_step` players."""
        # Each query under the second masking also evaluates its empty coalition.
        total = (2 * self.samples + 1) * n_players + 1
        for objective in self.objectives:
            hidden_R = np.cumsum(_plan_rounds(n_players, objective))[:-1]
            total += int((n_players - hidden_R + 1).sum()) + per_step * n_players
        return total


def _plan_rounds(n_players: int, objective: Objective) -> list[int]:
    """Return how many players each round hides. The rounds are short where the curve is steep."""
    plan: list[int] = []
    while (n_visible := n_players - sum(plan)) > 0:
        if objective == "insertion":
            n_steps = max(1, round(ELIMINATED_SHARE * n_visible))
        else:
            n_steps = 3 + 2 * sum(plan)
        plan.append(n_visible if n_visible - n_steps <= 1 else n_steps)
    return plan


def build_neighbour_means(game: Game) -> np.ndarray:
    """Build the matrix (N, N) that averages each player's neighbours by their shared borders."""
    length_NN = np.zeros((game.n_players, game.n_players))
    if game.regions_HW is not None:
        first_E, second_E, length_E = measure_borders(game.regions_HW.numpy())
        length_NN[first_E, second_E] = length_NN[second_E, first_E] = length_E
    return length_NN / np.maximum(length_NN.sum(1, keepdims=True), 1)


def _standardise(values: np.ndarray) -> np.ndarray:
    return (values - values.mean()) / max(values.std(), MIN_SPREAD)


def _ask_under(masking: Masking | None, query: Coalitions) -> Query:
    """Build the query for some coalitions under another masking, or with None under the run's."""
    if masking is None:
        return query

    def ask(game: Game) -> Generator[Query, Outputs, Outputs]:
        return (yield query)

    # Opening the other game evaluates its empty coalition.
    return VariantGameQuery(ask, masking=masking, sets=query.sets + 1)
