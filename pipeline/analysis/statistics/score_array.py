"""The array of scores: the values of some results on the same list of images.

Every comparison of results reads this array. A result is known by its label, which may be any
hashable value. A method, a model, a masking, a seed or a version of code is thus only a part of a
label, along which results are selected, averaged or contrasted.

Shape suffixes: R counts results, n the images of an array, and N the stored rows of a run.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Self

import numpy as np

from .intervals import UNBOUNDED, Estimate, Range, estimate_mean


@dataclass(frozen=True, eq=False)
class ScoreArray[Label: Hashable]:
    """The value of each result on each image. `array[label]` has the values of one result.

    Attributes:
        value_Rn: The values, with NaN where a result has none.
        image_n: The number of each image, in ascending order.
        cluster_n: A code for the cluster of each image. Independent images have distinct codes.
    """

    labels: Sequence[Label]
    value_Rn: np.ndarray
    image_n: np.ndarray
    cluster_n: np.ndarray

    @classmethod
    def from_values(cls, values: Mapping[Label, np.ndarray], cluster_n: np.ndarray) -> Self:
        """Wrap values that are already aligned with each other and with their clusters."""
        value_Rn = np.array(list(values.values()), float).reshape(len(values), len(cluster_n))
        return cls(list(values), value_Rn, np.arange(len(cluster_n)), cluster_n)

    @classmethod
    def from_rows(
        cls,
        rows: Mapping[Label, np.ndarray],
        value_N: np.ndarray,
        image_N: np.ndarray,
        cluster_N: np.ndarray,
    ) -> Self:
        """Align the rows of each result by their images. `rows` indexes the other arguments.

        The array has the images of all these rows. A value that is not finite becomes NaN.
        """
        row_Rn, image_n = align_rows(list(rows.values()), image_N)
        value_Rn = np.where(row_Rn >= 0, value_N[row_Rn], np.nan)
        value_Rn[np.isinf(value_Rn)] = np.nan
        return cls(list(rows), value_Rn, image_n, cluster_N[row_Rn.max(0, initial=-1)])

    def __getitem__(self, label: Label) -> np.ndarray:
        return self.value_Rn[self._positions[label]]

    def __contains__(self, label: Label) -> bool:
        return label in self._positions

    @cached_property
    def _positions(self) -> dict[Label, int]:
        return {label: position for position, label in enumerate(self.labels)}

    @cached_property
    def counts(self) -> dict[Label, int]:
        """The number of images on which each result has a value."""
        return dict(zip(self.labels, np.isfinite(self.value_Rn).sum(1).tolist(), strict=True))

    @cached_property
    def means(self) -> dict[Label, float]:
        """The mean of each result over its images, or NaN if it has none."""
        return dict(zip(self.labels, _average_known(self.value_Rn.T).tolist(), strict=True))

    def select(self, labels: Iterable[Label]) -> Self:
        """Keep some results, in the given order."""
        labels = list(labels)
        value_Rn = self.value_Rn[[self._positions[label] for label in labels]]
        return replace(self, labels=labels, value_Rn=value_Rn)

    def drop_empty_results(self) -> Self:
        """Keep the results that have any value."""
        return self.select(label for label, count in self.counts.items() if count)

    def keep_images(self, is_kept_n: np.ndarray) -> Self:
        """Keep the marked images."""
        return replace(
            self,
            value_Rn=self.value_Rn[:, is_kept_n],
            image_n=self.image_n[is_kept_n],
            cluster_n=self.cluster_n[is_kept_n],
        )

    def keep_common_images(self) -> Self:
        """Keep the images on which every result has a value."""
        return self.keep_images(np.asarray(np.isfinite(self.value_Rn).all(0)))

    def pivot[Key: Hashable](self, get_key: Callable[[Label], Key]) -> dict[Key, Self]:
        """Divide the results by a part of their labels, in the order of first appearance."""
        labels_by_key: dict[Key, list[Label]] = {}
        for label in self.labels:
            labels_by_key.setdefault(get_key(label), []).append(label)
        return {key: self.select(labels) for key, labels in labels_by_key.items()}

    def average[Key: Hashable](
        self, get_key: Callable[[Label], Key], *, needs_all: bool = False
    ) -> ScoreArray[Key]:
        """Average on each image the results with the same key, such as the seeds of a method.

        With `needs_all`, an image gets NaN unless all these results have a value for it.
        """
        values = {
            key: part.value_Rn.mean(0) if needs_all else _average_known(part.value_Rn)
            for key, part in self.pivot(get_key).items()
        }
        return replace(ScoreArray.from_values(values, self.cluster_n), image_n=self.image_n)

    def subtract(self, first: Label, second: Label) -> tuple[np.ndarray, np.ndarray]:
        """Return `first` minus `second` on the images that both have, and their clusters."""
        difference_n = self[first] - self[second]
        is_common_n = np.isfinite(difference_n)
        return difference_n[is_common_n], self.cluster_n[is_common_n]

    def contrast(
        self, first: Label, second: Label, *, confidence: float = 0.95, within: Range = UNBOUNDED
    ) -> Estimate:
        """Estimate the mean of `first` minus `second`, which lies `within` some bounds."""
        return estimate_mean(*self.subtract(first, second), confidence=confidence, within=within)


def align_rows(rows: Sequence[np.ndarray], image_N: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the row of each result for each image (R, n), or -1, and the numbers of the images."""
    is_used_I = np.zeros(image_N.max(initial=-1) + 1, bool)
    for row_m in rows:
        is_used_I[image_N[row_m]] = True
    position_I = is_used_I.cumsum() - 1
    row_Rn = np.full((len(rows), is_used_I.sum()), -1)
    for row_n, row_m in zip(row_Rn, rows, strict=True):
        row_n[position_I[image_N[row_m]]] = row_m
    return row_Rn, np.flatnonzero(is_used_I)


def _average_known(values: np.ndarray) -> np.ndarray:
    """Average the values that are not NaN along the first axis. Without any, the result is NaN."""
    with np.errstate(invalid="ignore"):
        return np.nansum(values, 0) / np.isfinite(values).sum(0)
