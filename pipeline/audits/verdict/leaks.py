"""Find the images that have leaked from the training, and correct the accuracy for them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from ...analysis.statistics.intervals import Interval, estimate_mean
from ...analysis.statistics.units import ImageName
from ..similarity.leaks import Copy, LeakSearch
from .accuracy import LabelledImages, RateEstimate, measure_class_accuracies

CLEAN_LIST_PATH = "clean_images.txt"
"""The file in a run directory that lists the images without a leak, for `dataset.keys`."""
MIN_BLOCKING_SHARE = 0.05
"""If this share of the images has leaked, the accuracy cannot be believed."""
MIN_CLEAN_UNITS = 10
MIN_STRATUM_UNITS = 5
"""The classes that have fewer clean units of a kind are estimated together."""
MAX_UNKNOWN_SHARE = 0.5
"""No figure is given if clean images stand for less than the rest of the audited images.

Without known subjects, there is also no figure where undetected relatives are likely: if subjects
are suspected, or if found and suspected copies reach `MIN_BLOCKING_SHARE`.
"""


@dataclass(frozen=True, kw_only=True)
class Leaks:
    """The audited images that are copies of training images, or show a subject of the training.

    Attributes:
        n_training: The number of training images that were searched.
        images: The shard and key of each leaked image.
        clean_images: The same for all other images.
        copies: The pairs of an audited image and a training image.
        suspected_copies: Such pairs for the clean images that could not be told from a copy.
        has_unit_split: Whether the run directory has a list that splits all images by unit.
        n_shared_subjects: The number of audited subjects in the training, or None if unknown.
        accuracy_without: The accuracy on the clean images, or None if none has a label. These
            images are no random sample, so it does not estimate the accuracy on new images.
        class_accuracies_without: The same for each class that has clean images.
    """

    n_training: int
    images: Sequence[ImageName]
    clean_images: Sequence[ImageName]
    copies: Sequence[Copy]
    n_shared_subjects: int | None
    accuracy_without: RateEstimate | None
    class_accuracies_without: Mapping[int, RateEstimate]
    suspected_copies: Sequence[Copy] = ()
    has_unit_split: bool = False

    @property
    def n_searched(self) -> int:
        """The number of audited images that were compared with the training images."""
        return len(self.images) + len(self.clean_images)

    @property
    def share(self) -> float:
        """The fraction of the searched images that are copies or show a subject of the training."""
        return len(self.images) / max(1, self.n_searched)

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
        suspected_copies=[
            x for x in search.suspected_copies if x[:2] in audited and x[:2] not in leaked
        ],
        has_unit_split=search.has_unit_split,
    )


def correct_accuracy(images: LabelledImages, leaks: Leaks) -> Interval | None:
    """Estimate the accuracy on images like the audited ones if none had leaked.

    A subject with several images is more likely to leak, and is often harder. The clean images are
    therefore weighted to the audited shares of each class, with one image and with several images.
    Where no clean image is left, any accuracy counts as possible. A leak only flatters, so no
    number exceeds that of all images. The result is None if too few clean images are left.
    """
    images = images.keep(images.mark([*leaks.images, *leaks.clean_images]))
    unit_n, is_right_n = images.unit_n, ~images.is_wrong_n
    is_clean_n = ~np.isin(unit_n, unit_n[images.mark(leaks.images)])
    if len(np.unique(unit_n[is_clean_n])) < MIN_CLEAN_UNITS:
        return None
    has_relatives_n = ~is_clean_n | (np.bincount(unit_n)[unit_n] > 1)
    stratum_n = 2 * images.numbered_classes[1] + has_relatives_n
    clean_strata = np.unique(np.stack([stratum_n, unit_n])[:, is_clean_n], axis=1)[0]
    is_sparse_n = (
        np.bincount(clean_strata, minlength=stratum_n.max() + 1)[stratum_n] < MIN_STRATUM_UNITS
    )
    stratum_n = np.where(is_sparse_n, -1 - has_relatives_n, stratum_n)

    is_known_n = np.isin(stratum_n, stratum_n[is_clean_n])
    if (unknown_share := 1 - is_known_n.mean()) > MAX_UNKNOWN_SHARE:
        return None
    strata, stratum_k, size_S = np.unique(
        stratum_n[is_known_n], return_inverse=True, return_counts=True
    )
    rates = [images.estimate_rate(is_right_n, is_clean_n & (stratum_n == x))[:3] for x in strata]
    rate_3S = np.transpose(rates)
    part_S, low_S, high_S = rate_3S * size_S / len(unit_n)
    # The shares of the strata are a sample too, which adds to the errors of their rates.
    mixture = estimate_mean(rate_3S[0, stratum_k], unit_n[is_known_n], confidence=images.confidence)
    mixture_error = (1 - unknown_share) * (mixture.high - mixture.low) / 2
    corrected = (
        mixture.mean,
        part_S.sum() - np.linalg.norm([*(part_S - low_S), mixture_error]),
        part_S.sum() + np.linalg.norm([*(high_S - part_S), mixture_error]) + unknown_share,
    )
    flattered = images.estimate_rate(is_right_n)[:3]
    return Interval(*np.clip(corrected, 0, flattered).tolist())
