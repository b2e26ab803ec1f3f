"""Bring the heatmaps of different methods to one scale, for the metric of a user."""

from typing import Literal

from torch import Tensor

from .importance import scale_heatmap

HeatmapScale = Literal["raw", "unit", "rank"]


def apply_heatmap_scale(heatmap_HW: Tensor, scale: HeatmapScale) -> Tensor:
    """Return a heatmap unchanged, stretched to the range from 0 to 1, or as ranks in that range."""
    if scale == "raw":
        return heatmap_HW
    if scale == "unit":
        return scale_heatmap(heatmap_HW)
    _, index_HW, count_U = heatmap_HW.unique(return_inverse=True, return_counts=True)
    rank_U = count_U.cumsum(0).double() - (count_U + 1) / 2  # Equal values share their mean rank.
    return rank_U[index_HW] / max(1, heatmap_HW.numel() - 1)
