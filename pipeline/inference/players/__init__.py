"""Players: the ways to cut an image into regions.

`protocol` defines the interface. `regions`, `orders` and `heatmaps` hold the helpers that convert
between players, orders and pixels.
"""

from .heatmaps import decode_heatmap, downsample_heatmap, encode_heatmap, upsample_heatmap
from .orders import (
    build_prefix_coalitions,
    compute_assigned_values,
    compute_rank_scores,
    compute_two_sided_values,
)
from .protocol import Players
from .regions import build_grid_regions, compute_area_fractions
from .view import View, build_blank_view

__all__ = [
    "Players",
    "View",
    "build_blank_view",
    "build_grid_regions",
    "build_prefix_coalitions",
    "compute_area_fractions",
    "compute_assigned_values",
    "compute_rank_scores",
    "compute_two_sided_values",
    "decode_heatmap",
    "downsample_heatmap",
    "encode_heatmap",
    "upsample_heatmap",
]
