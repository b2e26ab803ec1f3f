"""Measure the accuracy without the images that have leaked from the training."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ...analysis.statistics.units import ImageName
from ..similarity.leaks import Copy, LeakSearch
from .accuracy import LabelledImages, RateEstimate, measure_class_accuracies

CLEAN_LIST_PATH = "clean_images.txt"
"""The file in a run directory that lists the images without a leak, for `dataset.keys`."""


@dataclass(frozen=True, kw_only=True)
class Leaks:
    """The audited images that are copies of training images, or show a subject of the training.

    Attributes:
        n_training: The number of training images that were searched.
        images: The shard and key of each leaked image.
        clean_images: The same for all other images.
        copies: The pairs of an audited image and a training image.
        n_shared_subjects: The number of audited subjects in the training, or None if unknown.
        accuracy_without: The accuracy on the clean images, or None if none has a label.
        class_accuracies_without: The same for each class that has clean images.
    """

    n_training: int
    images: Sequence[ImageName]
    clean_images: Sequence[ImageName]
    copies: Sequence[Copy]
    n_shared_subjects: int | None
    accuracy_without: RateEstimate | None
    class_accuracies_without: Mapping[int, RateEstimate]

    @property
    def n_searched(self) -> int:
        """The number of audited images that were compared with the training images."""
        return len(self.images) + len(self.clean_images)

    @property
    def n_copied(self) -> int:
        """The number of audited images that are copies of a training image."""
        return len({copy[:2] for copy in self.copies})


def assess_leaks(search: LeakSearch, names: Sequence[ImageName], images: LabelledImages) -> Leaks:
    """Apply a search to the classified images `names`, of which `images` have a label."""
    audited = set(names)
    if search.sample:
        audited &= {(shard, key) for shard, key in search.sample}
    copies = [copy for copy in search.copies if copy[:2] in audited]
    subjects = [audited.intersection(map(tuple, group)) for group in search.shared_subjects or ()]
    leaked = {copy[:2] for copy in copies}.union(*subjects)
    clean = images.keep(images.mark(audited - leaked))
    return Leaks(
        n_training=search.n_training,
        images=sorted(leaked),
        clean_images=sorted(audited - leaked),
        copies=copies,
        n_shared_subjects=None if search.shared_subjects is None else sum(map(bool, subjects)),
        accuracy_without=clean.estimate_rate(~clean.is_wrong_n) if clean.names else None,
        class_accuracies_without=measure_class_accuracies(clean),
    )
