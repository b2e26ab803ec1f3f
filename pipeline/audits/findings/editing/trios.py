"""Choose the images from which an edited image takes a shortcut, and its control another."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from ..rows import ImageRecord
from ..sampling import group_by_class, has_context


class Trio[Member](NamedTuple):
    """An image with its two partners.

    Attributes:
        image: The image that is edited.
        carrier: An image with the shortcut.
        other: An image that is not of the shortcut's class.
    """

    image: Member
    carrier: Member
    other: Member


class TrioPlanner:
    """Draws trios from independent images. The class of an unlabelled image is its prediction.

    Attributes:
        images: The usable images, in random order.
        by_class: The same images by their class.
    """

    def __init__(self, shuffled: Iterable[ImageRecord], *, needs_objects: bool):
        if needs_objects:
            self.images = list(filter(has_context, shuffled))
        else:
            self.images = [image._replace(object_share=None) for image in shuffled]
        self.by_class = group_by_class(self.images, attrgetter("own_class"))

    def list_others(self, target: int, limit: int) -> list[ImageRecord]:
        """Return up to `limit` images, in random order, that are not of the class `target`."""
        return list(islice((image for image in self.images if image.own_class != target), limit))

    def draw(
        self, target: int, images: Sequence[ImageRecord], carriers: Sequence[ImageRecord]
    ) -> list[Trio[ImageRecord]]:
        """Choose two source images for each image to edit: one with the shortcut, one for control.

        The image with the shortcut comes from `carriers`. The control's source is of the edited
        image's own class, or, for a misclassified image of `target`, of its predicted class.
        Failing that, it is of any class but `target`. Source images are repeated only when they run
        out.
        """
        fallback = self.list_others(target, len(images))[::-1]
        n_drawn = defaultdict[int | None, int](int)
        trios = []
        for number, image in enumerate(images):
            rival = image.prediction if image.own_class == target else image.own_class
            peers = self.by_class.get(rival, [])
            if rival == target or len(peers) < 2:
                rival, peers = None, fallback
            # The images come from the front of their class, so their peers come from its middle.
            other = _pick_source_image(peers, len(peers) // 2 + n_drawn[rival], image)
            n_drawn[rival] += 1
            if other and (carrier := _pick_source_image(carriers, number, image)):
                trios.append(Trio(image, carrier, other))
        return trios


def index_trios(
    trios: Iterable[Trio[ImageRecord]], pool: dict[ImageRecord, int]
) -> list[list[int]]:
    """Replace each image to edit and its two source images with their indices in a shared list.

    `pool` maps the images to their indices. Images that it lacks are added to it.
    """
    return [[pool.setdefault(image, len(pool)) for image in trio] for trio in trios]


def _pick_source_image(
    images: Sequence[ImageRecord], start: int, edited: ImageRecord
) -> ImageRecord | None:
    """Return the image at a cyclic index, or the next image if that is the edited image itself."""
    candidates = (images[index % len(images)] for index in (start, start + 1) if images)
    return next((image for image in candidates if image[:2] != edited[:2]), None)
