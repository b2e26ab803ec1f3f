"""Measure how similar two orders of the same players are. Every statistic is 1 for equal orders.

An order lists players, the most important first. A search that stopped early omits players.

Shape suffixes: n counts pairs of orders, and N players or positions.
"""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
from scipy.stats import kendalltau

MAX_PLAYERS_FOR_PAIRS = 512
"""Counting all pairs of more players is slower than one call of SciPy for each order."""


class Orders(NamedTuple):
    """The position of each player in n orders, which is N for an omitted player."""

    position_nN: np.ndarray
    length_n: np.ndarray

    @classmethod
    def from_lists(cls, orders: pa.Array, n_players: int) -> Orders:
        """Convert the column `order`. A null is an empty order."""
        length_n = np.asarray(orders.value_lengths().fill_null(0))
        rows, positions = np.nonzero(np.arange(n_players) < length_n[:, None])
        position_nN = np.full((len(orders), n_players), n_players, np.min_scalar_type(n_players))
        position_nN[rows, np.asarray(orders.flatten(), np.int64)] = positions
        return cls(position_nN, length_n)

    def mark_first(self, count_n: np.ndarray | int) -> np.ndarray:
        """Mark the first players of each order. A count of NaN stands for the whole order."""
        return self.position_nN < np.fmin(count_n, self.length_n)[:, None]

    def compute_ranks(self) -> np.ndarray:
        """Rank the players from 0. Omitted players are tied at the mean of the remaining ranks."""
        n_players = self.position_nN.shape[1]
        tied_n1 = (self.length_n[:, None] + n_players - 1) / 2
        return np.where(self.position_nN < n_players, self.position_nN, tied_n1)


class OrderSimilarity(NamedTuple):
    """The similarity of n pairs of orders. The fields are columns of `drift.parquet`.

    Attributes:
        same_picks: The fraction of positions at which both orders have the same region.
        parting: The fraction of positions that come before the first difference.
        overlap: The fraction of the top regions that both orders share.
        spearman: Spearman's rho, the correlation of the regions' ranks.
        kendall: Kendall's tau-b, which counts the pairs of regions that both orders rank the same
            way.
    """

    same_order: np.ndarray
    same_picks: np.ndarray
    parting: np.ndarray
    overlap: np.ndarray
    spearman: np.ndarray
    kendall: np.ndarray


def compare_orders(first: Orders, second: Orders, top: float) -> OrderSimilarity:
    """Compute all similarity statistics of pairs of orders, which may differ in length.

    `overlap` considers the fraction `top` of the players, but at least one. The rank correlations
    are NaN if the orders differ and one of them gives all players the same rank.
    """
    is_same_n = (first.position_nN == second.position_nN).all(1)
    statistics_5n = np.ones((len(OrderSimilarity._fields) - 1, len(is_same_n)))
    if not is_same_n.all():
        first, second = (Orders(*(array[~is_same_n] for array in x)) for x in (first, second))
        with np.errstate(invalid="ignore"):
            statistics_5n[:, ~is_same_n] = _compare_different_orders(first, second, top)
    return OrderSimilarity(is_same_n, *statistics_5n)


def compute_iou(first_nN: np.ndarray, second_nN: np.ndarray) -> np.ndarray:
    """Compute the intersection over union of sets of players. It is 1 if both are empty."""
    union_n = (first_nN | second_nN).sum(1)
    return np.where(union_n, (first_nN & second_nN).sum(1) / np.maximum(union_n, 1), 1.0)


def _compare_different_orders(first: Orders, second: Orders, top: float) -> list[np.ndarray]:
    n_players = first.position_nN.shape[1]
    n_top = max(1, round(top * n_players))
    length_n = np.maximum(first.length_n, second.length_n)
    is_same_nN = first.position_nN == second.position_nN
    earlier_nN = np.minimum(first.position_nN, second.position_nN)
    rank_nN, other_nN = (x.compute_ranks() - (n_players - 1) / 2 for x in (first, second))
    return [
        (is_same_nN & (earlier_nN < n_players)).sum(1) / length_n,
        np.where(is_same_nN, n_players, earlier_nN).min(1) / length_n,
        (first.mark_first(n_top) & second.mark_first(n_top)).sum(1) / np.minimum(n_top, length_n),
        (rank_nN * other_nN).sum(1) / np.sqrt((rank_nN**2).sum(1) * (other_nN**2).sum(1)),
        _compute_kendall_tau(first, second),
    ]


def _compute_kendall_tau(first: Orders, second: Orders) -> np.ndarray:
    n_players = first.position_nN.shape[1]
    if n_players > MAX_PLAYERS_FOR_PAIRS:
        return np.array(
            [x[0] for x in map(kendalltau, first.position_nN, second.position_nN, strict=True)]
        )
    sides = [np.ascontiguousarray(x.position_nN.T, np.int16) for x in (first, second)]
    surplus_n = np.zeros(len(first.length_n))
    for player in range(1, n_players):
        signs, other_signs = (np.sign(x_Nn[:player] - x_Nn[player]) for x_Nn in sides)
        surplus_n += (signs * other_signs).sum(0, dtype=np.int16)
    # A pair is untied unless the order omits both of its players.
    untied = [x.length_n * (n_players - (x.length_n + 1) / 2) for x in (first, second)]
    return surplus_n / np.sqrt(untied[0] * untied[1])
