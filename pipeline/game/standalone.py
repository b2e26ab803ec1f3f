"""Run the coroutines of a game against a plain function, without a model or an engine."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor

from .definition import Game, build_end_coalitions
from .outputs import Outputs
from .queries import Coalitions, GameCoroutine, Query, drop_unrequested_outputs


def build_toy_game(
    value: Callable[[Tensor], Any], n_players: int, *, key: str = ""
) -> tuple[Game, Callable[[Query], Any]]:
    """Build a game from a value function instead of a model and an image.

    Args:
        value: A function from coalitions (C, N) to `Outputs` or to values (C,). Values are treated
            as the log-odds of class 0 in a model with two classes.
        n_players: The number of players, N. All players have the same area.
        key: The sample key, which seeds `Game.rng`.

    Returns:
        The game, and a function that answers its queries. Pass that function to `drive_coroutine`.
    """

    def answer_query(query: Any) -> Outputs:
        """Evaluate the value function on the coalitions of a query."""
        result = value(query.coalitions_CN)
        if isinstance(result, Outputs):
            return drop_unrequested_outputs(result, query)
        value_C1 = torch.as_tensor(result).double()[:, None]
        prediction_C = (value_C1[:, 0] <= 0).long()
        return Outputs.from_tensors((0,), value_C1, value_C1, prediction_C, n_classes=2)

    ends = answer_query(Coalitions(build_end_coalitions(n_players), entropy=True))
    share_N = torch.full((n_players,), 1 / n_players, dtype=torch.float64)
    return Game(n_players=n_players, key=key, ends=ends, share_N=share_N), answer_query


def drive_coroutine(coroutine: GameCoroutine, answer: Callable[[Any], Any]) -> Any:
    """Run a coroutine to its end by answering each query with a function.

    Args:
        coroutine: A coroutine that has not been started.
        answer: A function from a query to its answer.

    Returns:
        The return value of the coroutine.
    """
    reply = None
    while True:
        try:
            query = coroutine.send(reply)
        except StopIteration as stop:
            return stop.value
        reply = answer(query)
