"""Draw a few images from all classes of a dataset, without indexing all its shards."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import chain, islice, zip_longest
from typing import NamedTuple

import numpy as np

from ..data import SampleRef
from ..data.shard_index import ShardIndex
from ..data.shards import Shards
from ..errors import UsageError
from ..studies.base.work import Work

MAX_SHARDS = 64
ENOUGH_CLASSES = 100
ENOUGH_IMAGES = 256
"""No further shard is indexed once there are this many images, and all or `ENOUGH_CLASSES`."""
MAX_IMAGES_PER_CLASS = 256
N_ANNOTATED_IMAGES = 128
MAX_TRIED_IMAGES = 1024
"""This many images are searched for `N_ANNOTATED_IMAGES` that have an annotation."""
N_READ_THREADS = 16


class DrawnImage(NamedTuple):
    """An image of the sample, with the number of images that its class has in the dataset."""

    ref: SampleRef
    class_size: int


def draw_from_all_classes(data: Shards, n_classes: int) -> Iterator[DrawnImage]:
    """Yield a random image of each class in turn, and unlabelled images last.

    The order is the same on every call. `n_classes` is the number of classes to look for.
    """
    yield from survey_classes(data, n_classes)[1]


def read_annotated_images[Result](
    work: Work, read: Callable[[SampleRef], Result | None]
) -> list[Result]:
    """Apply `read` to images of all classes, until it has given enough results that are not None.

    Downloads are kept, because the check of the labels and the workers need the same images.
    """
    drawn = draw_from_all_classes(work.data, work.model.n_classes if work.answer is None else 0)
    refs = islice((replace(image.ref, keeps_download=True) for image in drawn), MAX_TRIED_IMAGES)
    results: list[Result] = []
    with ThreadPoolExecutor(N_READ_THREADS, thread_name_prefix="annotations") as pool:
        while step := list(islice(refs, N_ANNOTATED_IMAGES - len(results))):
            results += [result for result in pool.map(read, step) if result is not None]
    return results


def survey_classes(data: Shards, n_classes: int) -> tuple[dict[int, int], Iterator[DrawnImage]]:
    """Return the number of indexed images of each label, and `draw_from_all_classes`."""
    rng = np.random.default_rng(0)
    places: dict[int, list[tuple[ShardIndex, int]]] = defaultdict(list)
    sizes: Counter[int] = Counter()
    try:
        for index, positions, labels in data.sample_labels(MAX_SHARDS, rng):
            for label in np.unique(labels).tolist():
                members = rng.permutation(positions[labels == label])
                places[label] += [(index, int(member)) for member in members[:MAX_IMAGES_PER_CLASS]]
                sizes[label] += len(members)
            n_found = len(sizes.keys() - {-1})
            lacks_classes = 0 < n_found < min(n_classes, ENOUGH_CLASSES)
            if sizes.total() >= ENOUGH_IMAGES and not lacks_classes:
                break
    except UsageError:
        if not sizes:  # Otherwise the run reports the broken shard when it gets there.
            raise

    def draw_class(label: int) -> Iterator[DrawnImage]:
        """Yield the images of one class in a random order."""
        for choice in rng.permutation(len(places[label])):
            index, position = places[label][choice]
            yield DrawnImage(index.get_ref(position), sizes[label])

    classes = rng.permutation(sorted(sizes.keys() - {-1})).tolist()
    turns = zip_longest(*map(draw_class, classes))
    images = chain(filter(None, chain.from_iterable(turns)), draw_class(-1))
    return {label: sizes[label] for label in sorted(classes)}, images
