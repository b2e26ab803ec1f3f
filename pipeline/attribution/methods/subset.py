"""Combine a score and a search into an attribution method, such as MoXI or SMDL."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, setting, up_to
from ...errors import UsageError
from ...inference.game import Game, Objective, Outputs
from ...inference.game.cache import CoalitionCache
from ...inference.game.outputs import THRESHOLD_RULE
from ...inference.players import compute_assigned_values, compute_two_sided_values
from ...models import Model
from ..scores import Score, SetValues
from ..scores.submodular import Submodular
from ..scores.target import Target
from ..searches import Search, SearchResult, Stop
from .base import Attribution, Explanation, MethodCoroutine, get_explained_output


@dataclass(frozen=True, kw_only=True)
class Subset(Component):
    """Orders the players so that each prefix of the order is a set with a high score.

    Any score works with any search. MoXI (CVPR 2024, Algs. 1 and 2) is greedy search on the
    target's log-odds v. For insertion, argmax_b v(S + b) equals argmax_b [phi0(b) + I0(S, b)] of
    eqs. 4 and 7. For deletion, it picks argmin_b v(N - (S + b)) as in Algorithm 2. The
    decomposition that the paper prints as eq. 13 is not equivalent to that algorithm.

    The search ends as soon as any of the stopping conditions holds.
    """

    component_id: ClassVar[str] = "pipeline.methods.subset.Subset"

    searches = True
    has_separate_orders = False
    score: Score
    search: Search
    # full (rank all players) | flip (stop when the prediction reaches the score's goal) | budget
    stop: Literal["full", "flip", "budget"] = "full"
    budget: int | None = setting(None, at_least(0))  # The largest number of players to rank.
    gain: bool = False  # Also stop when no player increases the score.
    # The largest fraction of the pixels that the ranked players may cover.
    area: float | None = setting(None, up_to(1), later=True)
    reach: float | None = setting(None, later=True)  # Stop when the score reaches this value.

    def __post_init__(self):
        """Validate the settings, and raise UsageError if `stop=budget` has no positive `budget`."""
        super().__post_init__()
        if self.stop == "budget" and not self.budget:
            raise UsageError(
                f"budget={self.budget}: With stop=budget, the search needs a number of regions. "
                "Set budget=<players> to at least 1."
            )

    @property
    def explains(self) -> str:
        """The output that the score reads."""
        return get_explained_output(self.score)

    def of_model(self, model: Model) -> Mapping[str, str]:
        """Add to the fingerprint how a multi-label model's prediction stops the search."""
        return THRESHOLD_RULE if self.stop == "flip" and model.is_multi_label else {}

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives whose curves the score evaluates."""
        return self.score.objectives

    @property
    def scored(self) -> bool:
        """Whether players get scores. Scores need both the insertion and the deletion curve."""
        return len(self.objectives) > 1

    @property
    def has_interactions(self) -> bool:
        """Whether this is a search of MoXI or SMDL, whose rows always have interactions."""
        return isinstance(self.score, Target | Submodular)

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: the score's set-up plus the search."""
        setup_forwards, forwards_per_set = self.score.forwards(n_players)
        return setup_forwards + self.search.forwards(n_players, forwards_per_set, self._stop)

    def explain(self, game: Game) -> MethodCoroutine:
        """Return the search's order, with the model's outputs along it, for each objective.

        The order is incomplete, and may be empty, if a stopping condition ends the search.
        """
        # A one-sided search evaluates its last step although the game already holds that output.
        # Greedy search then costs n(n+1)/2 forward passes, which is how the papers count.
        is_two_sided = len(self.objectives) > 1
        cache = CoalitionCache()
        if is_two_sided:
            cache = CoalitionCache.from_ends(game.n_players, game.ends)
        set_function = yield from cache.serve(self.score.open(game))
        result = yield from cache.serve(self.search(set_function, game, self._stop))
        scores_N = _compute_player_scores(result, game)
        explanation: Explanation = {}
        for objective in self.objectives:
            path = _get_outputs(result.path, objective)
            singles = _get_outputs(result.singles, objective)
            explanation[objective] = Attribution(
                order=result.order,
                evaluations=cache.n_evaluated,
                scores_N=scores_N,
                path=path if result.order else game.ends[:0],
                singles_N=singles.value_C if singles and result.order else None,
                details=result.details,
            )
        return explanation

    @property
    def _stop(self) -> Stop:
        """The stopping conditions that the settings describe."""
        return Stop(
            budget=self.budget,
            area=self.area,
            reach=self.reach,
            flip=self.stop == "flip",
            gain=self.gain,
        )


def _compute_player_scores(result: SearchResult, game: Game) -> Tensor | None:
    """Derive a score for each player from both curves, or return None if a curve is missing."""
    path = result.path
    if path is None or path.shown is None or path.left is None:
        return None
    empty, full = game.ends.value_C
    insertion_G = _compute_sigmoid(np.concatenate([[float(empty)], path.shown.value_C]))
    deletion_G = _compute_sigmoid(np.concatenate([[float(full)], path.left.value_C]))
    values_G = compute_two_sided_values(insertion_G, deletion_G)
    return torch.from_numpy(compute_assigned_values(result.order, values_G, game.n_players))


def _compute_sigmoid(log_odds: np.ndarray) -> np.ndarray:
    """Convert log-odds to probabilities."""
    return 1 / (1 + np.exp(-log_odds))


def _get_outputs(set_values: SetValues | None, objective: Objective) -> Outputs | None:
    """Return the outputs with the sets visible (insertion) or hidden (deletion), or None.

    The result is None if these outputs were not evaluated.
    """
    if set_values is None:
        return None
    return set_values.shown if objective == "insertion" else set_values.left
