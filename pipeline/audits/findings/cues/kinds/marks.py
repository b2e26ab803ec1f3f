"""Cues that consist of the very same pixels in many images, such as a logo, frame or backdrop."""

from dataclasses import dataclass, replace
from typing import Self

import numpy as np
import torch
from scipy import ndimage
from torch import Tensor
from torch.nn.functional import avg_pool2d, max_pool2d, normalize

from ...editing.image_ops import (
    PIXEL_NOISE_STD,
    add_margin,
    compute_edges,
    correlate_spectra,
    cross_correlate,
    erase_region,
    find_peaks,
    select_by_rank,
    shift_by_half,
    shift_images,
)
from .base import Cue
from .image_batch import ImageBatch

MAX_SPREAD_RATIO = 0.2
"""A pixel belongs to a mark only if its spread within the group is at most this fraction of its
distance from other images."""
MIN_FRACTION_WITH_MARK = 0.7
"""The fraction of a group's images that must have the mark. No clustering is perfectly clean."""
MIN_OUTLINE_CONTRAST = 0.3
"""Neighbouring pixels that differ by less than this have no outline between them."""
MAX_OPEN_OUTLINE_FRACTION = 0.15
"""The fraction of its outline along which a part of a mark may blend into its surroundings."""
MIN_NEIGHBOURHOOD_DENSITY = 0.3
"""A pixel is isolated unless more than this fraction of its 3 x 3 square belongs to the mark."""
N_ALIGNMENT_CANDIDATES = 4
"""The number of images that are tried as the first template when a moving mark is aligned."""
N_ALIGNMENT_REFINEMENTS = 2


@dataclass(frozen=True)
class FixedMark(Cue):
    """The same pixels at the same position in the images of a group.

    Attributes:
        pixels_CHW: The median of the group's images, after aligning them.
        mask_HW: True for the pixels of `pixels_CHW` that belong to the mark.
        shifts_I2: The offset of the mark in each image of the group. It is zero for a fixed mark.
    """

    description = "a mark {where}"
    control_description = "a patch of the same shape and position, filled with other pixels"
    pixels_CHW: Tensor
    mask_HW: Tensor
    shifts_I2: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        """Find a mark, such as a logo: pixels that most images of a group share and others lack.

        The result is None if there are no such pixels.
        """
        return cls._fit_aligned(torch.zeros(len(group), 2, dtype=torch.long), group, others)

    @classmethod
    def _fit_aligned(cls, shifts_I2: Tensor, group: ImageBatch, others: ImageBatch) -> Self | None:
        """Align a group's images by the given offsets, and find a mark that only they share.

        A mark consists of nearly identical pixels, such as a logo. The result is None without one.
        """
        aligned_ICHW = shift_images(group.pixels_BCHW, -shifts_I2)
        median_CHW = select_by_rank(aligned_ICHW)
        spread_HW = _compute_distance_quantile(aligned_ICHW, median_CHW, MIN_FRACTION_WITH_MARK)
        spread_HW = spread_HW + PIXEL_NOISE_STD
        backgrounds_OC1 = others.background_BC11[..., 0]
        # A cheap upper bound of the distance rules out almost all pixels of most groups.
        max_distance_HW = median_CHW.abs().mean(0) + backgrounds_OC1.abs().mean(1).max()
        candidate_HW = spread_HW < MAX_SPREAD_RATIO * max_distance_HW

        def select_pixels_unlike(reference_OCP: Tensor) -> Tensor:
            """Mask the pixels that agree within the group but differ from the reference images."""
            distance_P = _compute_distance_quantile(reference_OCP, median_CHW[:, candidate_HW], 0.5)
            is_far_P = spread_HW[candidate_HW] < MAX_SPREAD_RATIO * distance_P
            return candidate_HW.masked_scatter(candidate_HW, is_far_P)

        # An empty background is not a mark, even where other images have their objects.
        foreground_HW = select_pixels_unlike(backgrounds_OC1)
        if not foreground_HW.any():
            return None
        mask_HW = foreground_HW & select_pixels_unlike(others.pixels_BCHW[:, :, candidate_HW])
        if not mask_HW.any():
            return None
        mask_HW = _keep_outlined_components(mask_HW, foreground_HW & ~mask_HW, median_CHW)
        mask_HW = _drop_isolated_pixels(mask_HW)
        return cls(median_CHW, mask_HW, shifts_I2) if mask_HW.any() else None

    def add_to(self, images: ImageBatch) -> Tensor:
        """Paste the mark onto images, cycling through the positions at which it was found."""
        shifts_B2 = self.shifts_I2[torch.arange(len(images)) % len(self.shifts_I2)]
        aligned_BCHW = shift_images(images.pixels_BCHW, -shifts_B2)
        return shift_images(torch.where(self.mask_HW, self.pixels_CHW, aligned_BCHW), shifts_B2)

    def remove_from(self, images: ImageBatch) -> Tensor:
        """Paint over the mark with the background colour."""
        return erase_region(images.pixels_BCHW, self.locate(images))

    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Score how well each image matches the mark: minus the mean absolute difference."""
        aligned_BCHW = shift_images(images.pixels_BCHW, -self._find_shifts(images))
        return -(aligned_BCHW - self.pixels_CHW)[:, :, self.mask_HW].abs().mean((1, 2))

    def locate(self, images: ImageBatch) -> Tensor:
        """Return the mark's mask, at its position in each image."""
        return shift_images(self.mask_HW.expand(len(images), -1, -1), self._find_shifts(images))

    def render_alone(self, group: ImageBatch) -> Tensor:
        """Draw the mark on a blank image, where it lies in the first image it was fitted to."""
        return shift_images((self.pixels_CHW * self.mask_HW)[None], self.shifts_I2[:1])

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> Cue:
        """Return a control patch with the mark's shape and position, but with harmless content.

        Its pixels come from another part of the images that the mark was fitted to.
        """
        aligned_ICHW = shift_images(self.remove_from(group), -self.shifts_I2)
        return replace(self, pixels_CHW=shift_by_half(select_by_rank(aligned_ICHW)))

    def build_displaced_cue(self) -> Cue:
        """Return a copy of the mark that is shifted by half the image."""
        return replace(
            self, pixels_CHW=shift_by_half(self.pixels_CHW), mask_HW=shift_by_half(self.mask_HW)
        )

    def remove_control_from(self, images: ImageBatch, control: Cue) -> Tensor:
        """Return control images in which an area of the mark's shape is erased far from the mark.

        The erased area is half the image away, so the mark itself stays.
        """
        return erase_region(images.pixels_BCHW, shift_by_half(self.locate(images)))

    def erase_with_margin(self, images: ImageBatch) -> Tensor:
        """Paint over the mark and a margin around it with the background colour."""
        return erase_region(images.pixels_BCHW, add_margin(self.locate(images)))

    def _find_shifts(self, images: ImageBatch) -> Tensor:
        """Return the offset (B, 2) of the mark in each image, which is zero for a fixed mark."""
        return torch.zeros(len(images), 2, dtype=torch.long)


class MovingMark(FixedMark):
    """The same pixels at a different position in each image, near the image's decisive region."""

    has_many_positions = True
    description = "a mark in any place"
    ranking_weight = 0.95

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        """Find a mark, such as a logo, that a group's images share at varying positions.

        The images are first aligned by their edges. The result is None if no such mark exists.
        """
        shifts_I2 = _align_by_edges(group)
        _, counts = shifts_I2.unique(dim=0, return_counts=True)
        if counts.max() >= MIN_FRACTION_WITH_MARK * len(group):
            return None
        return cls._fit_aligned(shifts_I2, group, others)

    def _find_shifts(self, images: ImageBatch) -> Tensor:
        """Find the mark's offset (B, 2) in each image by least-squares template matching."""
        mask_1HW = self.mask_HW[None].float()
        correlation_BHW = cross_correlate(images.pixels_BCHW, self.pixels_CHW * mask_1HW)
        energy_BHW = cross_correlate(images.pixels_BCHW.square(), mask_1HW)
        return find_peaks(2 * correlation_BHW - energy_BHW)


def _align_by_edges(group: ImageBatch) -> Tensor:
    """Return the offset (I, 2) of each image at which the edges of the group's images agree best.

    Only the edges near the region that is enough for an image's prediction count.
    """
    edges_ICHW = compute_edges(group.pixels_BCHW) * group.near_evidence_B1HW
    edges_ICHW = normalize(edges_ICHW.flatten(1)).view_as(edges_ICHW)
    spectra_ICHF = torch.fft.rfft2(edges_ICHW)
    correlations = (
        correlate_spectra(spectra_ICHF, template_CHW)
        for template_CHW in edges_ICHW[:N_ALIGNMENT_CANDIDATES]
    )
    best_IHW = max(correlations, key=lambda scores_IHW: float(scores_IHW.amax((1, 2)).sum()))
    shifts_I2 = find_peaks(best_IHW)
    for _ in range(N_ALIGNMENT_REFINEMENTS):
        template_CHW = select_by_rank(shift_images(edges_ICHW, -shifts_I2))
        shifts_I2 = find_peaks(correlate_spectra(spectra_ICHF, template_CHW))
    return shifts_I2


def _compute_distance_quantile(images: Tensor, reference: Tensor, quantile: float) -> Tensor:
    """Return, for each pixel, a quantile of the distances of images (B, C, ...) from (C, ...)."""
    distances = (images - reference).abs().mean(1)
    return select_by_rank(distances, max(1, round(quantile * len(images))) - 1)


def _keep_outlined_components(mask_HW: Tensor, shared_HW: Tensor, pixels_CHW: Tensor) -> Tensor:
    """Drop the connected components of a candidate mark that blend into ordinary foreground.

    Foreground is ordinary if the other images have it as well. A component that blends into it
    is part of an object. For example, if the group shows squares and the other images show discs,
    then the corners of the square are not a mark.

    Args:
        mask_HW: The pixels that may be a mark.
        shared_HW: The foreground pixels that the group shares with the other images.
        pixels_CHW: The median image of the group.
    """
    component_HW = torch.zeros(mask_HW.shape, dtype=torch.long)
    ndimage.label(mask_HW.numpy(), structure=np.ones((3, 3)), output=component_HW.numpy())
    adjacent_component_HW = max_pool2d(component_HW[None].float(), 3, 1, 1)[0].long() * ~mask_HW
    density_1HW = _average_3x3(mask_HW[None].float()).clamp(min=1e-9)
    adjacent_colour_CHW = _average_3x3(pixels_CHW * mask_HW) / density_1HW
    contrast_HW = (pixels_CHW - adjacent_colour_CHW).abs().mean(0)
    blends_in_HW = shared_HW & (contrast_HW < MIN_OUTLINE_CONTRAST)
    n_labels = int(component_HW.max()) + 1
    outline_length_P = torch.bincount(adjacent_component_HW.flatten(), minlength=n_labels)
    open_length_P = torch.bincount(adjacent_component_HW[blends_in_HW], minlength=n_labels)
    is_outlined_P = open_length_P <= MAX_OPEN_OUTLINE_FRACTION * outline_length_P
    return mask_HW & is_outlined_P[component_HW]


def _drop_isolated_pixels(mask_HW: Tensor) -> Tensor:
    """Keep only the pixels of a mask that lie within two pixels of a densely masked area.

    Isolated pixels match by chance, but a dot next to a dense area belongs to the mark.
    """
    dense_1HW = mask_HW * (_average_3x3(mask_HW[None].float()) > MIN_NEIGHBOURHOOD_DENSITY)
    return mask_HW & (max_pool2d(dense_1HW.float(), 5, 1, 2)[0] > 0)


def _average_3x3(values_CHW: Tensor) -> Tensor:
    """Return the mean of each pixel and its eight neighbours.

    The image is padded with zeros and the divisor is always 9, so means at the border shrink
    towards 0.
    """
    return avg_pool2d(values_CHW, 3, 1, 1)
