"""Compare two models on the same images, for repairs, sweeps of audits and regression checks.

Each of them keeps its own rule for what the comparison decides.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from .class_metrics import MetricRecord, tabulate_metrics
from .classifications import Classifications
from .intervals import Interval, estimate_mean
from .paired_proportions import PairedOutcomes


class ClassOutcomes(NamedTuple):
    """The outcomes of the images that have a class, or of those that lack one of several labels."""

    label: int
    has_label: bool
    outcomes: PairedOutcomes


class PairedClassifications(NamedTuple):
    """What two models say about the same images, each with its own decision threshold."""

    before: Classifications
    after: Classifications

    @property
    def outcomes(self) -> PairedOutcomes:
        """Whether each model is right on each image."""
        return PairedOutcomes(self.before.is_right_n, self.after.is_right_n, self.after.unit_n)

    def select(self, selected: np.ndarray) -> PairedClassifications:
        """Keep the images of a mask or of some indices."""
        return PairedClassifications(self.before.select(selected), self.after.select(selected))

    def iter_class_outcomes(self) -> Iterator[ClassOutcomes]:
        """Yield the images of each class. With several labels, the images without each follow."""
        for label in self.after.list_classes():
            old, new = self.before.build_task(label), self.after.build_task(label)
            was_right_m, is_right_m = (x.is_predicted_m == x.is_true_m for x in (old, new))
            outcomes = PairedOutcomes(was_right_m, is_right_m, new.unit_m)
            yield ClassOutcomes(label, True, outcomes.select(new.is_true_m))
            if self.after.is_multi_label:
                yield ClassOutcomes(label, False, outcomes.select(~new.is_true_m))

    def estimate_balanced_change(self, confidence: float) -> Interval:
        """Return the rise of the balanced accuracy, or of the accuracy with several labels."""
        weight_n = weigh_classes_equally(self.after)
        change = estimate_mean(
            -weight_n * self.outcomes.loss_n, self.after.unit_n, confidence=confidence
        )
        return Interval(change.mean, change.low, change.high)

    def tabulate_metrics(
        self, groups: Mapping[str, np.ndarray], name_class: Callable[[int], str], confidence: float
    ) -> list[list[MetricRecord]]:
        """Return the table of each model's labelled images. `groups` are masks of all images."""
        tables = []
        for side in self:
            is_labelled_n = side.is_labelled_n
            masks = {name: is_member_n[is_labelled_n] for name, is_member_n in groups.items()}
            tables.append(
                tabulate_metrics(side.select(is_labelled_n), masks, name_class, confidence)
            )
        return tables


def weigh_classes_equally(images: Classifications) -> np.ndarray:
    """Return weights with the mean 1, under which the accuracy is the balanced accuracy.

    The images of a multi-label model all have the same weight.
    """
    stratum_n = images.label_n * (not images.is_multi_label)
    _, class_n, size_K = np.unique(stratum_n, return_inverse=True, return_counts=True)
    return len(class_n) / (len(size_K) * size_K[class_n])
