"""Cues that consist of a colour: that of the whole image, or that of its object."""

from dataclasses import dataclass, replace
from typing import Self

import torch
from torch import Tensor

from ...editing.image_ops import PIXEL_NOISE_STD
from .base import Cue
from .image_batch import ImageBatch


@dataclass(frozen=True)
class ColourCast(Cue):
    """A tint or a lighting that covers the whole image.

    Attributes:
        group_tones_2C: The mean level and contrast of each channel in the group.
        usual_tones_2C: The mean level and contrast of each channel in the other images.
        direction_C: The direction in which the levels separate the two sets of images best.
    """

    description = "a tint of the whole picture"
    min_distinctness = 2.0  # In every class, some images are bluer than the rest.
    group_tones_2C: Tensor
    usual_tones_2C: Tensor
    direction_C: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        """Estimate the tint that distinguishes a group of images from the other images.

        The result holds the mean level and contrast of each channel in both sets, and Fisher's
        discriminant of their channel levels.
        """
        group_2C = group.tones_B2C.mean(0)
        usual_2C = others.tones_B2C.mean(0)
        # The covariance matters, because images vary much more in brightness than in hue.
        deviations_B2C = torch.cat([group.tones_B2C - group_2C, others.tones_B2C - usual_2C])
        covariance_CC = deviations_B2C[:, 0].T.cov()
        covariance_CC = covariance_CC + PIXEL_NOISE_STD**2 * torch.eye(group_2C.shape[1])
        direction_C = torch.linalg.solve(covariance_CC, (group_2C - usual_2C)[0])
        return cls(group_2C, usual_2C, direction_C)

    def add_to(self, images: ImageBatch) -> Tensor:
        """Tint images by shifting and scaling their colours to those of the tinted images."""
        group_level_C11, group_contrast_C11 = self.group_tones_2C[..., None, None]
        usual_level_C11, usual_contrast_C11 = self.usual_tones_2C[..., None, None]
        # A separate gain for each channel would also transfer the colour of the group's objects.
        gain = group_contrast_C11.max() / usual_contrast_C11.max()
        return group_level_C11 + (images.pixels_BCHW - usual_level_C11) * gain

    def remove_from(self, images: ImageBatch) -> Tensor:
        """Remove the tint from images, by shifting and scaling their colours to the usual ones."""
        inverse = replace(
            self, group_tones_2C=self.usual_tones_2C, usual_tones_2C=self.group_tones_2C
        )
        return inverse.add_to(images)

    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Score how strongly each image is tinted: its median colour projected onto the tint."""
        return images.tones_B2C[:, 0] @ self.direction_C

    def locate(self, images: ImageBatch) -> Tensor:
        """Return masks that cover the whole image, because a tint affects every pixel."""
        return torch.ones_like(images.pixels_BCHW[:, 0], dtype=torch.bool)


@dataclass(frozen=True)
class ObjectColour(Cue):
    """The colour of the foreground, whatever its shape.

    Attributes:
        group_colour_C: The median colour of the group's objects.
        usual_colour_C: The median colour of the objects in the other images.
    """

    description = "the colour of objects"
    ranking_weight = 0.75
    occurs_in_objects = True
    may_define_class = True
    group_colour_C: Tensor
    usual_colour_C: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        """Estimate the median colour of the objects in a group of images, and in other images."""
        return cls(
            group.object_colour_BC.median(0).values, others.object_colour_BC.median(0).values
        )

    def add_to(self, images: ImageBatch) -> Tensor:
        """Recolour each image's foreground with the colour that is suspected as a shortcut."""
        change_BC11 = (self.group_colour_C - images.object_colour_BC)[..., None, None]
        return images.pixels_BCHW + images.foreground_B1HW * change_BC11

    def remove_from(self, images: ImageBatch) -> Tensor:
        """Recolour each image's foreground with the median object colour of other classes."""
        return ObjectColour(self.usual_colour_C, self.group_colour_C).add_to(images)

    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Return minus the distance of each image's object colour from the suspected colour."""
        return -(images.object_colour_BC - self.group_colour_C).norm(dim=1)

    def locate(self, images: ImageBatch) -> Tensor:
        """Return masks of the object pixels that differ clearly from the background colour."""
        return images.foreground_B1HW[:, 0] > 0.5

    def render_alone(self, group: ImageBatch) -> Tensor:
        """Return an image filled with the suspected object colour, as a read-only view."""
        return self.group_colour_C[:, None, None].expand_as(group.pixels_BCHW[:1])
