"""KernelSHAP (Lundberg & Lee, NeurIPS 2017)."""

from dataclasses import dataclass
from itertools import combinations
from math import comb
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import MAX_SAMPLES, between, setting
from ...inference.game import Game, Read
from .base import MethodCoroutine, ScoringMethod
from .sampling import build_explanation, evaluate_unique_coalitions

OVERSAMPLING_FACTOR = 4
"""The number of draws for each coalition that is needed, because some draws are duplicates."""


@dataclass(frozen=True, kw_only=True)
class KernelShap(ScoringMethod, place="kernel_shap"):
    """Estimates Shapley values by a weighted linear regression on coalitions.

    KernelSHAP (Lundberg & Lee, NeurIPS 2017) finds the values phi that minimise

        sum_S w(S) [v(S) - v(empty) - sum_{i in S} phi_i]^2

    subject to sum_i phi_i = v(N) - v(empty). A coalition of size s has the weight
    w(S) = (n - 1) / (C(n, s) s (n - s)). See `sample_weighted_coalitions` for the sampling.
    """

    component_id: ClassVar[str] = "pipeline.methods.kernel_shap.KernelShap"

    # The largest number of coalitions. If it covers all coalitions, the values are exact.
    forwards: int = setting(1000, between(2, MAX_SAMPLES))
    read: Read = "log_odds"  # The explained output: log_odds | probability | logit
    seed: int = 0  # The seed of the sampled coalitions.

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: `forwards`, but at most 2^n_players - 2."""
        return min(self.forwards, 2**n_players - 2)

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by Shapley values that a regression estimates from coalitions."""
        empty, full = game.ends.reading(self.read).tolist()
        if game.n_players == 1:
            return build_explanation(torch.tensor([full - empty], dtype=torch.float64), 0)
        rng = game.rng(self.seed)
        coalitions_CN, weight_C = sample_weighted_coalitions(game.n_players, self.forwards, rng)
        value_C, n_forwards = yield from evaluate_unique_coalitions(coalitions_CN, game, self.read)
        scores_N = fit_constrained_regression(
            coalitions_CN.double(), value_C - empty, weight_C, full - empty
        )
        return build_explanation(scores_N, n_forwards)


def sample_weighted_coalitions(
    n_players: int, forwards: int, rng: np.random.Generator
) -> tuple[Tensor, Tensor]:
    """Return at most `forwards` distinct coalitions (C, N) and their regression weights (C,).

    The smallest and the largest sizes are enumerated completely, for as long as the budget allows.
    Coalitions of the other sizes are sampled in proportion to their weight, each together with its
    complement (Covert & Lee, AISTATS 2021).
    """
    smaller_sizes = range(1, n_players // 2 + 1)  # Of the two sides of a split.
    # The total weight of the coalitions of a size and of their complements.
    weight_by_size = {
        size: (1 if 2 * size == n_players else 2) / (size * (n_players - size))
        for size in smaller_sizes
    }
    coalitions: list[Tensor] = []
    weights: list[Tensor] = []
    budget = forwards
    for size in smaller_sizes:
        paired_sizes = [size] if 2 * size == n_players else [size, n_players - size]
        count = len(paired_sizes) * comb(n_players, size)
        # Enumerate a size only if its proportional part of the budget covers all its coalitions.
        if budget * weight_by_size[size] < count * sum(weight_by_size.values()):
            break
        coalitions += [enumerate_coalitions(n_players, paired) for paired in paired_sizes]
        weights.append(torch.full((count,), weight_by_size.pop(size) / count, dtype=torch.float64))
        budget -= count
    if weight_by_size and budget >= 2:
        sampled_PN, draws_P = sample_coalition_pairs(n_players, weight_by_size, budget // 2, rng)
        weight_P = torch.from_numpy(draws_P / (2 * draws_P.sum())) * sum(weight_by_size.values())
        coalitions += [sampled_PN, ~sampled_PN]
        weights += [weight_P, weight_P]
    return torch.cat(coalitions), torch.cat(weights)


def enumerate_coalitions(n_players: int, size: int) -> Tensor:
    """Build all coalitions (C, N) of one size, in lexicographic order."""
    members_CS = torch.tensor(list(combinations(range(n_players), size)))
    return torch.zeros(len(members_CS), n_players, dtype=torch.bool).scatter_(1, members_CS, True)


def sample_coalition_pairs(
    n_players: int, weight_by_size: dict[int, float], count: int, rng: np.random.Generator
) -> tuple[Tensor, np.ndarray]:
    """Sample complementary pairs of coalitions until `count` distinct pairs have been drawn.

    Return one coalition of each pair (P, N), and how often each pair was drawn (P,). There are
    fewer pairs if too many draws are duplicates. `weight_by_size` gives the relative probability of
    each size of a pair's smaller coalition.
    """
    # In this function, the suffix D stands for the draws and U for the distinct draws.
    weights = np.array(list(weight_by_size.values()))
    n_draws = OVERSAMPLING_FACTOR * count
    size_D = rng.choice(list(weight_by_size), size=n_draws, p=weights / weights.sum())
    random_rank_DN = rng.random((n_draws, n_players)).argsort(1).argsort(1)
    drawn_DN = random_rank_DN < size_D[:, None]
    # If both coalitions of a pair have the same size, the coalition with player 0 stands for it.
    is_half_D = 2 * size_D == n_players
    drawn_DN[is_half_D] ^= ~drawn_DN[is_half_D][:, :1]

    _, first_draw_U, unique_index_D = np.unique(
        np.packbits(drawn_DN, axis=1), axis=0, return_index=True, return_inverse=True
    )
    # Ignore the draws from the first surplus pair on.
    n_used = np.sort(first_draw_U)[count] if len(first_draw_U) > count else n_draws
    draws_U = np.bincount(unique_index_D.reshape(-1)[:n_used], minlength=len(first_draw_U))
    used_P = np.flatnonzero(first_draw_U < n_used)
    return torch.from_numpy(drawn_DN[first_draw_U[used_P]]), draws_U[used_P].astype(np.float64)


def fit_constrained_regression(x_CN: Tensor, y_C: Tensor, weight_C: Tensor, total: float) -> Tensor:
    """Fit weighted least squares without an intercept, with coefficients that sum to `total`.

    If there are several solutions, the shortest is returned.
    """
    weighted_NC = x_CN.T * (weight_C / weight_C.sum())
    inverse_NN = torch.linalg.pinv(weighted_NC @ x_CN, hermitian=True)
    unconstrained_N = inverse_NN @ (weighted_NC @ y_C)
    correction_N = inverse_NN.sum(1)
    return unconstrained_N + correction_N * (total - unconstrained_N.sum()) / correction_N.sum()
