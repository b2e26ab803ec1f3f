"""A batch of images with cached estimates of where their objects are and how they look."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import interpolate

from ...editing.image_ops import (
    PIXEL_NOISE_STD,
    box_blur,
    compute_background_colour,
    compute_edges,
)

GRAIN_RADIUS_FRACTION = 0.02
"""Images are blurred over this fraction of their side first, because noise has stronger edges than
objects have."""
MIN_OBJECT_SALIENCY = 0.2
IMAGES_PER_PORTION = 8
"""Large batches are analysed in portions, because edges take several times an image's memory."""
_INHERITED_PROPERTIES = (
    "saliency_B1HW",
    "object_B1HW",
    "background_BC11",
    "tones_B2C",
    "foreground_B1HW",
    "object_colour_BC",
)
"""The cached properties that a subset takes over from the whole batch."""


@dataclass(frozen=True)
class ImageBatch:
    """Images together with their evidence: the regions that are enough for their predictions.

    Attributes:
        pixels_BCHW: The normalised images.
        evidence_Bcc: The fraction of each cell that the image's evidence covers.
    """

    pixels_BCHW: Tensor
    evidence_Bcc: Tensor

    def __len__(self) -> int:
        return len(self.pixels_BCHW)

    def __getitem__(self, index: Any) -> ImageBatch:
        """Select images by a slice, by indices or by a boolean mask.

        The subset takes the `_INHERITED_PROPERTIES` from this batch. All shortcuts are tested on
        subsets of the same images, so these properties are computed only once.
        """
        subset = ImageBatch(self.pixels_BCHW[index], self.evidence_Bcc[index])
        vars(subset).update({name: getattr(self, name)[index] for name in _INHERITED_PROPERTIES})
        return subset

    @classmethod
    def stack(cls, images: Sequence[Tensor], evidence: Sequence[Tensor]) -> ImageBatch:
        """Stack images (C, H, W) and coarse masks (c, c) of their decisive regions into a batch.

        The cached properties, such as saliency maps, are computed for a few images at a time.
        """
        batch = cls(torch.stack(list(images)), torch.stack(list(evidence)))
        portions = zip(
            batch.pixels_BCHW.split(IMAGES_PER_PORTION),
            batch.evidence_Bcc.split(IMAGES_PER_PORTION),
            strict=True,
        )
        analysed = [cls(*portion)[:] for portion in portions]
        for name in _INHERITED_PROPERTIES:
            vars(batch)[name] = torch.cat([vars(portion).pop(name) for portion in analysed])
        return batch

    def select(self, indices: Sequence[int]) -> ImageBatch:
        """Select images without keeping a copy of them, so that many selections cost no memory.

        Returns:
            A batch that copies a tensor from this batch whenever that tensor is read. To read only
            a few of its images, index the batch and not the tensor.
        """
        return _Selection(self, torch.tensor(indices, dtype=torch.long))

    def split(self) -> list[ImageBatch]:
        """Split the batch into consecutive views of at most `IMAGES_PER_PORTION` images."""
        starts = range(0, len(self), IMAGES_PER_PORTION)
        return [self[start : start + IMAGES_PER_PORTION] for start in starts]

    @cached_property
    def pixel_statistics(self) -> tuple[Tensor, Tensor]:
        """Each pixel's mean (C, H, W) over the images, and its std plus a small noise floor."""
        pixels_BCHW = self.pixels_BCHW
        return pixels_BCHW.mean(0), torch.from_numpy(pixels_BCHW.numpy().std(0)) + PIXEL_NOISE_STD

    @cached_property
    def background_BC11(self) -> Tensor:
        """The median colour of each image."""
        return compute_background_colour(self.pixels_BCHW)

    @cached_property
    def near_evidence_B1HW(self) -> Tensor:
        """A soft mask that is 1 in the region that each prediction rests on, and fades around it.

        It fades because the coarse cells of the region cut through objects. It is 1 everywhere if
        the region is empty.
        """
        has_no_evidence_B11 = self.evidence_Bcc.sum((1, 2), keepdim=True) == 0
        cells_B1cc = (self.evidence_Bcc + has_no_evidence_B11)[:, None]
        evidence_B1HW = interpolate(cells_B1cc, self.pixels_BCHW.shape[2:], mode="nearest-exact")
        return _feather(evidence_B1HW, radius_fraction=0.1)

    @cached_property
    def saliency_B1HW(self) -> Tensor:
        """The local edge energy above the image's median, from 0 to 1.

        Edges count twice near the region that is enough for the prediction. Edges elsewhere still
        count, because that region is only a part of the object.
        """
        edges_BCHW = compute_edges(box_blur(self.pixels_BCHW, GRAIN_RADIUS_FRACTION))
        energy_B1HW = box_blur(edges_BCHW.square().mean(1, keepdim=True), radius_fraction=0.06)
        excess_B1HW = (energy_B1HW - compute_background_colour(energy_B1HW)).clamp(min=0)
        return _divide_by_maximum(excess_B1HW * (1 + self.near_evidence_B1HW))

    @cached_property
    def object_B1HW(self) -> Tensor:
        """A soft mask of where each image's object may be, estimated from the strength of edges."""
        return _feather((self.saliency_B1HW > MIN_OBJECT_SALIENCY).float(), radius_fraction=0.06)

    @cached_property
    def tones_B2C(self) -> Tensor:
        """The level (the median) and the contrast (the range) of each channel."""
        range_BC = self.pixels_BCHW.amax((2, 3)) - self.pixels_BCHW.amin((2, 3))
        return torch.stack([self.background_BC11.flatten(1), range_BC + PIXEL_NOISE_STD], 1)

    @cached_property
    def foreground_B1HW(self) -> Tensor:
        """How much each pixel of the object differs from the background colour, from 0 to 1."""
        difference_B1HW = (self.pixels_BCHW - self.background_BC11).abs().mean(1, keepdim=True)
        return _divide_by_maximum(difference_B1HW * self.object_B1HW)

    @cached_property
    def object_colour_BC(self) -> Tensor:
        """The mean colour of the object's pixels that differ most from the background."""
        weight_B1HW = self.foreground_B1HW**4 + 1e-9
        return (weight_B1HW * self.pixels_BCHW).sum((2, 3)) / weight_B1HW.sum((2, 3))


class _Selection(ImageBatch):
    """The result of `ImageBatch.select`, which holds only the indices of its images."""

    def __init__(self, source: ImageBatch, index_B: Tensor):
        self._source = source
        self._index_B = index_B

    def __len__(self) -> int:
        return len(self._index_B)

    def __getitem__(self, index: Any) -> ImageBatch:
        return _Selection(self._source, self._index_B[index])

    def __getattribute__(self, name: str) -> Any:
        if name in ("pixels_BCHW", "evidence_Bcc", *_INHERITED_PROPERTIES):
            return getattr(self._source, name)[self._index_B]
        return super().__getattribute__(name)


def _feather(mask_B1HW: Tensor, radius_fraction: float) -> Tensor:
    """Give a mask a soft edge that lies outside of it."""
    return (2 * box_blur(mask_B1HW, radius_fraction)).clamp(max=1)


def _divide_by_maximum(values_B1HW: Tensor) -> Tensor:
    """Scale each non-negative map so that its maximum is 1. A map of zeros stays zero."""
    return values_B1HW / values_B1HW.amax((2, 3), keepdim=True).clamp(min=1e-9)
