"""Shapley values: the marginal contribution of a player, averaged over coalitions of the others.

The Shapley value (Shapley 1953) has three equivalent forms, and each class uses one of them:

    phi_i = sum over S in N - i of |S|! (n - |S| - 1)! / n! [v(S + i) - v(S)]     ShapleyExact
          = mean over s = 0..n-1 of the mean over |S| = s of [v(S + i) - v(S)]    ShapleyMoxi
          = mean over orders of [v(players up to i) - v(players before i)]        ShapleyPermutation

Here v is the output that `read` names, and N is the set of all n players. The game already holds
v(empty) and v(N), so these two values cost no forward pass.
"""

from dataclasses import dataclass
from math import comb
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import at_least, setting
from ...errors import UsageError
from ...inference.game import Coalitions, Game, Read
from ...inference.players import build_prefix_coalitions
from .base import MethodCoroutine, ScoringMethod
from .sampling import build_explanation

MAX_EXACT_PLAYERS = 16
"""The largest number of players for which all 2^n coalitions are evaluated."""

COALITIONS_PER_REQUEST = 4096
"""The largest number of coalitions that `ShapleyExact` requests at once."""


@dataclass(frozen=True, kw_only=True)
class ShapleyMoxi(ScoringMethod):
    """Estimates Shapley values in the same way as the baseline in the code of MoXI (CVPR 2024).

    Each round draws one number r ~ U(0, 1). For each player i, it then draws a separate, uniform
    coalition m of floor((n - 1) r) other players. The estimate is the mean of v(m + i) - v(m) over
    the rounds, where v is the target's log-odds by default. The estimator is biased, because the
    size n - 1 never occurs. It converges to (n phi_i - [v(N) - v(N - i)]) / (n - 1), not to phi_i.
    """

    component_id: ClassVar[str] = "pipeline.methods.shapley.ShapleyMoxi"

    rounds: int = setting(200, at_least(1))  # Each round costs two forward passes per player.
    seed: int = 0  # The seed of the sampled coalitions.
    # The explained output: log_odds | probability | logit
    read: Read = setting("log_odds", later=True)

    def most_forwards(self, n_players: int) -> int:
        """Return the number of forward passes: two per player and round."""
        return 2 * n_players * self.rounds

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by their mean marginal contribution to random coalitions."""
        n_players = game.n_players
        rng = game.rng(self.seed)
        total_N = torch.zeros(n_players, dtype=torch.float64)
        for _ in range(self.rounds):
            size = int((n_players - 1) * rng.random())
            without_NN = sample_coalitions_of_others(n_players, size, rng)
            with_NN = without_NN | torch.eye(n_players, dtype=torch.bool)
            outputs = yield Coalitions(torch.cat([without_NN, with_NN]))
            without_N, with_N = outputs.reading(self.read).split(n_players)
            total_N += with_N - without_N
        return build_explanation(total_N / self.rounds, self.most_forwards(n_players))


@dataclass(frozen=True, kw_only=True)
class ShapleyPermutation(ScoringMethod):
    """Estimates Shapley values from the contributions along random orders (Castro et al. 2009).

    The estimator is unbiased, and the values sum to the difference in the explained output, by
    default the log-odds, between the whole image and the fully hidden image. Pairing each order
    with its reverse follows Mitchell et al. (JMLR 2022). One such pair gives the exact values of a
    game that has no interactions of three or more players.
    """

    component_id: ClassVar[str] = "pipeline.methods.shapley.ShapleyPermutation"

    version: ClassVar[int] = 2
    # The budget of forward passes. An order costs n - 1, so 2400 pays for 50 orders of 49 players.
    # At least one order or pair of orders is evaluated.
    forwards: int = setting(2400, at_least(1))
    antithetic: bool = True  # Follow each order with its reverse.
    seed: int = 0  # The seed of the sampled orders.
    # A fixed number of orders, which replaces the budget of forward passes.
    permutations: int | None = setting(None, at_least(1), later=True)
    # The explained output: log_odds | probability | logit
    read: Read = setting("log_odds", later=True)

    def __post_init__(self):
        """Validate the settings, and raise UsageError if `antithetic` has odd `permutations`."""
        super().__post_init__()
        if self.antithetic and (self.permutations or 0) % 2:
            raise UsageError(
                f"permutations={self.permutations}: Antithetic orders come in pairs. Use an even "
                "number, or set antithetic=false."
            )

    def most_forwards(self, n_players: int) -> int:
        """Return the number of forward passes: `n_players - 1` for each sampled order."""
        return (n_players - 1) * self.count_orders(n_players)

    def count_orders(self, n_players: int) -> int:
        """Count the orders that are evaluated for one image, including the reversed orders."""
        if self.permutations is not None:
            return self.permutations
        orders_per_draw = 2 if self.antithetic else 1
        forwards_per_draw = orders_per_draw * max(1, n_players - 1)
        return orders_per_draw * max(1, self.forwards // forwards_per_draw)

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by their mean marginal contribution along random orders."""
        n_players = game.n_players
        rng = game.rng(self.seed)
        empty, full = game.ends.reading(self.read).split(1)
        total_N = torch.zeros(n_players, dtype=torch.float64)
        n_orders = self.count_orders(n_players)
        for _ in range(n_orders // 2 if self.antithetic else n_orders):
            drawn_N = torch.from_numpy(rng.permutation(n_players))
            orders = [drawn_N, drawn_N.flip(0)] if self.antithetic else [drawn_N]
            if n_players > 1:
                prefixes = [build_prefix_coalitions(x[:-1].tolist(), n_players) for x in orders]
                outputs = yield Coalitions(torch.cat(prefixes))
                values_C = outputs.reading(self.read)
            else:  # With one player, there is no coalition between the empty and the full one.
                values_C = torch.zeros(0, dtype=torch.float64)
            for order_N, inner_values in zip(orders, values_C.chunk(len(orders)), strict=True):
                total_N[order_N] += torch.cat([empty, inner_values, full]).diff()
        return build_explanation(total_N / n_orders, self.most_forwards(n_players))


@dataclass(frozen=True, kw_only=True)
class ShapleyExact(ScoringMethod):
    """Computes exact Shapley values (Shapley 1953) from all coalitions of at most 16 players."""

    component_id: ClassVar[str] = "pipeline.methods.shapley.ShapleyExact"

    # The explained output: log_odds | probability | logit
    read: Read = setting("log_odds", later=True)

    def most_forwards(self, n_players: int) -> int:
        """Return the number of forward passes: all coalitions except the empty and the full one.

        More than `MAX_EXACT_PLAYERS` players raise UsageError.
        """
        if n_players > MAX_EXACT_PLAYERS:
            raise UsageError(
                f"Exact Shapley values of n={n_players} regions need 2^{n_players} forward passes. "
                f"Use shapley_permutation, or use at most {MAX_EXACT_PLAYERS} regions, such as a "
                "patch grid with players.grid=4."
            )
        return 2**n_players - 2

    def explain(self, game: Game) -> MethodCoroutine:
        """Rank the players by their exact Shapley values, computed from all coalitions."""
        n_players = game.n_players
        evaluations = self.most_forwards(n_players)
        n_coalitions = 2**n_players
        # Player i is visible in a coalition if bit i of the coalition's index is set.
        index_C = torch.arange(n_coalitions)
        coalitions_CN = (index_C[:, None] >> torch.arange(n_players)) & 1 == 1
        value_C = torch.empty(n_coalitions, dtype=torch.float64)
        value_C[[0, -1]] = game.ends.reading(self.read)
        for start in range(1, n_coalitions - 1, COALITIONS_PER_REQUEST):
            chunk = slice(start, min(start + COALITIONS_PER_REQUEST, n_coalitions - 1))
            outputs = yield Coalitions(coalitions_CN[chunk])
            value_C[chunk] = outputs.reading(self.read)

        weights = [1 / (n_players * comb(n_players - 1, size)) for size in range(n_players)]
        weight_by_size = torch.tensor(weights, dtype=torch.float64)
        size_C = coalitions_CN.sum(1)
        scores_N = torch.empty(n_players, dtype=torch.float64)
        for player in range(n_players):
            without_player = index_C[~coalitions_CN[:, player]]
            gains = value_C[without_player + 2**player] - value_C[without_player]
            scores_N[player] = weight_by_size[size_C[without_player]] @ gains
        return build_explanation(scores_N, evaluations)


def sample_coalitions_of_others(n_players: int, size: int, rng: np.random.Generator) -> Tensor:
    """Draw uniform coalitions (N, N) of `size` players, where row i never contains player i."""
    keys_NN = rng.random((n_players, n_players))
    np.fill_diagonal(keys_NN, np.inf)
    threshold_N = np.partition(keys_NN, size, axis=1)[:, size]
    return torch.from_numpy(keys_NN < threshold_N[:, None])
