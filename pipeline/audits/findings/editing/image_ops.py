"""The image operations from which cues are built. All shifts wrap around the image's border."""

from functools import lru_cache

import numpy as np
import torch
from torch import Tensor
from torch.fft import irfft2, rfft2

PIXEL_NOISE_STD = 0.02
"""Normalised pixels with a smaller standard deviation than this count as equal."""
MARGIN_RADIUS_FRACTION = 0.075
"""The width of the margin that `add_margin` adds, as a fraction of the image's shorter side."""


def compute_background_colour(pixels_BCHW: Tensor) -> Tensor:
    """Estimate each image's background (B, C, 1, 1) as the median of each channel.

    NaN pixels are ignored, and an image that is entirely NaN gets 0.
    """
    pixels_BCP = pixels_BCHW.flatten(2)
    if pixels_BCP.sum().isnan():
        return pixels_BCP.nanmedian(2).values.nan_to_num()[..., None, None]
    middle = (pixels_BCP.shape[2] - 1) // 2
    return torch.tensor(np.partition(pixels_BCP.numpy(), middle)[..., middle, None, None])


def select_by_rank(images: Tensor, rank: int | None = None) -> Tensor:
    """Sort each pixel's values across the images, and return the value at the given rank.

    The smallest value has the rank 0, and the default is the lower median. NumPy is used because it
    sorts with vector instructions, which PyTorch does not.
    """
    rank = (len(images) - 1) // 2 if rank is None else rank
    values = np.moveaxis(images.numpy(), 0, -1).copy()
    values.sort()
    return torch.from_numpy(values[..., rank].copy())


def erase_region(pixels_BCHW: Tensor, region_BHW: Tensor) -> Tensor:
    """Paint over a region of each image with the median colour of the rest of that image."""
    rest_BCHW = pixels_BCHW.masked_fill(region_BHW[:, None], torch.nan)
    return torch.where(region_BHW[:, None], compute_background_colour(rest_BCHW), rest_BCHW)


def add_margin(region_BHW: Tensor) -> Tensor:
    """Dilate regions by `MARGIN_RADIUS_FRACTION` of the image's shorter side."""
    return box_blur(region_BHW.float(), MARGIN_RADIUS_FRACTION) > 0


def box_blur(values_BCHW: Tensor, radius_fraction: float) -> Tensor:
    """Replace each pixel with the mean of a square around it.

    `radius_fraction` is half the square's side, relative to the image's shorter side. At the
    border, only the part of the square in the image counts. The batch axis may be missing.
    """
    radius = round(radius_fraction * min(values_BCHW.shape[-2:]))
    rows_HH, columns_WW = (_get_window_matrix(side, radius) for side in values_BCHW.shape[-2:])
    sums_BCHW = rows_HH.to(values_BCHW) @ values_BCHW @ columns_WW.to(values_BCHW)
    return sums_BCHW.div_(rows_HH.sum(1)[:, None] * columns_WW.sum(0))


@lru_cache(maxsize=32)
def _get_window_matrix(side: int, radius: int) -> Tensor:
    """Return the matrix that sums the neighbours along one axis. It is faster than pooling."""
    return torch.ones(side, side).triu(-radius).tril(radius)


def compute_edges(pixels_BCHW: Tensor) -> Tensor:
    """Compute the differences between neighbouring pixels.

    Returns:
        A tensor (B, 2 C, H, W): the vertical differences, followed by the horizontal differences.
        The last row of the former and the last column of the latter are zero.
    """
    edges_B2CHW = pixels_BCHW.new_zeros(len(pixels_BCHW), 2, *pixels_BCHW.shape[1:])
    torch.sub(pixels_BCHW[:, :, 1:], pixels_BCHW[:, :, :-1], out=edges_B2CHW[:, 0, :, :-1])
    torch.sub(pixels_BCHW[..., 1:], pixels_BCHW[..., :-1], out=edges_B2CHW[:, 1, ..., :-1])
    return edges_B2CHW.flatten(1, 2)


def cross_correlate(values_BCHW: Tensor, template_CHW: Tensor) -> Tensor:
    """Compute the circular cross-correlation of each image with a template.

    Returns:
        A tensor (B, H, W). The entry (y, x) is the dot product of the image with the template
        shifted down by y and right by x.
    """
    return correlate_spectra(rfft2(values_BCHW), template_CHW)


def correlate_spectra(spectra_BCHF: Tensor, template_CHW: Tensor) -> Tensor:
    """Compute the circular cross-correlation (B, H, W) with a template from images' `rfft2`."""
    template_CHF = rfft2(template_CHW).conj_physical().expand_as(spectra_BCHF[0])
    product_BHF = torch.zeros_like(spectra_BCHF[:, 0])
    for channel, template_HF in enumerate(template_CHF):
        product_BHF.addcmul_(spectra_BCHF[:, channel], template_HF)
    return irfft2(product_BHF, template_CHW.shape[1:])


def find_peaks(scores_BHW: Tensor) -> Tensor:
    """Return the row and the column (B, 2) of each map's maximum."""
    flat_index_B = scores_BHW.flatten(1).argmax(1)
    width = scores_BHW.shape[2]
    return torch.stack([flat_index_B // width, flat_index_B % width], 1)


def shift_images(images: Tensor, shifts_B2: Tensor) -> Tensor:
    """Shift each of the images (B, ..., H, W) circularly, down and right by its own offset."""
    pairs = zip(images, shifts_B2.tolist(), strict=True)
    return torch.stack([image.roll(shift, (-2, -1)) for image, shift in pairs])


def shift_by_half(images: Tensor) -> Tensor:
    """Move every pixel as far as possible: down by half the height, and right by half the width."""
    return images.roll([side // 2 for side in images.shape[-2:]], (-2, -1))
