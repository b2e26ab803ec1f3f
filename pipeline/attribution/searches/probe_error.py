"""Track how wrong a probe is about each player, with a Kalman filter."""

from functools import lru_cache
from statistics import fmean

import numpy as np

SHARED_VARIANCE_FRACTION = 0.3
"""The fraction of the variance of an error's change that all players have in common."""

OBSERVATIONS_FOR_FULL_UPDATE = 16
"""With this many observations in a step, the variance per step adapts at its full speed."""


class ProbeErrorFilter:
    """Estimates the error of a probe for each player of one image.

    The errors follow a random walk from step to step, and each exact evaluation observes one error.
    The variance per step is learned from how far the observations were from their predictions. Part
    of that variance is common to all players, so an observation also informs about other players.
    The players that were not evaluated for the longest time are the most uncertain.

    `mean_N` is the expected error for each player, in units of the score. The best estimate of a
    candidate's value is the probe's estimate plus this error.
    """

    def __init__(self, n_players: int):
        self.mean_N = np.zeros(n_players)
        self._covariance_NN = np.zeros((n_players, n_players))
        self._step_correlation_NN = _build_step_correlation(n_players)
        self._step_variance: float | None = None
        self._squared_z_scores: list[float] = []

    def get_std(self, players: np.ndarray) -> np.ndarray:
        """Return the standard deviation of each player's error, in units of the score."""
        return np.sqrt(np.maximum(self._covariance_NN.diagonal()[players], 0))

    def advance(self, expected_C: np.ndarray) -> None:
        """Move to the next step of the search, which makes all errors more uncertain.

        On the first call, the variance of the candidates' expected values becomes the initial
        variance per step.
        """
        if self._step_variance is None:
            self._step_variance = float(np.var(expected_C)) + 1e-9
        elif self._squared_z_scores:
            exponent = min(len(self._squared_z_scores) / OBSERVATIONS_FOR_FULL_UPDATE, 1) / 2
            variance_ratio = min(max(fmean(self._squared_z_scores), 0.1), 10)
            self._step_variance *= variance_ratio**exponent
        self._squared_z_scores.clear()
        self._covariance_NN += self._step_variance * self._step_correlation_NN

    def copy_estimate_from(self, other: ProbeErrorFilter) -> None:
        """Copy another filter's mean and covariance, but keep the learned variance per step."""
        self.mean_N = other.mean_N.copy()
        self._covariance_NN = other._covariance_NN.copy()

    def observe_player(self, player: int, error: float) -> None:
        """Update the estimate with one player's exact value minus the probe's estimate."""
        row_N, column_N = self._covariance_NN[player], self._covariance_NN[:, player]
        residual = error - self.mean_N.item(player)
        variance = row_N.item(player)
        if variance > 1e-12:
            self._squared_z_scores.append(residual * residual / variance)
            kalman_gain_N = column_N / variance
            self.mean_N += kalman_gain_N * residual
            self._covariance_NN -= kalman_gain_N[:, None].dot(row_N[None])
        self.mean_N[player] = error
        row_N.fill(0)
        column_N.fill(0)


@lru_cache(maxsize=16)
def _build_step_correlation(n_players: int) -> np.ndarray:
    """Return the correlations (N, N) of the errors' changes. All filters share this array."""
    correlation_NN = np.full((n_players, n_players), SHARED_VARIANCE_FRACTION)
    np.fill_diagonal(correlation_NN, 1)
    return correlation_NN
