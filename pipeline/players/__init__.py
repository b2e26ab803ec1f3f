"""Players: the ways to cut an image into regions.

`protocol` defines the interface. `regions`, `orders` and `heatmaps` hold the helpers that convert
between players, orders and pixels.
"""

from pipeline.players.heatmaps import (
    decode_heatmap,
    downsample_heatmap,
    encode_heatmap,
    upsample_heatmap,
)
from pipeline.players.orders import (
    build_prefix_coalitions,
    compute_assigned_values,
    compute_rank_scores,
    compute_two_sided_values,
)
from pipeline.players.protocol import Players
from pipeline.players.regions import (
    build_grid_regions,
    build_placeholder_regions,
    compute_area_fractions,
    renumber_regions,
)
from pipeline.players.view import View, build_blank_view

__all__ = [
    "Players",
    "View",
    "build_blank_view",
    "build_grid_regions",
    "build_placeholder_regions",
    "build_prefix_coalitions",
    "compute_area_fractions",
    "compute_assigned_values",
    "compute_rank_scores",
    "compute_two_sided_values",
    "decode_heatmap",
    "downsample_heatmap",
    "encode_heatmap",
    "renumber_regions",
    "upsample_heatmap",
]
