"""Choose the classes whose concepts and context are tested, and a random sample of their images."""

from collections.abc import Mapping, Sequence
from operator import attrgetter

from ..effects.paired import MIN_PAIRS
from ..rows import Group, ImageRecord
from ..sampling import build_pool, group_by_class, has_context, select_others

MIN_CONCEPT_IMAGES = 12
"""A class needs this many images: half to choose its concepts, and half to test them."""
MIN_CONTEXT_IMAGES = 8
MAX_CLASS_IMAGES = 64
"""Only a sample of a larger class is used, so the work for each class is bounded."""


def plan_concept_classes(shuffled: Sequence[ImageRecord]) -> list[Group]:
    """Choose the predicted classes that have enough images for finding and testing concepts.

    Each class gets a dictionary with a sample of its images under `tried`. Its concepts are fitted
    on the first half of that sample.
    """
    groups = _plan_classes(group_by_class(shuffled, attrgetter("prediction")), MIN_CONCEPT_IMAGES)
    return [
        group
        for group in groups
        if len(select_others(shuffled, group["predicted"], MIN_PAIRS)) == MIN_PAIRS
    ]


def plan_context_classes(shuffled: Sequence[ImageRecord]) -> list[Group]:
    """Choose the classes with enough images for a background test: annotated, with free space.

    An annotation describes the labelled object, so an image's class is its label if it has one. The
    model must predict the class for at least one of its images.
    """
    images = [image for image in shuffled if has_context(image)]
    return [
        group
        for group in _plan_classes(
            group_by_class(images, attrgetter("own_class")), MIN_CONTEXT_IMAGES
        )
        if any(image.prediction == group["predicted"] for image in group["tried"])
        if len(select_others(images, group["predicted"], MIN_PAIRS)) == MIN_PAIRS
    ]


def build_donor_pool(shuffled: Sequence[ImageRecord], groups: Sequence[Group]) -> list[ImageRecord]:
    """Collect the images of other classes that the concept and background tests will need.

    These images provide the pixels of control images, or have a region pasted onto them. There are
    enough for each class in `groups`, both with and without an annotated object.
    """
    targets = [group["predicted"] for group in groups]
    with_context = [image for image in shuffled if has_context(image)]
    selected = {
        image
        for images in (shuffled, with_context)
        for image in build_pool(images, targets, MAX_CLASS_IMAGES)
    }
    return [image for image in shuffled if image in selected]


def _plan_classes(images_by_class: Mapping[int, list[ImageRecord]], min_images: int) -> list[Group]:
    """Describe each class that has at least `min_images` images, with a sample of them."""
    return [
        {
            "name": str(target),
            "predicted": target,
            "of_images": len(members),
            "tried": members[:MAX_CLASS_IMAGES],
        }
        for target, members in sorted(images_by_class.items())
        if len(members) >= min_images
    ]
