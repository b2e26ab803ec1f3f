"""Ranks of methods: how probable each is, and whether judges agree on them.

Each draw of the Bayesian bootstrap weighs images anew, all methods alike; the share of draws in
which a method leads is the probability that it is best (Benavoli et al., JMLR 2017), and so for
ranks and differences. Draws of few or skewed images are surer than these can be. So in some of them
the leader is taken to be only as good as its closest rival: in as many as it takes that it is not
surer to be the best than `certainty` allows, by which equal methods are told apart in no more than
one of twenty data sets.

Of two judges Kendall's tau says whether they agree, of many Krippendorff's alpha = 1 - D_o / D_e,
observed over expected disagreement of ratings of one unit (Krippendorff, Content Analysis). The
ordinal metric is the interval metric of mid-ranks among all ratings.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
from scipy import stats

from pipeline.statistics.bootstrap import BootstrapSums, compute_widening_factor, draw_unit_weights
from pipeline.statistics.certainty import compute_probability_above, estimate_mean

BLOCK = 4096
"""Images whose weights are in memory at once."""
LEVEL = 0.95
"""At which draws are as wide as Student's t."""


@dataclass(frozen=True, kw_only=True)
class Standings:
    """Of M methods on the same images: the mean of each, `drawn_RM` draws of it, all of what is
    better the higher."""

    mean_M: np.ndarray
    drawn_RM: np.ndarray

    @property
    def best_M(self) -> np.ndarray:
        """Probability of being best; ties share it."""
        return _leads(self.drawn_RM).mean(0)

    @property
    def ranks_MP(self) -> np.ndarray:
        """Probability of each method (M) to have each rank (P, first to last); ties take the
        better one."""
        rank_RM = stats.rankdata(-self.drawn_RM, axis=1, method="min").astype(int) - 1
        places = range(self.drawn_RM.shape[1])
        return np.stack([(rank_RM == place).mean(0) for place in places], 1)


def compute_standings(
    values_nM: np.ndarray, unit_n: np.ndarray, *, resamples: int, seed: int
) -> Standings:
    """Of finite values; `unit_n`: the unit (image or cluster, see `bootstrap`) that a row is of."""
    sums = BootstrapSums.build_empty(resamples, values_nM.shape[1])
    order_n = unit_n.argsort(kind="stable")  # a cluster's rows share their weights
    for start in range(0, len(values_nM), BLOCK):
        some = order_n[start : start + BLOCK]
        sums.add(values_nM[some], draw_unit_weights(unit_n[some], resamples, seed))
    mean_M, units = sums.compute_mean(), len(np.unique(unit_n))
    drawn_RM = mean_M + compute_widening_factor(units, LEVEL) * (
        sums.compute_resampled_means() - mean_M
    )
    if len(mean_M) > 1 and sums.n:
        drawn_RM = _cautious(drawn_RM, mean_M, values_nM, unit_n)
    return Standings(mean_M=mean_M, drawn_RM=drawn_RM)


def _cautious(
    drawn_RM: np.ndarray, mean_M: np.ndarray, values_nM: np.ndarray, unit_n: np.ndarray
) -> np.ndarray:
    """Draws in which the leader is the best no more often than it may be said to be."""
    leader = int(mean_M.argmax())
    others = [i for i in range(len(mean_M)) if i != leader]
    sure = {
        i: compute_probability_above(estimate_mean(values_nM[:, leader] - values_nM[:, i], unit_n))
        for i in others
    }
    rival = min(others, key=lambda i: sure[i])
    level_RM = drawn_RM.copy()
    level_RM[:, leader] -= mean_M[leader] - mean_M[rival]
    ahead_R, level_R = _leads(drawn_RM)[:, leader], _leads(level_RM)[:, leader]
    best_K = ahead_R.sum() + np.concatenate([[0], np.cumsum(level_R - ahead_R)])
    enough_K = best_K <= sure[rival] * len(drawn_RM) + 1e-6
    changed = int(enough_K.argmax()) if enough_K.any() else len(drawn_RM)
    return np.concatenate([level_RM[:changed], drawn_RM[changed:]])


def _leads(drawn_RM: np.ndarray) -> np.ndarray:
    """Whether each method leads in each draw; ties share it."""
    leads_RM = drawn_RM == drawn_RM.max(1, keepdims=True)
    return leads_RM / leads_RM.sum(1, keepdims=True)


def compute_performance_profile(values_n: np.ndarray, at_T: np.ndarray) -> np.ndarray:
    """Share of images whose value is above each threshold, (T,): a performance profile (Agarwal et
    al., NeurIPS 2021)."""
    ordered_n = np.sort(values_n)
    return 1 - np.searchsorted(ordered_n, at_T, side="right") / max(1, len(values_n))


def compute_kendall_tau(rating_m: np.ndarray, other_m: np.ndarray) -> float:
    """Tau-b of two ratings of the same m methods, -1 to 1; NaN of fewer than two, or where one
    tells nothing apart."""
    if len(rating_m) < 2:
        return float("nan")
    tau_and_p: Any = stats.kendalltau(rating_m, other_m)
    return float(tau_and_p[0])


def compute_krippendorff_alpha(ratings_RU: np.ndarray) -> float:
    """Ordinal alpha of R raters on U units, NaN where a rater gives none: 1 is agreement, 0 what
    chance brings; NaN where nothing can be compared."""
    known_RU = np.isfinite(ratings_RU)
    known_RU &= known_RU.sum(0) > 1  # a unit with one rating can be compared with none
    n = int(known_RU.sum())
    if n < 2:
        return float("nan")
    rank_RU = np.zeros(ratings_RU.shape)
    rank_RU[known_RU] = stats.rankdata(ratings_RU[known_RU])
    rank_RU[known_RU] -= rank_RU[known_RU].mean()  # sums of squares stay exact
    count_U = known_RU.sum(0)
    spread_U = count_U * (rank_RU**2).sum(0) - rank_RU.sum(0) ** 2
    there_U = count_U > 1
    observed = (spread_U[there_U] / (count_U[there_U] - 1)).sum() / n
    expected = (n * (rank_RU**2).sum() - rank_RU.sum() ** 2) / (n * (n - 1))
    return float(1 - observed / expected) if expected else float("nan")


def rank_methods(values_nM: np.ndarray) -> np.ndarray:
    """Ranks among M methods of each row, 1 for the highest, ties by their mean."""
    return stats.rankdata(-values_nM, axis=-1)
