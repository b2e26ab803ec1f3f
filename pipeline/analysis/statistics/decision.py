"""Decide with as few images as possible whether a method is better, worse or equivalent.

Images are taken in a random order that depends only on a seed and their names. The question is
decided at the first look of the sequential test (see `sequential`) whose interval lies completely
above the margin, below minus the margin, or between the two.

When all images have been evaluated, the verdict of the last look takes precedence, so that it
agrees with the report. The test is about further images from the same source. The mean over the
evaluated images is known exactly.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa

from ...attribution.metrics.direction import Directions, get_direction_sign, is_estimated_measure
from ...core.system.name_hashes import draw_sort_key
from ...errors import UsageError
from .groups import IMAGE_COLUMNS
from .intervals import get_min_sample_size, locate_interval
from .sequential import estimate_advantage, list_look_strides

VERDICTS = {"above": "better", "below": "worse", "within": "equivalent"}
"""The verdict for each position of the interval relative to the margin."""
ROW_COLUMNS = ("method", "objective", "fingerprint", "status", "measure")

ImageName = tuple[str, ...]
"""The dataset, shard and key of an image."""


@dataclass(frozen=True, kw_only=True)
class Decision:
    """The state of the comparison of two methods. The fields are stored in decision.json.

    Attributes:
        verdict: `better`, `worse` or `equivalent`, or None while the question is undecided.
        n: The number of images that the verdict is based on.
        total: The number of images in the run.
        difference: The method's mean advantage on the `n` images.
        low: The lower bound of the advantage on further images. It is NaN for too few images.
        high: The upper bound of that advantage.
        once: True if the interval comes from the test of all images, and False if it comes from an
            earlier look.
    """

    verdict: str | None
    n: int
    total: int
    difference: float
    low: float
    high: float
    margin: float
    alpha: float
    once: bool = False

    def format_text(self) -> str:
        """Return the verdict, the number of images and the interval as one line.

        With too few images for an interval, the line gives the required number instead.
        """
        images = f"{self.n} of {self.total} images"
        difference = f"difference {self.difference:+.4f}"
        if math.isnan(self.low):
            needed = f"at least {get_min_sample_size(1 - self.alpha)}" if self.once else "more"
            return (
                f"not decided after {images}: {difference} on these images, but a conclusion "
                f"needs {needed} images"
            )
        test = "single test" if self.once else "sequential test"
        interval_text = (
            f"{difference} [{self.low:+.4f}, {self.high:+.4f}], "
            f"{100 * (1 - self.alpha):g}% confidence ({test})"
        )
        if self.verdict is None:
            return f"not decided after {images}: {interval_text}"
        verdict = self.verdict
        if verdict == "equivalent":
            verdict = f"equal within {self.margin:g}"
        elif self.margin:
            verdict += f" by more than {self.margin:g}"
        return f"decided on {images}: {verdict}; {interval_text}"


@dataclass(frozen=True, kw_only=True)
class DecisionQuestion:
    """The question whether one method has a better AUC than another method.

    Attributes:
        quantity: The AUC column that is compared.
        margin: The largest difference at which the methods count as equivalent.
        alpha: The accepted probability of a wrong decision.
    """

    method: str
    against: str
    objective: str = "insertion"
    quantity: str = "auc_probability"
    margin: float = 0.0
    alpha: float = 0.05

    @property
    def columns(self) -> list[str]:
        """The columns that must be read to compare the two methods."""
        return [*IMAGE_COLUMNS, *ROW_COLUMNS, self.quantity]


@dataclass(kw_only=True)
class PairedResults:
    """Collects the per-image results of two methods, while rows are still arriving.

    Attributes:
        directions: The metric's `more_is_better` for each fingerprint.
        method_values: The quantity of `question.method` for each image. It is NaN for a failed row.
        against_values: The same for `question.against`.
        sign: +1 if a higher quantity is better, and -1 if a lower quantity is better.
    """

    question: DecisionQuestion
    directions: Mapping[str, Directions] = field(default_factory=dict)
    method_values: dict[ImageName, float] = field(default_factory=dict)
    against_values: dict[ImageName, float] = field(default_factory=dict)
    sign: int = 1

    def add_rows(self, rows: pa.Table) -> None:
        """Record the rows that belong to the comparison, and ignore all other rows.

        All rows of a method must have one fingerprint.

        Raises:
            UsageError: If the rows of a method are estimates, or lack the quantity.
        """
        methods = (self.question.method, self.question.against)
        for row in rows.to_pylist():
            if row["method"] in methods and row["objective"] == self.question.objective:
                self._add_row(row)

    def compute_gains(self, order: Sequence[ImageName]) -> np.ndarray:
        """Compute the method's advantage on each image, up to the first image that lacks a row.

        Later images are left out even if they have rows, because images that finish early are not a
        random sample.

        Returns:
            One value per image, positive where the method is better, and NaN where a row failed.
        """
        differences = []
        for image in order:
            if image not in self.method_values or image not in self.against_values:
                break
            differences.append(self.method_values[image] - self.against_values[image])
        return self.sign * np.array(differences, dtype=float)

    def count_failed(self, images: Iterable[ImageName]) -> int:
        """Count the images on which at least one of the two methods failed.

        A missing row is not a failure.
        """
        return sum(
            math.isnan(self.method_values.get(image, 0.0) - self.against_values.get(image, 0.0))
            for image in images
        )

    def decide(self, order: Sequence[ImageName]) -> Decision:
        """Compare the two methods on the rows that have been added so far.

        `order` lists all images of the run in random order, including unfinished images.
        """
        gain_n = self.compute_gains(order)
        question = self.question
        return decide_from_gains(gain_n, len(order), margin=question.margin, alpha=question.alpha)

    def _add_row(self, row: Mapping[str, Any]) -> None:
        """Record the value of one row of either method, which is NaN if the row has failed."""
        question = self.question
        method = row["method"]
        if is_estimated_measure(row["measure"] or ""):
            raise UsageError(
                f"The rows of {method} are estimates, but a decision needs whole curves. Repeat "
                "the run without curve_points."
            )
        value = row[question.quantity] if row["status"] == "ok" else np.nan
        if value is None:
            raise UsageError(
                f"The rows of {method} have no {question.quantity}, because their metric does not "
                "compute it. Use rows of a metric with curves, such as regions."
            )
        values = self.method_values if method == question.method else self.against_values
        values[tuple(row[column] for column in IMAGE_COLUMNS)] = value
        directions = self.directions.get(row["fingerprint"])
        self.sign = get_direction_sign(
            row["measure"] or "", question.objective, directions, question.quantity
        )


def shuffle_images(images: Iterable[ImageName], seed: int) -> list[ImageName]:
    """Sort images into a random order that depends only on the seed and their names.

    Adding further images does not change their relative order.
    """
    return sorted(images, key=lambda image: (draw_sort_key(image, seed), image))


def decide_from_gains(gain_n: np.ndarray, total: int, *, margin: float, alpha: float) -> Decision:
    """Decide whether a method is better, worse or equivalent from its per-image advantages.

    `gain_n` holds its advantage, from -1 to 1, on the first n of `total` images in random order. It
    is NaN where one of the two methods failed. The sequential test decides, unless all images are
    finished and their single test is undecided or has another verdict.
    """
    finite_gain_n = gain_n[np.isfinite(gain_n)]
    if len(finite_gain_n) and np.abs(finite_gain_n).max() > 1:
        raise UsageError(
            "Some differences are larger than 1, but a decision needs a quantity from 0 to 1. "
            "Use until.quantity=auc_top1, or compare the methods with `pixel-quorum aggregate`."
        )
    # A failed pair counts as a difference of 0, so that no image drops out of the random order.
    early = _test_early_looks(np.nan_to_num(gain_n), total, margin, alpha)
    if len(gain_n) < total or not len(finite_gain_n):
        return early
    final = _test_look(finite_gain_n, total, margin, alpha, is_last=True)
    return early if final.verdict is not None and final.verdict == early.verdict else final


def build_decision_record(
    question: DecisionQuestion, seed: int, failed: int, decision: Decision
) -> Mapping[str, Any]:
    """Build the content of `<out>/decision.json`."""
    return {
        **vars(question),
        "seed": seed,
        "failed": failed,
        **vars(decision),
        "said": decision.format_text(),
    }


def _test_early_looks(gain_n: np.ndarray, total: int, margin: float, alpha: float) -> Decision:
    """Return the first verdict before the last look, or else the state at the latest look."""
    decision = _test_look(gain_n, total, margin, alpha, is_last=False)
    decision = replace(decision, verdict=None, low=math.nan, high=math.nan)
    for stride in list_look_strides(total)[:-1]:
        n_images = math.ceil(total / stride)
        if decision.verdict is None and n_images <= len(gain_n):
            decision = _test_look(gain_n[:n_images], total, margin, alpha, is_last=False)
    return decision


def _test_look(
    gain_n: np.ndarray, total: int, margin: float, alpha: float, *, is_last: bool
) -> Decision:
    """Return the verdict of one look, or None. `equivalent` needs a margin above 0."""
    n_looks = len(list_look_strides(total))
    gain = estimate_advantage(gain_n, alpha, n_looks=n_looks, is_last=is_last)
    verdict = VERDICTS.get(locate_interval(gain.low, gain.high, margin))
    return Decision(
        verdict=None if verdict == "equivalent" and not margin else verdict,
        n=total if is_last else gain.n,
        total=total,
        difference=gain.mean,
        low=gain.low,
        high=gain.high,
        margin=margin,
        alpha=alpha,
        once=is_last,
    )
