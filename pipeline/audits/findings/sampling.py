"""Draw the random samples of images that the tests use. They depend only on the images' names."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, zip_longest

import numpy as np
import pyarrow as pa

from ...analysis.statistics.units import Units, iter_image_names
from ...core.system.name_hashes import hash_name
from .rows import ImageRecord

MAX_OBJECT_SHARE = 0.7
"""An image whose object covers more than this has too little context to test or to lend."""
MAX_STRAY_SHARE_OF_IMAGES = 0.01
MAX_STRAY_SHARE_OF_CLASS = 0.1
"""A class that is no image's label is searched only if the model gives it to at least 1% of the
labelled images, or to a tenth as many images as an average labelled class has. The output says how
many classes were left out."""
FOLDER_SHARD = "images"
"""The only shard of a folder is named after its dataset. The random order uses this instead."""


def draw_sort_key(dataset: str | None, shard: str, key: str) -> int:
    """Hash an image's name into a key for reproducible shuffling, ignoring the dataset's name."""
    return hash_name(FOLDER_SHARD if shard == dataset else shard, key)


def draw_sort_keys(rows: pa.Table) -> np.ndarray:
    """Hash the image name of each row. Sorting by the hashes shuffles the images reproducibly."""
    dataset = rows["dataset"][0].as_py() if len(rows) else None
    return np.fromiter(
        (draw_sort_key(dataset, *name) for name in iter_image_names(rows)), np.uint64
    )


def find_stray_classes(images: Sequence[ImageRecord]) -> set[int]:
    """Return the classes that are no image's label, and that the model predicts only rarely.

    A model with more classes than the dataset spreads its mistakes over ever more of them as the
    dataset grows. Testing them all would cost far more than testing the dataset's own classes.
    """
    labels = Counter(image.label for image in images if image.label is not None)
    if not labels:
        return set()
    limit = labels.total() * min(MAX_STRAY_SHARE_OF_IMAGES, MAX_STRAY_SHARE_OF_CLASS / len(labels))
    predictions = Counter(image.prediction for image in images)
    return {target for target, count in predictions.items() if count < limit} - labels.keys()


def shuffle_images(images: Iterable[ImageRecord], dataset: str | None = None) -> list[ImageRecord]:
    """Put images into a reproducible order, of which every prefix is a simple random sample."""
    return sorted(images, key=lambda image: draw_sort_key(dataset, image.shard, image.key))


def select_independent(images: Iterable[ImageRecord], units: Units) -> list[ImageRecord]:
    """Keep one image per class from each set of near-duplicates or images of the same subject."""
    firsts: dict[object, ImageRecord] = {}
    for image in images:
        firsts.setdefault((units.get_representative(image.shard, image.key), image.label), image)
    return list(firsts.values())


def has_context(image: ImageRecord) -> bool:
    """Check whether an image's object is annotated and leaves enough background for a test."""
    return image.object_share is not None and image.object_share < MAX_OBJECT_SHARE


def select_others(
    images: Sequence[ImageRecord], target: int, limit: int, *, with_context: bool = False
) -> list[int]:
    """Return the indices of the first images neither labelled nor predicted as class `target`.

    `with_context` takes only images with an annotated object and enough background around it.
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
    """Collect, for each target class, the first `limit` images of other classes, in one list.

    The order is kept, so `select_others` takes the same images from this list as from all images.
    """
    indices = {index for target in set(targets) for index in select_others(shuffled, target, limit)}
    return [shuffled[index] for index in sorted(indices)]


def group_by_class(
    images: Iterable[ImageRecord],
    get_class: Callable[[ImageRecord], int | None],
    limit: int | None = None,
) -> defaultdict[int, list[ImageRecord]]:
    """Return the first `limit` images of each class. Images without a class are left out."""
    groups = defaultdict[int, list[ImageRecord]](list)
    for image in images:
        if (target := get_class(image)) is not None and len(groups[target]) != limit:
            groups[target].append(image)
    return groups


def take_in_turn[Item](queues: Iterable[Iterable[Item]]) -> Iterator[Item]:
    """Yield the first item of each queue, then the second item of each, and so on."""
    return (item for items in zip_longest(*queues) for item in items if item is not None)
