"""Read the importance of each player or pixel from any kind of explanation."""

from typing import Literal

import numpy as np
import torch
from torch import Tensor

from ...inference.game import Game
from ...inference.players import compute_rank_scores, upsample_heatmap
from ..methods import Attribution
from ..methods.base import rank_players

HeatmapScale = Literal["raw", "unit", "rank"]


def compute_player_importance(attribution: Attribution, n_players: int) -> Tensor:
    """Return the method's scores, or scores derived from its order if it has none.

    For a metric that `reads_magnitudes`, the scores of a search are its gain map. Without scores,
    the player at position k of the order gets N - k, counting from k = 0. The float64 result (N,)
    may be `attribution.scores_N` itself, so do not write to it.
    """
    if attribution.scores_N is not None:
        return attribution.scores_N.double()
    return torch.from_numpy(compute_rank_scores(attribution.order, n_players))


def compute_pixel_importance(attribution: Attribution, game: Game) -> Tensor:
    """Return the method's heatmap, or else give each pixel the importance of its player.

    The result (H, W) has the size of the model's input, so the game must have an image. Do not
    write to it. Only a metric that sets `reads_pixels` gets the heatmap at its own resolution.
    """
    if game.regions_HW is None:
        raise ValueError(
            "This metric scores pixels, but the game has no image. Use a metric that scores "
            "whole patches, such as regions."
        )
    if attribution.full_heat_HW is not None:
        return attribution.full_heat_HW
    if attribution.heat_hw is not None:
        return upsample_heatmap(attribution.heat_hw, game.regions_HW.shape)
    return compute_player_importance(attribution, game.n_players).float()[game.regions_HW]


def get_exact_heatmap(attribution: Attribution, game: Game) -> Tensor | None:
    """Return the heatmap (H, W) in the precision of its method, or None if there is none."""
    if attribution.heat_hw is None and attribution.full_heat_HW is None:
        return None
    exact_HW = attribution.exact_heat_HW
    return compute_pixel_importance(attribution, game) if exact_HW is None else exact_HW


def order_by_pixel_ranks(heatmap_HW: Tensor, regions_HW: Tensor) -> list[int]:
    """Order the players by the mean rank of their pixels. Equal pixels share their mean rank."""
    _, level_P, count_V = np.unique(
        heatmap_HW.numpy(force=True).ravel(), return_inverse=True, return_counts=True
    )
    rank_P = (count_V.cumsum() - count_V / 2)[level_P]
    regions_P = regions_HW.flatten()
    return rank_players(regions_P.bincount(torch.from_numpy(rank_P)) / regions_P.bincount())


def get_pointed_regions(attribution: Attribution, game: Game) -> Tensor | None:
    """Return the player of each pixel for `compute_pointing`, or None to point at a pixel."""
    has_heatmap = attribution.heat_hw is not None or attribution.full_heat_HW is not None
    return None if has_heatmap else game.regions_HW


def is_constant(values: Tensor) -> bool:
    """Check whether all values are equal, as in an empty heatmap."""
    return bool(values.max() == values.min())


def scale_heatmap(heatmap_HW: Tensor) -> Tensor:
    """Map the minimum to 0 and the maximum to 1, in float64. A constant heatmap becomes 0."""
    shifted_HW = heatmap_HW.double() - heatmap_HW.min()
    return shifted_HW / (float(shifted_HW.max()) or 1)


def apply_heatmap_scale(heatmap_HW: Tensor, scale: HeatmapScale) -> Tensor:
    """Return a heatmap unchanged, stretched to the range from 0 to 1, or as ranks in that range."""
    if scale == "raw":
        return heatmap_HW
    if scale == "unit":
        return scale_heatmap(heatmap_HW)
    _, index_HW, count_U = heatmap_HW.unique(return_inverse=True, return_counts=True)
    rank_U = count_U.cumsum(0).double() - (count_U + 1) / 2  # Equal values share their mean rank.
    return rank_U[index_HW] / max(1, heatmap_HW.numel() - 1)
