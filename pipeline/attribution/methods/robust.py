"""Find MoXI's orders under two maskings, so that they depend less on either of them."""

from collections.abc import Generator, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import numpy as np
import torch

from ...core.components.limits import Component, above, at_least, between, setting
from ...errors import UsageError
from ...inference.game import (
    OBJECTIVES,
    Coalitions,
    Game,
    Objective,
    Outputs,
    Query,
    VariantGameQuery,
)
from ...inference.game.cache import CoalitionCache
from ...inference.masking import Masking
from ...inference.masking.blur import Blur
from ...inference.masking.donors import Donors
from ...inference.players.regions import measure_borders
from ..scores import SetFunction
from ..scores.curve import get_curve_heights, get_probability
from ..searches import Stop
from ..searches.candidates import argmax_with_ties
from ..searches.walk import Walk, append_players
from .base import Attribution, Explanation, MethodCoroutine
from .fast import SCORES
from .lime import fit_ridge_regression

STRONG_BLUR = Blur(sigma=20.0, kernel=81)
"""A weaker blur leaves objects recognisable, so that hiding a player says little about it."""
SECOND_MASKING_SHARE = 0.62
"""The fraction of the random splits that are evaluated under the second masking."""
CLUMPING = 1.5
"""The weight of a player's neighbours in a random split. Clumps change the output the most."""
RIDGE_PENALTY = 0.5
"""The penalty of the regression, for each player."""
GREEDY_SHARE = 0.12
"""The fraction of an order's steps, from its start, that compare a shortlist."""
MIN_SPREAD = 1e-4
"""Scaling divides by at least this, so that it does not magnify rounding errors."""


@dataclass(frozen=True, kw_only=True)
class Robust(Component, place="moxi_robust"):
    """Finds insertion and deletion orders that also hold under maskings which it has not used.

    A first estimate of a player's importance comes from its own values, which the interactions need
    anyway: what it gains alone, and what the image loses without it. The search then splits the
    players into two random halves many times, and compares the halves under the run's masking or
    under `masking`. A regression on these differences corrects the estimate. An artefact of one
    masking, or of one set of visible players, thus counts little.

    The first steps of each order are greedy: they evaluate the `shortlist` that the importance
    proposes, and pick the player that is best under the run's masking. The other players follow by
    their importance. The curve and the interactions belong to the run's masking.
    """

    component_id: ClassVar[str] = "pipeline.attribution.methods.robust.RobustSplits"
    explains = "log_odds"

    searches = True
    scored = False
    has_interactions = True
    has_separate_orders = True
    objectives = OBJECTIVES

    masking: Masking = STRONG_BLUR  # The second masking.
    # The random splits for each player. A split takes two forward passes. With 0.9, 49 players take
    # 299 passes instead of 349, and the orders lose about 0.004 of quality under other maskings.
    samples: float = setting(1.4, above(0))
    # The weight of the mean importance of a player's neighbours.
    smoothing: float = setting(0.3, at_least(0))
    # The number of players that a greedy step compares under the run's masking.
    shortlist: int = setting(3, at_least(1))
    # A later player of the shortlist must improve the target's probability by more than this.
    margin: float = setting(0.02, between(0, 1))
    seed: int = 0  # The seed of the random splits.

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

    @property
    def searched_maskings(self) -> tuple[str, ...]:
        """The presets whose curves count as optimised, because they resemble `masking`."""
        return ("blur",) if isinstance(self.masking, Blur) else ()

    def most_forwards(self, n_players: int) -> int:
        """Return the forward passes of both orders, including their curves and own values."""
        # The own values answer the first step of an order, and give two points of its curve.
        n_rejected = (_count_greedy_steps(n_players) - 1) * (self.shortlist - 1)
        per_order = n_players + max(0, n_players - 3) + n_rejected
        # The second masking also evaluates its empty coalition.
        return 2 * per_order + 2 * sum(self._count_splits(n_players)) + 1

    def explain(self, game: Game) -> MethodCoroutine:
        """Estimate each player's importance once, and search an insertion and a deletion order."""
        return self._search_orders(game, self.objectives)

    def explain_objective(
        self, game: Game, objective: Objective
    ) -> Generator[Query, Any, Attribution]:
        """Search the order of one objective."""
        return (yield from self._search_orders(game, [objective]))[objective]

    def _search_orders(self, game: Game, objectives: Sequence[Objective]) -> MethodCoroutine:
        cache = CoalitionCache.from_ends(game.n_players, game.ends)
        importance_N = yield from cache.serve(self._estimate_importance(game))

        explanation: Explanation = {}
        n_counted = 0
        for objective in objectives:
            attribution = yield from cache.serve(self._pick_players(game, objective, importance_N))
            # The costs of the two rows add up, so only the first row counts the shared passes.
            explanation[objective] = replace(attribution, evaluations=cache.n_evaluated - n_counted)
            n_counted = cache.n_evaluated
        return explanation

    def _count_splits(self, n_players: int) -> tuple[int, int]:
        """Count the random halvings of the players for the run's masking and for `masking`."""
        n_splits = max(2, round(self.samples * n_players))
        n_second = round(SECOND_MASKING_SHARE * n_splits)
        return n_splits - n_second, n_second

    def _estimate_importance(self, game: Game) -> Generator[Query, Any, np.ndarray]:
        """Return a score for each player (N,), from its own values and from the random splits."""
        own_N = yield from _measure_own_values(game.n_players)
        neighbours_NN, rng = _build_neighbour_means(game), game.rng(self.seed)
        counts = self._count_splits(game.n_players)
        splits, residuals, slopes = [], [], []
        for masking, n_splits in zip((None, self.masking), counts, strict=True):
            side_CN = _draw_splits(rng, n_splits, neighbours_NN)
            difference_C = yield from _compare_halves(side_CN, masking)
            # The own values count as far as they predict the differences under this masking.
            predicted_C = side_CN @ own_N
            slope = max(0, predicted_C @ difference_C) / max(predicted_C @ predicted_C, MIN_SPREAD)
            splits.append(side_CN)
            residuals.append(difference_C - slope * predicted_C)
            slopes.append(slope)
        correction_N = _fit_smooth_weights(np.vstack(splits), np.hstack(residuals), neighbours_NN)
        importance_N = np.average(slopes, weights=counts) * own_N + correction_N
        return importance_N + self.smoothing * neighbours_NN @ importance_N

    def _pick_players(
        self, game: Game, objective: Objective, importance_N: np.ndarray
    ) -> Generator[Query, Any, Attribution]:
        """Take the greedy steps of an order, and append the other players by their importance."""
        set_function = yield from SCORES[objective].open(game)
        walk = Walk(set_function, game, Stop())
        ranked = np.argsort(-importance_N, kind="stable")
        for _ in range(_count_greedy_steps(game.n_players)):
            yield from self._take_best(walk, set_function, ranked[: self.shortlist])
            ranked = ranked[ranked != walk.order[-1]]
        yield from append_players(walk, set_function, ranked.tolist(), game.n_players)
        steps = walk.path
        assert steps is not None
        path = steps.shown if objective == "insertion" else steps.left
        return Attribution(order=walk.order, evaluations=0, path=path)

    def _take_best(
        self, walk: Walk, set_function: SetFunction, shortlist: np.ndarray
    ) -> Generator[Query, Any]:
        """Pick the earliest player of a shortlist that is within the margin of the best."""
        values = yield from walk.evaluate_candidates(shortlist)
        is_probability = get_probability(set_function, values[:1]) is not None
        height_C = get_curve_heights(set_function, values.rows)
        best = argmax_with_ties(height_C, self.margin if is_probability else set_function.tie)
        walk.take(int(shortlist[best]), values[best : best + 1])


def _count_greedy_steps(n_players: int) -> int:
    return max(1, round(GREEDY_SHARE * n_players))


def _measure_own_values(n_players: int) -> Generator[Query, Any, np.ndarray]:
    """Return the sum of what each player gains alone and loses alone, both standardised."""
    alone_NN = torch.eye(n_players, dtype=torch.bool)
    outputs: Outputs = yield Coalitions(torch.cat([alone_NN, ~alone_NN]))
    shown_N, hidden_N = outputs.value_C.double().numpy().reshape(2, -1)
    return _standardise(shown_N) - _standardise(hidden_N)


def _draw_splits(rng: np.random.Generator, n_splits: int, neighbours_NN: np.ndarray) -> np.ndarray:
    """Draw splits (C, N) into two equal halves, marked 1 and -1. An odd player is marked 0."""
    n_players = len(neighbours_NN)
    noise_CN = rng.standard_normal((n_splits, n_players))
    rank_CN = (noise_CN + CLUMPING * noise_CN @ neighbours_NN.T).argsort().argsort()
    return np.sign(rank_CN - (n_players - 1) / 2)


def _compare_halves(
    side_CN: np.ndarray, masking: Masking | None
) -> Generator[Query, Any, np.ndarray]:
    """Return how much more the first half of each split gives than the second, scaled to about 1.

    The interactions within pairs of players cancel in this difference. The masking None is the
    run's.
    """
    query = Coalitions(torch.from_numpy(np.vstack([side_CN > 0, side_CN < 0])))

    def ask(game: Game) -> Generator[Query, Outputs, Outputs]:
        return (yield query)

    # Opening the other game evaluates its empty coalition.
    outputs: Outputs = yield (
        query if masking is None else VariantGameQuery(ask, masking=masking, sets=query.sets + 1)
    )
    first_C, second_C = outputs.value_C.double().numpy().reshape(2, -1)
    difference_C = first_C - second_C
    return difference_C / max(np.sqrt(np.mean(difference_C**2)), MIN_SPREAD)


def _fit_smooth_weights(x_CN: np.ndarray, y_C: np.ndarray, neighbours_NN: np.ndarray) -> np.ndarray:
    """Fit a ridge regression whose prior gives neighbouring players similar weights (N,)."""
    n_players = len(neighbours_NN)
    basis_NN = np.eye(n_players) + neighbours_NN
    basis_NN /= np.linalg.norm(basis_NN) / np.sqrt(n_players)
    x, y = torch.from_numpy(x_CN @ basis_NN), torch.from_numpy(y_C)
    coefficient_N = fit_ridge_regression(x, y, torch.ones_like(y), RIDGE_PENALTY * n_players)
    return basis_NN @ coefficient_N.numpy()


def _build_neighbour_means(game: Game) -> np.ndarray:
    """Build the matrix (N, N) that averages each player's neighbours by their shared borders."""
    length_NN = np.zeros((game.n_players, game.n_players))
    if game.regions_HW is not None:
        first_E, second_E, length_E = measure_borders(game.regions_HW.numpy())
        length_NN[first_E, second_E] = length_NN[second_E, first_E] = length_E
    return length_NN / np.maximum(length_NN.sum(1, keepdims=True), 1)


def _standardise(values: np.ndarray) -> np.ndarray:
    return (values - values.mean()) / max(values.std(), MIN_SPREAD)
