"""Fit a game by its players and their pairs, with a prior that is estimated from the same values.

Coalitions are coded as signs: 1 for a visible player and -1 for a hidden player. Over all
coalitions, the signs and their products are orthonormal. Twice a player's coefficient is therefore
its Banzhaf value, and four times a pair's coefficient is its Banzhaf interaction (Grabisch,
Marichal & Roubens, Math. Oper. Res. 2000).

P counts the pairs i < j in row-major order, and K counts the terms: 1 + N + P. The design matrix
(C, K) is never built, so time and memory are linear in the number of coalitions.
"""

from dataclasses import dataclass
from typing import Self

import numpy as np
import torch
from scipy.optimize import brentq
from scipy.sparse import diags_array
from scipy.sparse.linalg import LinearOperator, cg
from scipy.spatial.distance import squareform

from ..lime import fit_ridge_regression
from .prior import TINY_VARIANCE, Prior, estimate_prior

PRIOR_ROUNDS = 2
"""The prior is estimated from the residuals of the players alone, and again from the first fit."""
SOLVER_STEPS = 10
MIN_NOISE_SHARE = 0.1
"""This share of the last fit's error always counts as noise, which keeps the regression stable."""


@dataclass(frozen=True)
class PairGame:
    """A game that consists of a constant, a term for each player and a term for each pair."""

    n_players: int
    coefficient_K: np.ndarray

    @classmethod
    def project(cls, sign_CN: np.ndarray, value_C: np.ndarray) -> Self:
        """Average the product of the values with each term. All coalitions give the exact fit."""
        weighted_NC = sign_CN.T * value_C
        pair_sum_P = squareform(weighted_NC @ sign_CN, checks=False)
        sum_K = np.concatenate([[value_C.sum()], weighted_NC.sum(1), pair_sum_P])
        return cls(sign_CN.shape[1], sum_K / len(value_C))

    @property
    def mean(self) -> float:
        """The mean value of all coalitions."""
        return float(self.coefficient_K[0])

    @property
    def value_N(self) -> np.ndarray:
        """The Banzhaf value of each player."""
        return 2 * self.coefficient_K[1 : 1 + self.n_players]

    @property
    def interaction_P(self) -> np.ndarray:
        """The Banzhaf interaction of each pair."""
        return 4 * self.coefficient_K[1 + self.n_players :]

    def predict_without_pairs(self, sign_CN: np.ndarray) -> np.ndarray:
        """Return the values (C,) of the constant and the players' terms alone."""
        return self.mean + sign_CN @ self.value_N / 2

    def predict(self, sign_CN: np.ndarray) -> np.ndarray:
        """Return the value of each coalition (C,)."""
        # The symmetric matrix holds each pair twice.
        pairs_C = np.einsum("cn,cn->c", sign_CN @ squareform(self.interaction_P / 8), sign_CN)
        return self.predict_without_pairs(sign_CN) + pairs_C


def fit_pair_game(sign_CN: np.ndarray, value_C: np.ndarray, band_P: np.ndarray) -> PairGame:
    """Fit uniformly drawn coalitions by a ridge regression with a penalty for each term.

    `band_P` numbers the band of distances of each pair. There must be more coalitions than players.
    """
    n_coalitions, n_players = sign_CN.shape
    # Unlike the mean, the median of a constant game has no rounding error.
    centre, scale = np.median(value_C), value_C.std() or 1.0
    value_C = (value_C - centre) / scale
    fit = _fit_players_alone(sign_CN, value_C)
    n_free = n_coalitions - n_players - 1.0
    for _ in range(PRIOR_ROUNDS):
        # A fit absorbs a part of its own errors, so its residuals are smaller than those errors.
        error_C = (value_C - fit.predict(sign_CN)) * n_coalitions / n_free
        error_variance = float(np.mean(error_C**2))
        if error_variance < TINY_VARIANCE:
            break
        unbiased_K = fit.coefficient_K + PairGame.project(sign_CN, error_C).coefficient_K
        sampling_variance = error_variance / n_coalitions
        prior = estimate_prior(unbiased_K, sampling_variance, band_P)
        posterior_K = 1 / (1 / prior.variance_K + 1 / sampling_variance)
        noise = max(error_variance - posterior_K.sum(), MIN_NOISE_SHARE * error_variance)
        fit = _solve_ridge(sign_CN, value_C, prior, noise, start=fit)
        n_free = _count_residual_freedom(n_coalitions, noise / prior.variance_K)
    coefficient_K = scale * fit.coefficient_K
    coefficient_K[0] += centre
    return PairGame(n_players, coefficient_K)


def _fit_players_alone(sign_CN: np.ndarray, value_C: np.ndarray) -> PairGame:
    """Run LIME's regression with equal weights and a negligible penalty."""
    n_coalitions, n_players = sign_CN.shape
    x_CN, y_C, weight_C = map(torch.from_numpy, (sign_CN, value_C, np.ones(n_coalitions)))
    slope_N = fit_ridge_regression(x_CN, y_C, weight_C, ridge=1e-12).numpy()
    constant = np.mean(value_C - sign_CN @ slope_N)
    no_pairs_P = np.zeros(n_players * (n_players - 1) // 2)
    return PairGame(n_players, np.concatenate([[constant], slope_N, no_pairs_P]))


def _solve_ridge(
    sign_CN: np.ndarray, value_C: np.ndarray, prior: Prior, noise: float, start: PairGame
) -> PairGame:
    """Solve the normal equations by conjugate gradients, preconditioned by their diagonal."""
    n_coalitions, n_players = sign_CN.shape
    ridge_K = noise / prior.variance_K / n_coalitions
    # The solver only finds a correction to `start`, for which single precision is enough.
    single_CN = sign_CN.astype(np.float32)

    def multiply(coefficient_K: np.ndarray) -> np.ndarray:
        predicted_C = PairGame(n_players, coefficient_K.astype(np.float32)).predict(single_CN)
        return PairGame.project(single_CN, predicted_C).coefficient_K + ridge_K * coefficient_K

    residual_K = PairGame.project(sign_CN, value_C - start.predict(sign_CN)).coefficient_K
    correction_K, _ = cg(
        LinearOperator((len(ridge_K),) * 2, multiply, dtype=float),  # type: ignore[call-arg]
        residual_K - ridge_K * (start.coefficient_K - prior.mean_K),
        maxiter=SOLVER_STEPS,
        M=diags_array(1 / (1 + ridge_K)),
    )
    return PairGame(n_players, start.coefficient_K + correction_K)


def _count_residual_freedom(n_coalitions: int, penalty_K: np.ndarray) -> float:
    """Return the residual degrees of freedom of a ridge regression on uncorrelated random terms."""

    def count_surplus(n_free: float) -> float:
        return n_free + np.sum(n_free / (n_free + penalty_K)) - n_coalitions

    return brentq(count_surplus, 0, n_coalitions)  # type: ignore[return-value]
