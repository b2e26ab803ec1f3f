"""The probability of each rank for each method.

Each draw of the Bayesian bootstrap reweights the images, in the same way for all methods. The
fraction of draws in which a method leads is the probability that it is the best (Benavoli et al.,
JMLR 2017), and the other ranks follow in the same way. Where `moments` allows it, the draws come
from the normal distribution with the same covariance.

With few or skewed images these probabilities are overconfident. In some draws the leader is
therefore lowered to the mean of its closest rival. This is done in just enough draws that the
leader's probability does not exceed the limit from `certainty`, whose rule calls equal methods
different in at most one of twenty datasets.

Shape suffixes: n counts images, M methods, R resamples, and P ranks.
"""

from dataclasses import dataclass
from itertools import combinations

import numpy as np
from scipy import stats

from .bootstrap import compute_widening_factor, sum_under_weights
from .intervals import compute_probability_above, estimate_difference
from .moments import has_many_units, is_nearly_normal

WIDENING_CONFIDENCE = 0.95
"""The confidence level at which the widened draws match Student's t interval."""
TIE_TOLERANCE = 1e-9
"""Means that differ by less than this fraction of the largest mean differ only by rounding."""


@dataclass(frozen=True, kw_only=True)
class Standings:
    """The means of several methods on the same images, where higher is better.

    `drawn_RM` holds the means in each bootstrap draw.
    """

    mean_M: np.ndarray
    drawn_RM: np.ndarray

    @property
    def best_M(self) -> np.ndarray:
        """The probability that each method is the best. Tied methods share a draw equally."""
        return _mark_leaders(self.drawn_RM).mean(0)

    @property
    def ranks_MP(self) -> np.ndarray:
        """The probability of each rank, best first. Tied methods share their ranks equally."""
        first_RM, last_RM = _find_rank_spans(self.drawn_RM)
        share_RM = 1 / (last_RM - first_RM + 1)
        probabilities = [
            (share_RM * ((first_RM <= rank) & (rank <= last_RM))).mean(0)
            for rank in range(1, len(self.mean_M) + 1)
        ]
        return np.stack(probabilities, 1)


def compute_standings(
    values_nM: np.ndarray, unit_n: np.ndarray, *, resamples: int, seed: int
) -> Standings:
    """Bootstrap the means of several methods, with a correction for small samples.

    The values must be finite, and higher must be better. `unit_n` has the ID of each image or its
    cluster, from `hash_names`. A single unit says nothing about other images, so all methods then
    tie in every draw.
    """
    _, unit_index_n, size_u = np.unique(unit_n, return_inverse=True, return_counts=True)
    mean_M = values_nM.mean(0)
    if len(size_u) == 1:
        return Standings(mean_M=mean_M, drawn_RM=np.full((resamples, len(mean_M)), mean_M.mean()))
    deviation_Mu = np.array([np.bincount(unit_index_n, x_n) for x_n in (values_nM - mean_M).T])
    differences = (first_u - second_u for first_u, second_u in combinations(deviation_Mu, 2))
    if has_many_units(size_u) and all(map(is_nearly_normal, differences)):
        # Unlike a root of the covariance matrix, this factor keeps equal methods tied.
        root_MM = np.asarray(np.linalg.qr(deviation_Mu.T, mode="r")) / len(values_nM)
        error_RM = np.random.default_rng(seed).standard_normal((resamples, len(mean_M))) @ root_MM
    else:
        sums = sum_under_weights(values_nM, unit_n, resamples, seed)
        error_RM = sums.compute_resampled_means() - mean_M
    drawn_RM = mean_M + compute_widening_factor(len(size_u), WIDENING_CONFIDENCE) * error_RM
    if len(mean_M) > 1 and len(values_nM):
        drawn_RM = _limit_leader_probability(drawn_RM, mean_M, values_nM, unit_n)
    return Standings(mean_M=mean_M, drawn_RM=drawn_RM)


def compute_performance_profile(values_n: np.ndarray, thresholds_T: np.ndarray) -> np.ndarray:
    """Return the fraction of images above each threshold (Agarwal et al., NeurIPS 2021)."""
    n_at_or_below_T = np.searchsorted(np.sort(values_n), thresholds_T, side="right")
    return 1 - n_at_or_below_T / max(1, len(values_n))


def _limit_leader_probability(
    drawn_RM: np.ndarray, mean_M: np.ndarray, values_nM: np.ndarray, unit_n: np.ndarray
) -> np.ndarray:
    """Return a copy of the draws in which the method with the best mean wins less often.

    Its value is lowered in just enough draws that its fraction of wins does not exceed the
    certainty that it beats its closest rival.
    """
    leader = int(mean_M.argmax())
    certainty_by_rival = {
        rival: compute_probability_above(
            estimate_difference(values_nM[:, leader] - values_nM[:, rival], unit_n)
        )
        for rival in range(len(mean_M))
        if rival != leader
    }
    closest_rival = min(certainty_by_rival, key=lambda rival: certainty_by_rival[rival])
    lowered_RM = drawn_RM.copy()
    lowered_RM[:, leader] -= mean_M[leader] - mean_M[closest_rival]

    wins_R = _mark_leaders(drawn_RM)[:, leader]
    lowered_wins_R = _mark_leaders(lowered_RM)[:, leader]
    # Entry k is the leader's number of wins if the first k draws are lowered.
    total_wins_K = wins_R.sum() + np.concatenate([[0], np.cumsum(lowered_wins_R - wins_R)])
    is_allowed_K = total_wins_K <= certainty_by_rival[closest_rival] * len(drawn_RM) + 1e-6
    n_lowered = int(is_allowed_K.argmax()) if is_allowed_K.any() else len(drawn_RM)
    return np.concatenate([lowered_RM[:n_lowered], drawn_RM[n_lowered:]])


def _mark_leaders(drawn_RM: np.ndarray) -> np.ndarray:
    """Return 1 for the leading method of each draw, or 1 / k for each of k tied leaders."""
    first_RM, last_RM = _find_rank_spans(drawn_RM)
    return (first_RM == 1) / last_RM


def _find_rank_spans(drawn_RM: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the first and the last rank, from 1, that each method shares with its ties."""
    order_RP = np.argsort(-drawn_RM, axis=1)
    sorted_RP = np.take_along_axis(drawn_RM, order_RP, 1)
    gap_RP = -np.diff(sorted_RP, axis=1, prepend=sorted_RP[:, :1])
    level_RP = (gap_RP > TIE_TOLERANCE * np.abs(drawn_RM).max()).cumsum(1)
    level_RM = np.take_along_axis(level_RP, order_RP.argsort(1), 1)
    return stats.rankdata(level_RM, "min", axis=1), stats.rankdata(level_RM, "max", axis=1)
