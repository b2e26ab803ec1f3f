"""The cue that consists of where in the image the object is."""

from dataclasses import dataclass, replace
from typing import Self

from torch import Tensor
from torch.nn.functional import normalize

from ...editing.image_ops import cross_correlate, find_peaks, shift_images
from .base import Cue
from .image_batch import ImageBatch


@dataclass(frozen=True)
class ObjectPosition(Cue):
    """The position of the salient content. Images are shifted circularly, so no pixel is lost.

    Attributes:
        group_saliency_1HW: The mean saliency map of the group.
        usual_saliency_1HW: The mean saliency map of the other images.
        shift_sign: -1 shifts objects to the group's position, and 1 shifts them the opposite way.
    """

    description = "things standing {where}"
    control_description = "a shift by the same distance in the opposite direction"
    group_saliency_1HW: Tensor
    usual_saliency_1HW: Tensor
    shift_sign: int = -1

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        """Return the cue with the mean saliency maps of the group and of the other images."""
        return cls(group.saliency_B1HW.mean(0), others.saliency_B1HW.mean(0))

    def add_to(self, images: ImageBatch) -> Tensor:
        """Shift each image so that its saliency map matches the group's map best."""
        offsets_B2 = find_peaks(cross_correlate(images.saliency_B1HW, self.group_saliency_1HW))
        return shift_images(images.pixels_BCHW, self.shift_sign * offsets_B2)

    def remove_from(self, images: ImageBatch) -> Tensor:
        """Shift each image so that its saliency map matches the usual map best."""
        inverse = ObjectPosition(self.usual_saliency_1HW, self.group_saliency_1HW, self.shift_sign)
        return inverse.add_to(images)

    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Return how much more each image's saliency map resembles the group's than the usual."""
        difference_1HW = self.group_saliency_1HW - self.usual_saliency_1HW
        return normalize(images.saliency_B1HW.flatten(1)) @ difference_1HW.flatten()

    def locate(self, images: ImageBatch) -> Tensor:
        """Return the area where the group is much more salient than usual, as views of one mask."""
        # A natural image is salient everywhere, so only the difference is informative.
        difference_1HW = self.group_saliency_1HW - self.usual_saliency_1HW
        excess_1HW = difference_1HW - difference_1HW.median()
        return (excess_1HW >= excess_1HW.max() / 2).expand(len(images), -1, -1)

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> Cue:
        """Return a cue that shifts equally far the opposite way, and so tears images as much."""
        return replace(self, shift_sign=1)
