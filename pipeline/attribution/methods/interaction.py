"""Split the gain of each step of an order into the player's own value and its interaction.

The definitions are those of MoXI (CVPR 2024, Sec. 3). S is the set of the earlier players of the
order, and b is the next player. N is the set of all n players, and v is the target's log-odds.

- Insertion uses the self-context. The gain is v(S+b) - v(S), the own value is v(b) - v(empty), and
  the interaction I0(S, b) is their difference.
- Deletion uses the full context. The gain is the loss v(N-S) - v(N-S-b), and the own value is
  v(N) - v(N-b). The paper's I_d(S, b) is the own value minus the gain, divided by n - |S|.
"""

from collections.abc import Generator
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import ArrayLike
from torch import Tensor

from ...inference.game import OBJECTIVES, Coalitions, Objective, Outputs, Query


class StepGains(NamedTuple):
    """The parts of the gain of each step of an order, in log-odds. Their sum is the gain.

    A gain is the rise of the target's log-odds for insertion, and its fall for deletion.

    Attributes:
        own: What the step's player gains if it is the only player that is inserted or deleted.
        interaction: What it gains beyond that after the earlier players. A negative value means
            that the earlier players have made it redundant.
    """

    own: np.ndarray
    interaction: np.ndarray

    @property
    def gain(self) -> np.ndarray:
        """The whole gain of each step."""
        return self.own + self.interaction


class SinglePlayerValues:
    """Collects the target's log-odds with one player visible (insertion) or hidden (deletion).

    Most searches evaluate some of these coalitions anyway, so only the others cost a forward pass.
    """

    def __init__(self, n_players: int):
        self._n_players = n_players
        self._values_N: dict[str, Tensor] = {
            objective: torch.full((n_players,), torch.nan, dtype=torch.float32)
            for objective in OBJECTIVES
        }

    def complete(self, objective: Objective) -> Generator[Query, Any, Tensor]:
        """Evaluate the players that have not been observed, and return all values (N,)."""
        values_N = self._values_N[objective]
        is_missing_N = values_N.isnan()
        if is_missing_N.any():
            picked_CN = torch.eye(self._n_players, dtype=torch.bool)[is_missing_N]
            outputs = yield Coalitions(picked_CN if objective == "insertion" else ~picked_CN)
            values_N[is_missing_N] = outputs.value_C.float()
        return values_N

    def observe(self, query: Coalitions, outputs: Outputs) -> None:
        """Keep the values of those coalitions that show or hide exactly one player."""
        coalitions_CN = query.coalitions_CN.numpy()
        if len(coalitions_CN) == 1 and 1 < np.count_nonzero(coalitions_CN) < self._n_players - 1:
            return  # This is the usual request of a cheap search.
        sizes = coalitions_CN.sum(1).tolist()
        for objective, size in (("insertion", 1), ("deletion", self._n_players - 1)):
            if size in sizes:
                rows = np.flatnonzero(np.equal(sizes, size))
                players = (coalitions_CN[rows] == (objective == "insertion")).argmax(1)
                self._values_N[objective].numpy()[players] = outputs.value_array_C[rows]


def compute_own_values(objective: Objective, singles_N: Tensor, ends: Outputs) -> Tensor:
    """Compute what each player gains alone, from v with only that player visible or hidden."""
    empty, full = ends.value_C
    return singles_N - empty if objective == "insertion" else full - singles_N


def compute_interactions(
    order: list[int], objective: Objective, path_values: Tensor, singles_N: Tensor, ends: Outputs
) -> Tensor:
    """Compute the paper's interaction of each player of an order with the earlier players.

    `path_values` holds v after each player of the order. `singles_N` holds v with a single player
    visible (insertion) or hidden (deletion). The first player's interaction is 0.
    """
    empty, full = ends.value_C
    start = empty if objective == "insertion" else full
    previous_values = torch.cat([start[None], path_values])[:-1]
    interactions = path_values - previous_values - singles_N[order] + start
    if objective == "deletion":
        interactions = interactions / (len(singles_N) - torch.arange(len(order)))
    interactions[:1] = 0.0  # The first player has no earlier players to interact with.
    return interactions


def split_step_gains(
    order: ArrayLike, objective: str, own_value_N: ArrayLike, interaction: ArrayLike
) -> StepGains:
    """Convert the stored columns `order`, `own_value` and `interaction` to gains in one unit.

    The arrays may have a first axis for several rows.
    """
    own_N = np.asarray(own_value_N, dtype=np.float64)
    interaction_S = np.asarray(interaction, dtype=np.float64)
    if objective == "deletion":
        n_visible_S = own_N.shape[-1] - np.arange(interaction_S.shape[-1])
        interaction_S = convert_deletion_interactions(interaction_S, n_visible_S)
    return StepGains(np.take_along_axis(own_N, np.asarray(order, np.int64), -1), interaction_S)


def convert_deletion_interactions(stored: np.ndarray, n_visible: int | np.ndarray) -> np.ndarray:
    """Turn the paper's I_d into the gain minus the own value, given the players before the step."""
    return 0.0 - stored * n_visible  # A negation would turn 0 into -0.
