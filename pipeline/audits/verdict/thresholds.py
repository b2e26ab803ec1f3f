"""Estimate by cross-validation what the best decision threshold would gain."""

import math
from typing import NamedTuple

import numpy as np
from scipy.special import expit

from ...analysis.statistics.classifications import BinaryTask
from ...analysis.statistics.intervals import estimate_mean
from ...analysis.statistics.paired_proportions import estimate_rate_difference
from .accuracy import LabelledImages
from .remedies import Forecast

N_FOLDS = 5
MIN_CLASS_UNITS = 8
MIN_REMOVED_SHARE = 0.2
"""A threshold is reported if it removes this share of the error, and if its gain is significant.

It must not lower the balanced accuracy. If it only removes this share of the balanced error, as for
a rare class, it is a trade-off, which the verdict lists as a note.
"""


class ThresholdGain(NamedTuple):
    """The best threshold, with rates as (now, cross-validated with that threshold).

    Attributes:
        label: The class whose probability is compared with the threshold.
        threshold: The best threshold on all images.
        accuracy: The accuracy. For a multi-label model, it is that of this label.
        balanced_accuracy: The mean of the recall and the specificity.
        balanced_gain: The bounds of the gain in balanced accuracy.
        is_trade_off: Whether it was chosen for the balanced accuracy, because no threshold clearly
            raises the accuracy. It then only trades one kind of mistake for the other.
        is_clear: Whether it significantly removes `MIN_REMOVED_SHARE` of the error.
        max_gain: The upper bound of the accuracy that the best threshold for it would gain.
    """

    label: int
    threshold: float
    accuracy: tuple[float, float]
    balanced_accuracy: tuple[float, float]
    balanced_gain: tuple[float, float] = (0.0, 0.0)
    is_trade_off: bool = False
    is_clear: bool = True
    max_gain: float = 0.0

    def to_forecast(self) -> Forecast:
        """Present the threshold of a model with two classes as a change of its biases."""
        accuracy_change = self.accuracy[1] - self.accuracy[0]
        return Forecast(*self.balanced_accuracy, *self.balanced_gain, accuracy_change)


def estimate_thresholds(images: LabelledImages) -> list[ThresholdGain]:
    """Estimate a threshold for each label with enough units, the largest gain first."""
    labels = images.outcomes.list_thresholded_classes()
    if not labels or not images.is_wrong_n.any():
        return []
    fold_n, gains = images.draw_folds(N_FOLDS), []
    confidence = 1 - (1 - images.confidence) / len(labels)
    for label in labels:
        task = images.outcomes.build_task(label)
        sides = (task.is_true_m, ~task.is_true_m)
        if min(len(np.unique(task.unit_m[side_m])) for side_m in sides) >= MIN_CLASS_UNITS:
            gains.append(_cross_validate(task, label, fold_n[task.is_known_n], confidence))
    return sorted(gains, key=lambda gain: np.subtract(*gain.balanced_accuracy))


def _cross_validate(
    task: BinaryTask, label: int, fold_m: np.ndarray, confidence: float
) -> ThresholdGain:
    """Return the threshold for the best accuracy if its gain is clear, or else the balanced one.

    Each fold is classified with the threshold of the other folds.
    """
    _, is_true_m, is_predicted_m, log_odds_m, unit_m = task
    assert log_odds_m is not None
    balance_m = 0.5 / np.where(is_true_m, is_true_m.mean(), 1 - is_true_m.mean())
    was_right_m = is_predicted_m == is_true_m

    def estimate(weight_m: np.ndarray) -> ThresholdGain:
        """Choose the threshold that leaves the least weight of mistakes."""
        cuts = [
            _choose_cut(is_true_m[rest_m], log_odds_m[rest_m], weight_m[rest_m])
            for rest_m in (fold_m != fold for fold in range(N_FOLDS))
        ]
        is_right_m = (log_odds_m > np.array(cuts)[fold_m]) == is_true_m
        change_m = is_right_m.astype(float) - was_right_m
        gain, balanced_gain = (
            estimate_mean(x_m * change_m, unit_m, confidence=confidence)
            for x_m in (weight_m, balance_m)
        )
        is_large = gain.mean >= MIN_REMOVED_SHARE * np.mean(weight_m * ~was_right_m)
        return ThresholdGain(
            label,
            round_probability(_choose_cut(is_true_m, log_odds_m, weight_m)),
            (float(was_right_m.mean()), float(is_right_m.mean())),
            (float(np.mean(balance_m * was_right_m)), float(np.mean(balance_m * is_right_m))),
            (balanced_gain.low, balanced_gain.high),
            is_trade_off=weight_m is balance_m,
            # Giving up a rare class would raise the accuracy too.
            is_clear=bool(is_large and gain.low > 0 and balanced_gain.mean > 0),
            max_gain=estimate_rate_difference(is_right_m, was_right_m, confidence, unit_m).high,
        )

    for_accuracy = estimate(np.ones(len(unit_m)))
    if for_accuracy.is_clear:
        return for_accuracy
    return estimate(balance_m)._replace(max_gain=for_accuracy.max_gain)


def _choose_cut(is_true_m: np.ndarray, log_odds_m: np.ndarray, weight_m: np.ndarray) -> float:
    """Return the log-odds between two images that leave the least weight of mistakes."""
    score_s, index_m = np.unique(log_odds_m.astype(float), return_inverse=True)
    if len(score_s) < 2:
        return 0.0
    cost_s = np.bincount(index_m, np.where(is_true_m, weight_m, -weight_m)).cumsum()
    best = int(cost_s[:-1].argmin())
    return float(score_s[best : best + 2].mean())


def round_probability(log_odds: float) -> float:
    """Keep three digits of a probability's distance from 0 or 1."""
    log_odds = min(30.0, max(-30.0, log_odds))
    return round(float(expit(log_odds)), 2 - math.floor(math.log10(expit(-abs(log_odds)))))
