"""Draw the random samples of images that the tests use. They depend only on the images' names."""

from collections.abc import Iterable, Sequence
from itertools import islice

from ..statistics.bootstrap import hash_unit
from .rows import ImageRecord

MAX_OBJECT_SHARE = 0.7
"""An image whose object covers more than this has too little context to test or to lend."""
FOLDER_SHARD = "images"
"""The only shard of a folder is named after its dataset. The random order uses this instead."""


def draw_sort_key(dataset: str | None, shard: str, key: str) -> int:
    """Give an image its place in the random order, which is independent of the dataset's name.

    Args:
        dataset: The name of the dataset.
        shard: The shard of the image.
        key: The key of the image within its shard.

    Returns:
        A number by which images are sorted.
    """
    return hash_unit(FOLDER_SHARD if shard == dataset else shard, key)


def shuffle_images(images: Iterable[ImageRecord], dataset: str | None = None) -> list[ImageRecord]:
    """Put images into a random order that is the same in every run.

    Args:
        images: The images.
        dataset: The name of their dataset.

    Returns:
        The images in an order of which every prefix is a simple random sample.
    """
    return sorted(images, key=lambda image: draw_sort_key(dataset, image.shard, image.key))


def has_context(image: ImageRecord) -> bool:
    """Check whether an image's object is annotated and leaves enough of the image free.

    Args:
        image: The image.

    Returns:
        Whether the object covers less than `MAX_OBJECT_SHARE`.
    """
    return image.object_share is not None and image.object_share < MAX_OBJECT_SHARE


def select_others(
    images: Sequence[ImageRecord], target: int, limit: int, *, with_context: bool = False
) -> list[int]:
    """Take the first images that have a class neither as their prediction nor as their label.

    Args:
        images: Shuffled images, or the result of `build_pool`.
        target: The class.
        limit: The largest number of images to take.
        with_context: Whether to take only images for which `has_context` holds.

    Returns:
        The indices of the images.
    """
    indices = (
        index
        for index, image in enumerate(images)
        if target not in (image.prediction, image.label)
        if not with_context or has_context(image)
    )
    return list(islice(indices, limit))


def build_pool(
    shuffled: Sequence[ImageRecord], targets: Iterable[int], limit: int
) -> list[ImageRecord]:
    """Keep only the images that `select_others` can return for some classes.

    Args:
        shuffled: The result of `shuffle_images` for all images.
        targets: The classes.
        limit: The largest `limit` with which `select_others` will be called.

    Returns:
        Images in the same order. `select_others` takes the same images from them as from all.
    """
    indices = {index for target in set(targets) for index in select_others(shuffled, target, limit)}
    return [shuffled[index] for index in sorted(indices)]
