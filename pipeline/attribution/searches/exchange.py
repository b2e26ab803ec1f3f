"""Improve an order by swapping neighbouring players."""

from collections.abc import Generator
from typing import Any

import numpy as np

from ...inference.game import Query
from ...inference.players import build_prefix_coalitions
from ..scores import SetFunction, SetValues, predict_curve_rise


def swap_neighbours(
    order: list[int],
    path: list[SetValues],
    n_players: int,
    set_function: SetFunction,
    min_rise: float,
) -> Generator[Query, Any]:
    """Swap neighbours of an order wherever the swap raises the curve.

    Swapping a and b in the order ..., a, b, ... changes only the prefix that ended with a. One
    evaluation therefore shows whether the curve rises, and no accepted swap lowers the AUC. The
    pair with the largest predicted rise is tried first, and there are at most as many trials as
    pairs. Apart from ties, a greedy order cannot be improved in this way.

    `order` and `path` are changed in place. A swap is tried only if the curve is predicted to rise
    by more than `min_rise`.
    """
    n_pairs = len(order) - 1
    rises = np.array([_predict_swap_rise(path, index, set_function) for index in range(n_pairs)])
    for _ in range(n_pairs):
        index = int(rises.argmax())
        if rises[index] <= min_rise:
            return
        rises[index] = 0
        swapped_prefix = [*order[:index], order[index + 1]]
        swapped = yield from set_function(build_prefix_coalitions(swapped_prefix, n_players)[-1:])
        if swapped.score_C[0] > path[index].score_C[0] + set_function.tie:
            order[index], order[index + 1] = order[index + 1], order[index]
            path[index] = swapped
            for neighbour in (index - 1, index + 1):
                if 0 <= neighbour < n_pairs:
                    rises[neighbour] = _predict_swap_rise(path, neighbour, set_function)


def _predict_swap_rise(path: list[SetValues], index: int, set_function: SetFunction) -> float:
    """Predict the rise of the curve if the players at `index` and `index + 1` are swapped.

    The prediction assumes that each player adds the same amount to the score in both positions. It
    is 0 for the first pair if the empty set has no score.
    """
    before = float(path[index - 1].score_C[0]) if index else set_function.start
    if before is None:
        return 0.0
    current = float(path[index].score_C[0])
    after = float(path[index + 1].score_C[0])
    return predict_curve_rise(set_function, path[index], (after - current) - (current - before))
