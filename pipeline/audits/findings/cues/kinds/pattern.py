"""The cue that consists of an overlay on the images, such as a half-transparent watermark."""

from dataclasses import dataclass, replace
from typing import NamedTuple, Self

import numpy as np
import torch
from scipy import fft
from torch import Tensor
from torch.nn.functional import normalize

from ...editing.image_ops import (
    add_margin,
    box_blur,
    compute_edges,
    erase_region,
    shift_by_half,
)
from .base import Cue
from .image_batch import ImageBatch

MAX_OBJECT_AREA_FRACTION = 0.5
"""A pattern that covers more of the image than this, with its margin, is not an object."""

DAMPING = 1e-3
"""The integral forgets structures of more than about 200 pixels, in which noise accumulates."""
NOISE_FACTOR = 2.0
"""Offsets below this multiple of the median offset are faded out as noise."""
MAX_OPACITY = 0.8
"""An image cannot be restored below an opaque overlay."""


@dataclass(frozen=True)
class OverlaidPattern(Cue):
    """An overlay that changes the mean and reduces the variance of each pixel.

    If a group's objects are all at the same position, the fitted pattern is their average image.
    The pattern is therefore added only around the object of a test image, never on top of it.

    Attributes:
        usual_mean_CHW: The mean of the other images.
        offset_CHW: The mean of the group minus `usual_mean_CHW`.
        std_ratio_CHW: The standard deviation of the group relative to the other images, at most 1.
        edges_ICHW: The saturated edges of each image of the group, in float16.
    """

    is_translucent = True
    description = "a pattern {where}"
    ranking_weight = 0.75
    occurs_in_objects = True
    # With lower limits, the "pattern" would just be a few images on top of each other.
    min_distinctness = 3.0
    min_images = 8
    usual_mean_CHW: Tensor
    offset_CHW: Tensor
    std_ratio_CHW: Tensor
    edges_ICHW: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        """Estimate a translucent overlay, such as a watermark, that a group of images shares.

        The overlay gives the other images the group's mean and standard deviation in each pixel.
        """
        group_mean_CHW, group_std_CHW = group.pixel_statistics
        usual_mean_CHW, usual_std_CHW = others.pixel_statistics
        return cls(
            usual_mean_CHW=usual_mean_CHW,
            offset_CHW=group_mean_CHW - usual_mean_CHW,
            std_ratio_CHW=(group_std_CHW / usual_std_CHW).clamp(max=1),
            edges_ICHW=torch.cat([_compute_saturated_edges(part).half() for part in group.split()]),
        )

    def add_to(self, images: ImageBatch) -> Tensor:
        """Lay the pattern over each image, except over its object."""
        faded_BCHW = torch.lerp(self.usual_mean_CHW, images.pixels_BCHW, self.std_ratio_CHW)
        return torch.lerp(self.offset_CHW + faded_BCHW, images.pixels_BCHW, images.object_B1HW)

    def remove_from(self, images: ImageBatch) -> Tensor:
        """Subtract the overlay's mean offset from images. Their contrast is not restored."""
        return images.pixels_BCHW - self.offset_CHW

    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Score how strongly each image shows the overlay, by the similarity of its edges.

        The score is the median cosine similarity with the edges of the images that the overlay was
        fitted to. With the median, an image does not score high merely because it is among them.
        """
        group_edges_IP = normalize(self.edges_ICHW.float().flatten(1))
        similarities = [
            normalize(_compute_saturated_edges(portion).flatten(1)) @ group_edges_IP.T
            for portion in images.split()
        ]
        return torch.cat(similarities).median(1).values

    def locate(self, images: ImageBatch) -> Tensor:
        """Return the overlay's mask for each image: the area where its source images share edges.

        The masks are views of one tensor.
        """
        energy_1HW = self.edges_ICHW.float().mean(0).square().mean(0, keepdim=True)
        energy_1HW = box_blur(energy_1HW, radius_fraction=0.03)
        lowest, highest = energy_1HW.aminmax()
        return (energy_1HW >= lowest + (highest - lowest) / 4).expand(len(images), -1, -1)

    def build_displaced_cue(self) -> Cue:
        """Return a copy of the pattern that is shifted by half the image."""
        return replace(
            self,
            offset_CHW=shift_by_half(self.offset_CHW),
            std_ratio_CHW=shift_by_half(self.std_ratio_CHW),
        )

    def erase_with_margin(self, images: ImageBatch) -> Tensor | None:
        """Paint over the pattern and a margin, or return None if it is too large for an object."""
        region_BHW = add_margin(self.locate(images))
        if region_BHW.float().mean() > MAX_OBJECT_AREA_FRACTION:
            return None
        return erase_region(images.pixels_BCHW, region_BHW)


def _compute_saturated_edges(images: ImageBatch) -> Tensor:
    """Return the edges through a tanh, so that a very strong edge counts like any clear edge."""
    return (2 * compute_edges(images.pixels_BCHW)).tanh()


class Overlay(NamedTuple):
    """An overlay that turns each normalised pixel x into (1 - opacity) * x + paint.

    An `OverlaidPattern` is the mean of a few images. That is enough to show a shortcut, but the
    images shine through it, and a layer that is fitted to it learns to ignore those images instead
    of the overlay. The median of the images' gradients has only the edges that the images share,
    and the overlay is the integral of these edges (Dekel et al., CVPR 2017).

    Attributes:
        paint_CHW: The colour of the overlay times its opacity.
        opacity_HW: The opacity, from 0 to `MAX_OPACITY`.
    """

    paint_CHW: Tensor
    opacity_HW: Tensor

    @classmethod
    def estimate(cls, images_BCHW: Tensor) -> Self:
        """Estimate a translucent overlay, such as a watermark, that images have at one position.

        Its opacity is taken to be proportional to its visibility.
        """
        pixels_BCHW = images_BCHW.numpy()
        offset_CHW = _integrate(*(np.median(np.diff(pixels_BCHW, axis=a), 0) for a in (2, 3)))
        offset_CHW -= np.median(offset_CHW, (1, 2), keepdims=True)
        size_HW = np.linalg.norm(offset_CHW, axis=0)
        noise = NOISE_FACTOR * np.median(size_HW) + 1e-6
        weight_HW = (size_HW / noise - 1).clip(0, 1)
        offset_CHW, size_HW = offset_CHW * weight_HW, size_HW * weight_HW

        # The images differ less from each other where the overlay covers them.
        spread_HW = pixels_BCHW.std(0).mean(0)
        design_P2 = np.stack([np.ones(size_HW.size), -size_HW.ravel()], 1)
        (free_spread, slope), *_ = np.linalg.lstsq(design_P2, spread_HW.ravel())
        opacity_HW = (size_HW * slope / max(free_spread, 1e-6)).clip(0, MAX_OPACITY)
        below_CHW = np.median(pixels_BCHW, 0) - offset_CHW
        below_C11 = (below_CHW * weight_HW).sum((1, 2), keepdims=True) / max(weight_HW.sum(), 1)
        paint_CHW = offset_CHW + opacity_HW * below_C11
        return cls(torch.from_numpy(paint_CHW).float(), torch.from_numpy(opacity_HW).float())

    def add_to(self, image_CHW: Tensor) -> Tensor:
        """Alpha-blend the overlay onto an image."""
        return (1 - self.opacity_HW) * image_CHW + self.paint_CHW

    def remove_from(self, image_CHW: Tensor) -> Tensor:
        """Recover the image below the translucent overlay by inverting the alpha blending."""
        return (image_CHW - self.paint_CHW) / (1 - self.opacity_HW)


def _integrate(down_ChW: np.ndarray, right_CHw: np.ndarray) -> np.ndarray:
    """Reconstruct the image (C, H, W) that best fits given vertical and horizontal gradients.

    The cosine transform diagonalises the Poisson equation of this least-squares problem.
    """
    divergence_CHW = np.diff(down_ChW, axis=1, prepend=0, append=0)
    divergence_CHW += np.diff(right_CHw, axis=2, prepend=0, append=0)
    rows_H, columns_W = (2 - 2 * np.cos(np.pi * np.arange(n) / n) for n in divergence_CHW.shape[1:])
    spectrum_CHW = np.asarray(fft.dctn(divergence_CHW, axes=(1, 2)))
    return np.asarray(
        fft.idctn(-spectrum_CHW / (rows_H[:, None] + columns_W + DAMPING), axes=(1, 2))
    )
