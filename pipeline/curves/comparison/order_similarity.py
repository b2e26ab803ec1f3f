"""Measure how similar two orders of the same players are. Every statistic is 1 for equal orders."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from scipy.stats import kendalltau

Order = Sequence[int] | np.ndarray
"""Player indices, the most important player first. A search that stopped early omits players."""


@dataclass(frozen=True, kw_only=True)
class OrderSimilarity:
    """The similarity of two orders. The fields are columns of `drift.parquet`.

    Attributes:
        same_picks: The fraction of positions at which both orders have the same player.
        parting: The fraction of positions that come before the first difference.
        overlap: The fraction of the top players that both orders share.
        spearman: Spearman's rho, the correlation of the players' ranks. None if it is undefined.
        kendall: Kendall's tau-b, which counts the pairs of players that both orders rank the same
            way. None if it is undefined.
    """

    same_order: bool
    same_picks: float
    parting: float
    overlap: float
    spearman: float | None
    kendall: float | None


def compare_orders(order: Order, other_order: Order, n_players: int, top: float) -> OrderSimilarity:
    """Compute all similarity statistics of two orders, which may differ in length.

    `overlap` considers the fraction `top` of the players, but at least one. The rank correlations
    are None if the orders differ and one of them gives all players the same rank.
    """
    first = np.asarray(order, dtype=np.int64)
    second = np.asarray(other_order, dtype=np.int64)
    if np.array_equal(first, second):
        return OrderSimilarity(
            same_order=True, same_picks=1, parting=1, overlap=1, spearman=1, kendall=1
        )
    length = max(len(first), len(second))
    is_same_pick = _pad_order(first, length) == _pad_order(second, length)
    n_top = max(1, round(top * n_players))
    n_shared_top = len(np.intersect1d(first[:n_top], second[:n_top]))

    ranks_N = compute_ranks(first, n_players)
    other_ranks_N = compute_ranks(second, n_players)
    spearman = kendall = None
    if ranks_N.std() > 0 and other_ranks_N.std() > 0:
        spearman = float(np.corrcoef(ranks_N, other_ranks_N)[0, 1])
        kendall = float(kendalltau(ranks_N, other_ranks_N).statistic)  # pyright: ignore[reportAttributeAccessIssue]
    return OrderSimilarity(
        same_order=False,
        same_picks=float(is_same_pick.mean()),
        parting=float(is_same_pick.argmin() / length),
        overlap=n_shared_top / max(1, min(n_top, length)),
        spearman=spearman,
        kendall=kendall,
    )


def compute_ranks(order: np.ndarray, n_players: int) -> np.ndarray:
    """Convert an order into the rank of each player, where rank 0 is the most important.

    Players that the order omits are tied at the mean of the remaining ranks.
    """
    ranks_N = np.full(n_players, (len(order) + n_players - 1) / 2)
    ranks_N[order] = np.arange(len(order))
    return ranks_N


def compute_iou(players: Order, other_players: Order) -> float:
    """Compute the intersection over union of two sets of players. It is 1 if both are empty."""
    if np.array_equal(players, other_players):
        return 1.0
    n_shared = len(np.intersect1d(players, other_players))
    return n_shared / (len(players) + len(other_players) - n_shared)


def _pad_order(order: np.ndarray, length: int) -> np.ndarray:
    """Extend an order to `length` with -1, which equals no player."""
    return np.pad(order, (0, length - len(order)), constant_values=-1)
