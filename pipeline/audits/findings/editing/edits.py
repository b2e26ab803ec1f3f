"""Build edited images with their controls. The blank image is the mean colour, 0 once normalised.

A pair is built on the device of the image that has the concept. The masks are given on the host.
"""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch import Tensor

from ....inference.engine.device import to_device
from ..annotations.locator import fill_from_surroundings
from .cells import mark_cells


class AnnotatedImage(NamedTuple):
    """An image with the location of its object.

    Attributes:
        pixels_CHW: The normalised image.
        object_HW: True inside the object's rectangles, or None if the image has no annotations.
    """

    pixels_CHW: Tensor
    object_HW: Tensor | None

    def build_region(
        self, cells: Sequence[int], grid: Sequence[int], *, cut_object: bool
    ) -> Tensor:
        """Return the mask (H, W) of some cells of a grid, which are numbered in row-major order.

        `cut_object` leaves out the object. An image without annotations then has an empty mask.
        """
        region_HW = mark_cells(cells, grid, self.pixels_CHW.shape[1:])
        if not cut_object:
            return region_HW
        return region_HW & (False if self.object_HW is None else ~self.object_HW)

    def remove_object(self) -> Tensor:
        """Return the pixels with the annotated object painted over by its surroundings."""
        assert self.object_HW is not None
        return fill_from_surroundings(self.pixels_CHW, self.object_HW)


class ImagePair(NamedTuple):
    """Two normalised images (C, H, W) that differ only in what is tested."""

    edited_CHW: Tensor
    control_CHW: Tensor


def paste_region(
    image_CHW: Tensor, region_HW: Tensor, donor_CHW: Tensor, host_CHW: Tensor | None = None
) -> ImagePair:
    """Paste a region of an image onto another image, and build a control image for that edit.

    The region is pasted onto `host_CHW` (the test `added`), or onto a blank image if that is None
    (the test `alone`). The control gets the same region of `donor_CHW`, an image of another class.
    """
    device = image_CHW.device
    region_HW, donor_CHW = to_device(region_HW, device), to_device(donor_CHW, device)
    host_CHW = torch.zeros_like(image_CHW) if host_CHW is None else to_device(host_CHW, device)
    return ImagePair(
        torch.where(region_HW, image_CHW, host_CHW), torch.where(region_HW, donor_CHW, host_CHW)
    )


def hide_region(image_CHW: Tensor, region_HW: Tensor, object_HW: Tensor | None = None) -> ImagePair:
    """Blank a region of an image, and build a control image that hides an equal area elsewhere.

    The control hides the mirrored or shifted copy of the region that overlaps the region and the
    object least. Give `object_HW` if the concept is context, because a control that hid the object
    would change the prediction more than any context does.
    """
    height, width = region_HW.shape
    mirrored = [region_HW.flip(axes) for axes in ((0,), (1,), (0, 1))]
    shifted = [
        region_HW.roll((rows * height // 4, columns * width // 4), (0, 1))
        for rows in range(4)
        for columns in range(4)
    ]
    spared_HW = region_HW if object_HW is None else region_HW | object_HW
    elsewhere_HW = min([*mirrored, *shifted], key=lambda copy_HW: int((copy_HW & spared_HW).sum()))
    hidden_2HW = to_device(torch.stack([region_HW, elsewhere_HW]), image_CHW.device)
    return ImagePair(*(image_CHW * ~hidden_2HW[:, None]))
