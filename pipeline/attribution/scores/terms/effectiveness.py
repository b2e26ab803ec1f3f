"""The effectiveness term of SMDL (ICLR 2024)."""

from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor

from ....core.components.limits import Component
from .base import TermInputs

SETS_PER_CHUNK = 64
"""The number of unrelated sets that are rated at once. Each set needs N x N distances in memory."""


@dataclass(frozen=True, kw_only=True)
class Effectiveness(Component):
    """Rewards a set whose players differ from each other (SMDL, ICLR 2024).

    The term is sum_{i in S} min_{j in S, j != i} d(f_i, f_j). The vector f_i holds the model's
    features when only player i is visible, and d = arccos(cosine) / pi. A set with a single player
    has the value 0. The term grows with the set, so the preset `smdl` gives it a small weight.
    """

    component_id: ClassVar[str] = "pipeline.scores.terms.effectiveness.Effectiveness"

    weight: float = 1.0  # The term's factor in the score. 0 leaves the term out.

    @property
    def needs(self) -> set[Any]:
        """The distances between the features of the single players."""
        return {"singles"}

    def __call__(self, seen: TermInputs) -> Tensor:
        """Return each set's diversity: the sum of each player's distance to its nearest neighbour.

        With non-negative features, the diversity is at most half the size of the set.
        """
        assert seen.distances_NN is not None
        return compute_diversity(seen.picked_CN, seen.distances_NN)


def compute_angular_distances(features_ND: Tensor) -> Tensor:
    """Return the angle between each pair of feature vectors (N, N), divided by pi, in float64."""
    unit_ND = torch.nn.functional.normalize(features_ND.double(), dim=1)
    return (unit_ND @ unit_ND.T).clamp(-1, 1).arccos() / torch.pi


def compute_diversity(picked_CN: Tensor, distances_NN: Tensor) -> Tensor:
    """Sum, over the players of each set, the distance to the nearest other player of that set.

    In a greedy step, each set is a common set S plus one player a. Such a set needs only one row of
    distances, because its value is sum_s min(nearest_s, d_sa) + min_s d_sa.
    """
    common_N = picked_CN.all(0)
    extra_CN = picked_CN & ~common_N
    is_greedy_step = len(picked_CN) != 1 and bool((extra_CN.sum(1) == 1).all())
    if not is_greedy_step:
        chunks = picked_CN.split(SETS_PER_CHUNK)
        return torch.cat([_sum_nearest_distances(chunk_CN, distances_NN) for chunk_CN in chunks])
    if not common_N.any():
        return torch.zeros(len(picked_CN), dtype=torch.float64)
    added_C = extra_CN.int().argmax(1)
    to_added_CS = distances_NN[added_C][:, common_N]
    nearest_S = _find_nearest_distances(common_N[None], distances_NN)[0, common_N]
    return torch.minimum(to_added_CS, nearest_S).sum(1) + to_added_CS.amin(1)


def _sum_nearest_distances(picked_CN: Tensor, distances_NN: Tensor) -> Tensor:
    """Compute the diversity of arbitrary sets directly from its definition (C,)."""
    nearest_CN = _find_nearest_distances(picked_CN, distances_NN)
    return torch.where(picked_CN & nearest_CN.isfinite(), nearest_CN, 0.0).sum(1)


def _find_nearest_distances(picked_CN: Tensor, distances_NN: Tensor) -> Tensor:
    """Return each player's distance to the nearest other player of each set, or infinity (C, N)."""
    to_others_NN = distances_NN.clone().fill_diagonal_(torch.inf)
    not_picked_C1N = ~picked_CN[:, None, :]
    return to_others_NN.masked_fill(not_picked_C1N, torch.inf).amin(2)
