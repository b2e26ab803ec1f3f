"""Lay maps and frames over images. All values lie between 0 and 1.

Matplotlib is imported on first use, because workers need only `highlight_image`.
"""

from collections.abc import Sequence

import numpy as np

HEAT_COLORMAP = "viridis"
"""A perceptually uniform colour map that also works for colour-blind readers."""
FRAME_SHARE = 0.015
"""The width of a frame, as a fraction of the image's height."""


def highlight_image(pixels_HWC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """Darken an image where its heatmap is low. A pixel is dark grey at 0, and unchanged at 1."""
    dark_HWC = 0.16 * _average_channels(pixels_HWC) + 0.09
    visibility_HW = np.where(heat_HW > 0, 0.4 + 0.6 * heat_HW, 0)
    return dark_HWC + (pixels_HWC - dark_HWC) * visibility_HW[..., None]


def tint_image(pixels_HWC: np.ndarray, share_HW: np.ndarray) -> np.ndarray:
    """Lay a map over a grey copy of an image, from dark blue at 0 to yellow at 1."""
    return 0.7 * colour_map(share_HW, HEAT_COLORMAP) + 0.3 * _average_channels(pixels_HWC)


def blend_heatmap(pixels_HWC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """Mix an image in equal parts with a heatmap, whose minimum is blue and maximum red."""
    share_HW = (heat_HW - heat_HW.min()) / max(float(np.ptp(heat_HW)), 1e-12)
    return (pixels_HWC + colour_map(share_HW, "turbo")) / 2


def frame_region(
    pixels_HWC: np.ndarray, region: tuple[slice, slice], colour: Sequence[float]
) -> np.ndarray:
    """Return a copy of an image with a frame along the inside of some rows and columns."""
    framed_HWC, width = pixels_HWC.copy(), max(1, round(FRAME_SHARE * len(pixels_HWC)))
    part_hwC = framed_HWC[region]
    part_hwC[:width] = part_hwC[-width:] = part_hwC[:, :width] = part_hwC[:, -width:] = colour
    return framed_HWC


def colour_map(values: np.ndarray, colormap: str) -> np.ndarray:
    """Return the RGB colours of values in a Matplotlib colour map, along a new last axis."""
    from matplotlib import colormaps

    return colormaps[colormap](values)[..., :3]


def _average_channels(pixels_HWC: np.ndarray) -> np.ndarray:
    """Return the grey image (H, W, 1). `mean` is slow along such a short axis."""
    return np.einsum("hwc->hw", pixels_HWC)[..., None] / pixels_HWC.shape[2]
