"""Choose the classes whose concepts and context are tested, and a random sample of their images."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from ..effects.paired import MIN_PAIRS
from ..rows import Group, ImageRecord
from ..sampling import build_pool, has_context, select_others

MIN_CONCEPT_IMAGES = 12
"""A class needs this many images: half to choose its concepts, and half to test them."""
MIN_CONTEXT_IMAGES = 8
MAX_CLASS_IMAGES = 64
"""Only a sample of a larger class is used, so the work for each class is bounded."""


def plan_concept_classes(shuffled: Sequence[ImageRecord]) -> list[Group]:
    """Choose the classes that have enough images for concepts. An image's class is its prediction.

    Returns:
        A group for each class. Its concepts are chosen on the first half of `tried`.
    """
    groups = _group_by_class(((image.prediction, image) for image in shuffled), MIN_CONCEPT_IMAGES)
    return [
        group
        for group in groups
        if len(select_others(shuffled, group["predicted"], MIN_PAIRS)) == MIN_PAIRS
    ]


def plan_context_classes(shuffled: Sequence[ImageRecord]) -> list[Group]:
    """Choose the classes that have enough images with an annotated object and room around it.

    An annotation describes the labelled object, so an image's class is its label if it has one.

    Returns:
        A group for each class that the model predicts for at least one of its images.
    """
    images = [image for image in shuffled if has_context(image)]
    classes = (image.prediction if image.label is None else image.label for image in images)
    return [
        group
        for group in _group_by_class(zip(classes, images, strict=True), MIN_CONTEXT_IMAGES)
        if any(image.prediction == group["predicted"] for image in group["tried"])
        if len(select_others(images, group["predicted"], MIN_PAIRS)) == MIN_PAIRS
    ]


def build_donor_pool(shuffled: Sequence[ImageRecord], groups: Sequence[Group]) -> list[ImageRecord]:
    """Collect the images that serve as donors and hosts for some classes.

    The pool has enough images for `select_others` with either value of `with_context`.
    """
    targets = [group["predicted"] for group in groups]
    with_context = [image for image in shuffled if has_context(image)]
    selected = {
        image
        for images in (shuffled, with_context)
        for image in build_pool(images, targets, MAX_CLASS_IMAGES)
    }
    return [image for image in shuffled if image in selected]


def _group_by_class(images: Iterable[tuple[int, ImageRecord]], min_images: int) -> list[Group]:
    """Return a group for each class with at least `min_images`, keeping the order of its images."""
    images_by_class = defaultdict[int, list[ImageRecord]](list)
    for target, image in images:
        images_by_class[target].append(image)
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
