"""Judges score an order or a heat map, as coroutines over the image's game under one masking.

A judge's columns say what it measures in one number: `measure` names it and `value` holds it. One
that plays a curve fills the columns of curves besides.
"""

from collections.abc import Callable, Generator
from typing import Any, Protocol
from weakref import WeakKeyDictionary

import torch
from torch import Tensor

from pipeline.game import Game, Objective, Query
from pipeline.methods import Attribution
from pipeline.players import View, compute_rank_scores, upsample_heatmap

Verdict = Generator[Query, Any, dict[str, Any]]
"""Coroutine: columns of the row."""


class Judge(Protocol):
    """A frozen dataclass. It may have besides: `members`, extensions of members of the tar that
    `game.view.sample` is to hold (boxes, say); `more_is_better`, whether more of a measure is, by
    its name (see `direction`); `explains_again`, how often it asks an order's method again;
    `fits(methods, n_players)`, which raises UsageError for methods that it cannot judge."""

    def forwards(self, n_players: int) -> int:
        """At the most, for one objective of an order whose outputs are not known."""
        ...

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """Columns of the row; `found.path` holds what the search saw under the game's masking, if
        it did."""
        ...


def compute_player_importance(found: Attribution, n_players: int) -> Tensor:
    """Importance of each player, float64 (N,): the method's scores, or else ranks along its order,
    n - k for the k-th pick."""
    if found.scores_N is not None:
        return found.scores_N.double()
    return torch.from_numpy(compute_rank_scores(found.order, n_players))


def compute_pixel_importance(found: Attribution, game: Game) -> Tensor:
    """Importance of each pixel, float32 (H, W): the method's heat, or else `values` of players."""
    if game.regions_HW is None:
        raise ValueError("the game has no image whose pixels could be judged")
    if found.heat_hw is not None:
        return upsample_heatmap(found.heat_hw, game.regions_HW.shape)
    return compute_player_importance(found, game.n_players).float()[game.regions_HW]


_LAST: WeakKeyDictionary[View, tuple[Any, Any]] = WeakKeyDictionary()


def play_once(
    view: View, place: Any, play: Callable[[], Generator[Query, Any, Any]]
) -> Generator[Query, Any, Any]:
    """Coroutine: what `play` returns, remembered with the image until another `place` asks, since
    a method's objectives are judged one after the other."""
    known = _LAST.get(view)
    if known is None or known[0] != place:
        known = _LAST[view] = place, (yield from play())
    return known[1]
