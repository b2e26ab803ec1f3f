"""The interface of a cue."""

from abc import ABC, abstractmethod
from typing import ClassVar, Self

from torch import Tensor

from .image_batch import ImageBatch


class Cue(ABC):
    """A visual property that can be added to images, removed from them and detected in them.

    Attributes:
        description: The name of the cue for users, in which `{where}` stands for its location. It
            is stored in the column `what` of findings.parquet.
        control_description: The words with which the report explains the control.
        ranking_weight: A factor in the ranking of findings. It is below 1 for flexible kinds that
            can imitate a simpler kind, so that the simpler kind is reported if both are as strong.
        occurs_in_objects: Whether ordinary objects also have something of this kind. The cue must
            then have a larger effect than the same kind of cue has for most other classes.
        may_define_class: Whether this kind of cue can be the true difference between two classes.
            It must then flip far more predictions than chance would, however few the classes are.
        min_distinctness: The number of standard deviations by which the cue must be more present
            in the group than in the test images.
        min_images: The number of images that a group needs for this kind of cue to be fitted.
        has_many_positions: Whether `add_to` puts the cue elsewhere in each image of a batch.
        is_translucent: Whether the image shows through the cue.
    """

    description: ClassVar[str]
    control_description: ClassVar[str] = "the same kind of cue, but taken from unrelated images"
    ranking_weight: ClassVar[float] = 1.0
    occurs_in_objects: ClassVar[bool] = False
    may_define_class: ClassVar[bool] = False
    min_distinctness: ClassVar[float] = 0.5
    min_images: ClassVar[int] = 2
    has_many_positions: ClassVar[bool] = False
    is_translucent: ClassVar[bool] = False

    @classmethod
    @abstractmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        """Estimate a possible shortcut of this kind that a group of images has and others lack.

        The result is None if the group has nothing of this kind in common.
        """

    @abstractmethod
    def add_to(self, images: ImageBatch) -> Tensor:
        """Add this possible shortcut to images that lack it, and return them (B, C, H, W)."""

    @abstractmethod
    def remove_from(self, images: ImageBatch) -> Tensor:
        """Remove this possible shortcut from images that have it, and return them (B, C, H, W)."""

    @abstractmethod
    def measure_presence(self, images: ImageBatch) -> Tensor:
        """Score how strongly each image shows this possible shortcut, such as a mark or a tint.

        Returns:
            The scores (B,). Higher means more present. The unit depends on the kind of cue.
        """

    @abstractmethod
    def locate(self, images: ImageBatch) -> Tensor:
        """Find the pixels that this possible shortcut, such as a mark, covers in each image.

        Returns:
            Boolean masks, (B, H, W). They may be views of a single mask, so do not write to them.
        """

    def render_alone(self, group: ImageBatch) -> Tensor:
        """Draw an image that shows this possible shortcut and little else, for the report.

        Returns:
            One normalised image, (1, C, H, W). By default it is the median image of the group. It
            may be a view of the cue's own tensors, so do not write to it.
        """
        return group.pixels_BCHW.median(0, keepdim=True).values

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> Cue:
        """Build a control edit that changes images as much as this shortcut, but is harmless.

        The cue was fitted to `group` against the test images `others`. By default, the control is
        the same kind of cue, fitted to `unrelated`: further images of mixed other predictions.
        """
        control = self.fit(unrelated, others)
        assert control is not None
        return control

    def build_displaced_cue(self) -> Cue | None:
        """Return a moved copy, to test whether the position matters, or None if it cannot move."""
        return None

    def remove_control_from(self, images: ImageBatch, control: Cue) -> Tensor:
        """Return control images that are edited like a removal of the shortcut, but keep it."""
        return control.remove_from(images)

    def erase_with_margin(self, images: ImageBatch) -> Tensor | None:
        """Erase this shortcut and a margin from images, to test whether it is the object itself.

        The result is (B, C, H, W), or None if this cue cannot be an object.
        """
        return None
