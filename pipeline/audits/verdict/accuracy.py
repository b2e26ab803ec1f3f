"""Measure how often a model is right, overall and for each class, and what it confuses."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from ...analysis.statistics.classifications import NO_CLASS, Classifications
from ...analysis.statistics.units import (
    ImageName,
    Units,
    assign_folds,
    estimate_rate,
    list_image_names,
)
from ..findings.image_rows import mark_sampled
from ..findings.sampling import draw_sort_keys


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


def name_rate_columns(name: str, rate: RateEstimate | None) -> dict[str, Any]:
    """Name the numbers of a rate for a table or for JSON. They are None if there is no rate."""
    names = [name + suffix for suffix in ("", "_low", "_high", "_count", "_n")]
    return dict(zip(names, rate, strict=True)) if rate else dict.fromkeys(names)


@dataclass(frozen=True, kw_only=True)
class LabelledImages:
    """The labelled images of a dataset, with the model's predictions.

    Attributes:
        rows: Their rows, with at least `shard`, `key`, `label` and `prediction`.
        outcomes: Their labels, predictions, scores and units.
    """

    rows: pa.Table
    names: Sequence[ImageName]
    outcomes: Classifications
    confidence: float

    @classmethod
    def select(
        cls, rows: pa.Table, units: Units, confidence: float, threshold: float | None = None
    ) -> LabelledImages:
        """Keep the rows that have a label."""
        names = list_image_names(rows)
        outcomes = Classifications.from_rows(rows, units.number_images(names)).apply_threshold(
            threshold
        )
        images = cls(rows=rows, names=names, outcomes=outcomes, confidence=confidence)
        return images.keep(outcomes.is_labelled_n)

    @property
    def label_n(self) -> np.ndarray:
        """The class of each image. With several labels, it is the first or `NO_CLASS`."""
        return self.outcomes.label_n

    @property
    def unit_n(self) -> np.ndarray:
        """The number of the unit of each image."""
        return self.outcomes.unit_n

    @cached_property
    def is_wrong_n(self) -> np.ndarray:
        """Whether each image is misclassified."""
        return ~self.outcomes.is_right_n

    @cached_property
    def numbered_classes(self) -> tuple[np.ndarray, np.ndarray]:
        """The distinct labels, and the index of each image's label among them."""
        return np.unique(self.label_n, return_inverse=True)

    @cached_property
    def sampled(self) -> LabelledImages:
        """The images that have features, which are all unless the dataset is large."""
        is_sampled_n = mark_sampled(self.rows)
        if is_sampled_n.all():
            return self
        rows = self.rows.drop_columns(["cells", "heat"])  # No verdict reads them.
        return replace(self, rows=rows).keep(is_sampled_n)

    def keep(self, is_kept_n: np.ndarray) -> LabelledImages:
        """Return some of the images."""
        if is_kept_n.all():
            return self
        rows, names = self.rows.filter(is_kept_n), list(compress(self.names, is_kept_n))
        return replace(self, rows=rows, names=names, outcomes=self.outcomes.select(is_kept_n))

    def drop(self, images: Collection[ImageName]) -> LabelledImages:
        """Return all images but the given ones."""
        return self.keep(~self.mark(images)) if images else self

    def locate(self, images: Iterable[Sequence[str]]) -> list[int]:
        """Return the index in `names` of each given image. Unlabelled images are skipped."""
        indices = (self._indices.get((shard, key)) for shard, key in images)
        return [index for index in indices if index is not None]

    def mark(self, images: Iterable[Sequence[str]]) -> np.ndarray:
        """Return the mask of some images."""
        wanted = {(shard, key) for shard, key in images}
        return np.fromiter((name in wanted for name in self.names), bool, len(self.names))

    @cached_property
    def _indices(self) -> dict[ImageName, int]:
        return {name: index for index, name in enumerate(self.names)}

    def draw_folds(self, n_folds: int, *strata_n: np.ndarray) -> np.ndarray:
        """Give each unit a random fold, stratified by the class and by any further values."""
        order_n = np.lexsort((draw_sort_keys(self.rows), self.label_n, *strata_n))
        return assign_folds(self.unit_n[order_n], n_folds)[order_n.argsort()]

    def estimate_rate(
        self, flag_n: np.ndarray, selected: np.ndarray | slice = slice(None)
    ) -> RateEstimate:
        """Return the mean of a boolean per image, such as `is_wrong_n`, with a confidence interval.

        The interval goes by units. `selected` is a non-empty mask, slice or index.
        """
        return _count_rate(flag_n[selected], self.unit_n[selected], self.confidence)


class Confusion(NamedTuple):
    """An off-diagonal cell of the confusion matrix, with the images in it.

    For a multi-label model, a missed label has the prediction -1, and a false one the label -1.
    """

    label: int
    prediction: int
    images: list[ImageName]


def measure_class_accuracies(images: LabelledImages) -> dict[int, RateEstimate]:
    """Return the accuracy of each label, the lowest first."""
    rates = {}
    for label in images.outcomes.list_classes():
        _, is_true_m, is_predicted_m, _, unit_m = images.outcomes.build_task(label)
        is_counted_m = is_true_m | images.outcomes.is_multi_label
        is_right_c = (is_true_m == is_predicted_m)[is_counted_m]
        rates[label] = _count_rate(is_right_c, unit_m[is_counted_m], images.confidence)
    return dict(sorted(rates.items(), key=lambda entry: entry[1].value))


def list_confusions(images: LabelledImages) -> list[Confusion]:
    """Return all confusions, the most common first."""
    mistakes = defaultdict[tuple[int, int], list[ImageName]](list)
    for index, label, prediction in _iter_mistakes(images.outcomes):
        mistakes[label, prediction].append(images.names[index])
    confusions = [Confusion(*classes, names) for classes, names in sorted(mistakes.items())]
    return sorted(confusions, key=lambda confusion: -len(confusion.images))


def _iter_mistakes(outcomes: Classifications) -> Iterator[tuple[int, int, int]]:
    """Yield the image, the label and the prediction of each mistake."""
    if not outcomes.is_multi_label:
        for index in np.flatnonzero(~outcomes.is_right_n).tolist():
            yield index, int(outcomes.label_n[index]), int(outcomes.prediction_n[index])
        return
    for label in outcomes.list_classes():
        is_known_n, is_true_m, is_predicted_m, *_ = outcomes.build_task(label)
        index_m = np.flatnonzero(is_known_n)
        yield from ((index, label, NO_CLASS) for index in index_m[is_true_m & ~is_predicted_m])
        yield from ((index, NO_CLASS, label) for index in index_m[is_predicted_m & ~is_true_m])


def _count_rate(flag_n: np.ndarray, unit_n: np.ndarray, confidence: float) -> RateEstimate:
    return RateEstimate(*estimate_rate(flag_n, unit_n, confidence), int(flag_n.sum()), len(flag_n))
