"""Measure how far the columns of a table agree on the ranking of its methods.

Shape suffixes: n counts images, K columns, M methods, P pairs of methods, and R resamples.
"""

import math
from itertools import combinations
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.bootstrap import compute_interval_from_draws, sum_under_weights
from ...studies.base import AggregationOptions
from .columns import RANK_POOLING_TOLERANCE
from .metric_grid import MetricGrid
from .scored_rows import ScoredRows

MIN_METHODS = 3
"""Two methods can only be in the same order or in the opposite order."""


class Agreement(NamedTuple):
    """Kendall's tau-b between the means of two columns, each turned so that more is better.

    Attributes:
        first: The index of a column of the grid. `second` is a later one.
        n_methods: The number of methods that have a mean in both columns.
        tau: It is NaN if all these methods tie in one of the columns.
    """

    first: int
    second: int
    n_methods: int
    tau: float
    low: float
    high: float


def measure_agreement(
    scored_rows: ScoredRows, grid: MetricGrid, options: AggregationOptions
) -> list[Agreement]:
    """Compare each pair of columns on the methods that have a line of their own in the table.

    Each column keeps its own images, as in the table. A resample weights an image equally in all
    columns. A column without a direction has no ranking, and is left out.
    """
    methods = grid.listed_methods
    if len(methods) < MIN_METHODS or len(grid.columns) < 2:
        return []
    sign_K1 = np.array([[column.sign] for column in grid.columns])
    mean_KM = sign_K1 * np.array([[cell.mean for cell in x.cells] for x in methods]).T
    is_scored_KM = np.isfinite(mean_KM) & (sign_K1 != 0)
    if not is_scored_KM.any():
        return []
    drawn_RKM, n_units_K = _resample_means(scored_rows, grid, is_scored_KM, options)
    drawn_RKM = sign_K1 * drawn_RKM
    agreements = []
    for first, second in combinations(range(len(mean_KM)), 2):
        common_m = np.flatnonzero(is_scored_KM[first] & is_scored_KM[second])
        if len(common_m) < MIN_METHODS:
            continue
        tau_1 = _compute_tau(mean_KM[None, first, common_m], mean_KM[None, second, common_m])
        tau_R = _compute_tau(drawn_RKM[:, first, common_m], drawn_RKM[:, second, common_m])
        low = high = math.nan
        if len(tau_r := tau_R[np.isfinite(tau_R)]):
            n_units = int(n_units_K[[first, second]].min())
            bounds = compute_interval_from_draws(tau_r[:, None], tau_1, n_units, options.confidence)
            low, high = np.clip(bounds, -1, 1).ravel().tolist()
        agreements.append(Agreement(first, second, len(common_m), float(tau_1[0]), low, high))
    return agreements


def _resample_means(
    scored_rows: ScoredRows, grid: MetricGrid, is_scored_KM: np.ndarray, options: AggregationOptions
) -> tuple[np.ndarray, np.ndarray]:
    """Return the means (R, K, M) of the bootstrap, and the independent units of each column."""
    methods = grid.listed_methods
    places = {
        group: (column, method)
        for column, method in np.argwhere(is_scored_KM).tolist()
        for group in methods[method].cells[column].groups
    }
    scores = scored_rows.arrange(places).average(places.__getitem__)
    unit_n = scored_rows.unit_C[scores.cluster_n]
    value_nKM = np.full((len(unit_n), *is_scored_KM.shape), np.nan)
    for place in scores.labels:
        value_nKM[:, *place] = scores[place]
    has_value_nKM = np.isfinite(value_nKM)
    terms_n2KM = np.stack([np.where(has_value_nKM, value_nKM, 0), has_value_nKM], 1)
    sums = sum_under_weights(
        terms_n2KM.reshape(len(unit_n), -1), unit_n, options.resamples, options.seed
    )
    total_R2KM = sums.weighted_sum_RK.reshape(-1, *terms_n2KM.shape[1:])
    n_units_K = np.array(
        [len(np.unique(unit_n[x_n])) for x_n in np.asarray(has_value_nKM.any(2)).T]
    )
    with np.errstate(invalid="ignore"):
        return total_R2KM[:, 0] / total_R2KM[:, 1], n_units_K


def _compute_tau(first_RM: np.ndarray, second_RM: np.ndarray) -> np.ndarray:
    """Return Kendall's tau-b for each row. Means that differ only by rounding are tied."""
    first_RP, second_RP = _compare_pairs(first_RM), _compare_pairs(second_RM)
    n_untied_R = np.sqrt(np.abs(first_RP).sum(1) * np.abs(second_RP).sum(1))
    with np.errstate(invalid="ignore"):
        return (first_RP * second_RP).sum(1) / n_untied_R


def _compare_pairs(mean_RM: np.ndarray) -> np.ndarray:
    left_RP, right_RP = (mean_RM[:, index_P] for index_P in np.triu_indices(mean_RM.shape[1], 1))
    is_tied_RP = np.isclose(left_RP, right_RP, rtol=RANK_POOLING_TOLERANCE, atol=0)
    return np.where(is_tied_RP, 0, np.sign(left_RP - right_RP))
