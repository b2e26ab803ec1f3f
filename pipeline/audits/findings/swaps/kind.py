"""The interface of a kind of shortcut."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar

from torch import Tensor

from ..editing.edits import AnnotatedImage
from ..effects.wording import DEFAULT_ADVICE
from ..rows import ImageRecord


class ShortcutKind(ABC):
    """A part or a property of images that should not decide their class.

    The test gives it from the images of one class to images of other classes. The control gives it
    to the same images from their own classes, so both have the same traces of editing.

    Attributes:
        name: One word in lower case, with which the IDs of the findings begin.
        description: What it is, with its article, such as "the edge of the image".
        advice: A sentence on how to train a model without this shortcut.
        needs_objects: Whether it needs to know where the objects are. Images without boxes, masks
            or a located object are then left out.
        reference: Another kind on which a sound model relies at least as much, or None. A finding
            must have twice the effect of this reference.
        version: Raise this number when `transfer` changes, so that stored results are not reused.
    """

    name: ClassVar[str]
    description: ClassVar[str]
    advice: ClassVar[str] = DEFAULT_ADVICE
    needs_objects: ClassVar[bool] = False
    reference: ClassVar[ShortcutKind | None] = None
    version: ClassVar[int] = 1

    def propose(
        self, classes: Mapping[int, Sequence[ImageRecord]]
    ) -> Mapping[int, Sequence[ImageRecord]]:
        """Choose the classes and images to test for this shortcut. By default, all are tested.

        Args:
            classes: The independent images of each class, in random order. Each has a `shard`, a
                `key`, a `label` and a `prediction`.

        Returns:
            The classes to test, each with the images that are suspected to have the shortcut.
        """
        return classes

    @abstractmethod
    def transfer(self, image: AnnotatedImage, source: AnnotatedImage) -> Tensor:
        """Return a copy of an image that has the tested part or property of another image.

        Neither argument may be changed.

        Args:
            image: The image that keeps its object, and thus its label.
            source: The image from which the part or property is taken.

        Returns:
            The normalised pixels (C, H, W). Equal arguments must give equal pixels.
        """
