"""Insertion and deletion curves: the target's output as players appear or vanish in order.

Point k is the model's real output with the first k players inserted (visible) or deleted (hidden);
both end points are evaluated. The AUC is the trapezoid over the fraction of pixels, no rescaling.

Published tools disagree about what an area is. Of p(f) = exp(-20 f), true area .0500: the trapezoid
of RISE's 224 steps gives .0500, that of Xplique's 10 steps .0657, the mean of MoXI's 196 patches
without the first point .0475.
"""

from collections.abc import Callable, Generator
from typing import Any, Literal

import numpy as np
from torch import Tensor

from pipeline.game import Coalitions, Game, Objective, Outputs, Query, VariantGameQuery
from pipeline.masking import Masking
from pipeline.players import View, build_prefix_coalitions

AucRule = Literal["trapezoid", "mean"]

CLASS_COLUMNS = ("probability", "top1", "auc_probability", "auc_top1", "flip")
"""Columns that say something of a class."""


def request_curve_in_other_game(
    order: list[int],
    objective: Objective,
    masking: Masking | None,
    cut: Callable[[View], Tensor] | None = None,
) -> VariantGameQuery:
    """The question for a curve in another game of the same image."""

    def play(game: Game) -> Generator[Query, Outputs, Outputs]:
        return play_curve(order, game.n_players, objective, game.ends)

    return VariantGameQuery(play, cut=cut, masking=masking)


def build_curve_columns(
    outputs: Outputs, fraction_G: np.ndarray, objective: Objective, fixed_start: bool = False
) -> dict[str, Any]:
    """Columns of a curve: its points, areas and flip. Of a scalar output `log_odds` is the output
    and all that is said of classes is None."""
    if outputs.is_scalar:
        points = {"fraction": fraction_G, "log_odds": outputs.value_C.numpy()}
        return points | dict.fromkeys(CLASS_COLUMNS)
    probability_G = outputs.probability_C.numpy()
    top1_G = outputs.top1_C
    if fixed_start:
        top1_G = top1_G.clone()
        top1_G[0] = objective == "deletion"
    return {
        "fraction": fraction_G,
        "probability": probability_G,
        "log_odds": outputs.value_C.numpy(),
        "top1": top1_G.numpy(),
        "auc_probability": compute_auc(fraction_G, probability_G),
        "auc_top1": compute_auc(fraction_G, top1_G.numpy()),
        "flip": find_flip(top1_G, objective),
    }


def reverse_order(order: list[int], n_players: int) -> list[int]:
    """Least important first: players that an order leaves out, which nobody ranks, by their index
    before its last."""
    return sorted(set(range(n_players)) - set(order)) + order[::-1]


def play_curve(
    order: list[int],
    n_players: int,
    objective: Objective,
    ends: Outputs,
    path: Outputs | None = None,
) -> Generator[Query, Outputs, Outputs]:
    """Coroutine: outputs at both end points and after each pick, G = n + 1 points for a full order.

    `ends` answers the empty and the full coalition. `path` holds what the search itself saw along
    the order, where it played under the same masking: then nothing is asked again. An order that
    stops early is closed by the end point, with all players picked.
    """
    first, last = (ends[:1], ends[1:]) if objective == "insertion" else (ends[1:], ends[:1])
    complete = len(order) == n_players
    if path is None:
        inner = order[:-1] if complete else order
        picked_CN = build_prefix_coalitions(inner, n_players)
        asked = Coalitions(picked_CN if objective == "insertion" else ~picked_CN)
        path = (yield asked) if inner else ends[:0]
    else:
        path = path[:-1] if complete else path
    return Outputs.cat([first, path, last])


def compute_curve_fractions(order: list[int], share_N: Tensor) -> np.ndarray:
    """Fraction of pixels picked at each point of the curve, float64, from 0 to 1."""
    steps = np.concatenate([[0.0], np.cumsum(share_N.numpy()[order])])
    if len(order) < len(share_N):
        steps = np.append(steps, 1.0)
    steps[-1] = 1.0
    return steps


def find_flip(top1_G: Tensor, objective: Objective) -> int | None:
    """First k at which the target is the prediction (insertion) or no longer is (deletion)."""
    hit = (top1_G if objective == "insertion" else ~top1_G).nonzero()
    return int(hit[0]) if len(hit) else None


def compute_auc(fraction_G: np.ndarray, y_G: np.ndarray, area: AucRule = "trapezoid") -> float:
    """Area under the curve by the trapezoid rule; x runs from 0 to 1, nothing is rescaled. Or the
    `mean` over all points but the first, as MoXI's accuracies over k = 1..n are averaged."""
    y_G = np.asarray(y_G, dtype=np.float64)
    return float(np.mean(y_G[1:]) if area == "mean" else np.trapezoid(y_G, fraction_G))
