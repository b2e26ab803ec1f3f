"""Measure how often a model is right, overall and for each class, and what it confuses."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from ...analysis.statistics.units import ImageName, Units, assign_folds, estimate_rate
from ..findings.sampling import draw_sort_key


class RateEstimate(NamedTuple):
    """An accuracy or an error rate, with its confidence interval and its counts.

    Attributes:
        value: The rate, `n_counted / n`.
        low: The lower bound of the interval.
        high: The upper bound of the interval.
        n_counted: The numerator, such as the number of correctly classified images.
        n: The denominator, which is the number of images evaluated.
    """

    value: float
    low: float
    high: float
    n_counted: int
    n: int


@dataclass(frozen=True, kw_only=True)
class LabelledImages:
    """The labelled images of a dataset, with the model's predictions.

    Attributes:
        rows: Their rows, with at least `shard`, `key`, `label` and `prediction`.
        names: The shard and key of each image.
        label_n: Their labels.
        prediction_n: Their predictions.
        unit_n: The number of the unit of each image.
        confidence: The confidence level of the intervals.
    """

    rows: pa.Table
    names: Sequence[ImageName]
    label_n: np.ndarray
    prediction_n: np.ndarray
    unit_n: np.ndarray
    confidence: float

    @classmethod
    def select(cls, rows: pa.Table, units: Units, confidence: float) -> "LabelledImages":
        """Keep the rows that have a label."""
        rows = rows.filter(rows["label"].is_valid())
        names = list(zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True))
        return cls(
            rows=rows,
            names=names,
            label_n=np.array(rows["label"].to_pylist(), int),
            prediction_n=np.array(rows["prediction"].to_pylist(), int),
            unit_n=units.number_images(names),
            confidence=confidence,
        )

    @property
    def is_wrong_n(self) -> np.ndarray:
        """Whether each image is misclassified."""
        return self.label_n != self.prediction_n

    def draw_folds(self, n_folds: int, *strata_n: np.ndarray) -> np.ndarray:
        """Give each unit a random fold, stratified by the class and by any further values."""
        dataset = self.rows["dataset"][0].as_py()
        rank_n = np.array([draw_sort_key(dataset, *name) for name in self.names], np.uint64)
        order_n = np.lexsort((rank_n, self.label_n, *strata_n))
        return assign_folds(self.unit_n[order_n], n_folds)[order_n.argsort()]

    def estimate_rate(
        self, flag_n: np.ndarray, selected: np.ndarray | slice = slice(None)
    ) -> RateEstimate:
        """Return the mean of a boolean per image, such as `is_wrong_n`, with a confidence interval.

        The interval goes by units. `selected` is a non-empty mask, slice or index.
        """
        flag_m = flag_n[selected]
        estimate = estimate_rate(flag_m, self.unit_n[selected], self.confidence)
        return RateEstimate(*estimate, int(flag_m.sum()), len(flag_m))


class Confusion(NamedTuple):
    """An off-diagonal cell of the confusion matrix, with the images in it."""

    label: int
    prediction: int
    images: list[ImageName]


def measure_class_accuracies(images: LabelledImages) -> dict[int, RateEstimate]:
    """Return the accuracy of each label, the lowest first."""
    is_right_n = ~images.is_wrong_n
    order_n = np.argsort(images.label_n, kind="stable")
    labels, starts = np.unique(images.label_n[order_n], return_index=True)
    rates = {
        label: images.estimate_rate(is_right_n, members)
        for label, members in zip(labels.tolist(), np.split(order_n, starts[1:]), strict=False)
    }
    return dict(sorted(rates.items(), key=lambda entry: entry[1].value))


def list_confusions(images: LabelledImages) -> list[Confusion]:
    """Return all confusions, the most common first."""
    mistakes = defaultdict[tuple[int, int], list[ImageName]](list)
    for index in np.flatnonzero(images.is_wrong_n).tolist():
        classes = (int(images.label_n[index]), int(images.prediction_n[index]))
        mistakes[classes].append(images.names[index])
    confusions = [Confusion(*classes, names) for classes, names in sorted(mistakes.items())]
    return sorted(confusions, key=lambda confusion: -len(confusion.images))
