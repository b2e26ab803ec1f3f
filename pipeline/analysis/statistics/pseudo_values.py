"""Write a metric as the mean of one value for each image, so that paired tests of means apply.

The value of an image is the metric plus the image's influence on it, which is the first-order
change of the metric with the image's weight. For the AUROC, this gives DeLong's test.
"""

import numpy as np
from scipy.special import expit

from .class_metrics import N_CALIBRATION_BINS, rank_among
from .classifications import BinaryTask, Classifications

MIN_CLASS_IMAGES = 8
"""The influences of fewer images understate how much the metrics of their class vary."""

PseudoValues = dict[str, np.ndarray]
"""The value of each image, by the metric's key in `METRIC_TITLES`."""


def compute_pseudo_values(images: Classifications) -> tuple[PseudoValues, dict[int, PseudoValues]]:
    """Return per-image values whose means are the macro metrics, and the same for each label.

    Only classes with `MIN_CLASS_IMAGES` images and as many others count. The classes themselves
    are kept only for a multi-label model, which bounds the memory for a thousand classes.
    """
    totals: PseudoValues = {}
    by_label: dict[int, PseudoValues] = {}
    n_classes = 0
    for label in images.list_classes():
        task = images.build_task(label)
        if min(task.is_true_m.sum(), (~task.is_true_m).sum()) < MIN_CLASS_IMAGES:
            continue
        values = _linearise_task(task, images.is_multi_label)
        totals = {name: totals.get(name, 0) + value_n for name, value_n in values.items()}
        n_classes += 1
        if images.is_multi_label:
            by_label[label] = values
    means = {name: total_n / n_classes for name, total_n in totals.items()}
    if means and not images.is_multi_label and (log_odds_nK := images.log_odds_nK) is not None:
        is_top_right_n = log_odds_nK.argmax(1) == images.label_n
        means["calibration_error"] = _linearise_calibration(is_top_right_n, log_odds_nK.max(1))
    return means, by_label


def _linearise_task(task: BinaryTask, is_multi_label: bool) -> PseudoValues:
    """Return the metrics of one class against the rest. Images of unknown truth have no effect."""
    is_known_n, is_true_m, is_predicted_m, log_odds_m, _ = task
    is_hit_m = is_true_m & is_predicted_m
    recall_m = _linearise_ratio(is_hit_m, is_true_m)
    values = {
        "balanced_accuracy": recall_m,
        "precision": _linearise_ratio(is_hit_m, is_predicted_m),
        "f1": _linearise_ratio(2 * is_hit_m, is_true_m.astype(int) + is_predicted_m),
    }
    if is_multi_label:
        specificity_m = _linearise_ratio(~is_true_m & ~is_predicted_m, ~is_true_m)
        values["balanced_accuracy"] = (recall_m + specificity_m) / 2
    if log_odds_m is not None:
        values["auroc"] = _linearise_auroc(is_true_m, log_odds_m)
        values["average_precision"] = _linearise_average_precision(is_true_m, log_odds_m)
        if is_multi_label:
            values["calibration_error"] = _linearise_calibration(is_true_m, log_odds_m)
    for name, value_m in values.items():
        values[name] = np.full(len(is_known_n), value_m.mean())
        values[name][is_known_n] += (value_m - value_m.mean()) / is_known_n.mean()
    return values


def _linearise_ratio(top_m: np.ndarray, bottom_m: np.ndarray) -> np.ndarray:
    """Return per-image values whose mean is the ratio of two sums, or 0 without a denominator."""
    if not bottom_m.any():
        return np.zeros(len(top_m))
    ratio = top_m.sum() / bottom_m.sum()
    return ratio + (top_m - ratio * bottom_m) / bottom_m.mean()


def _linearise_auroc(is_true_m: np.ndarray, score_m: np.ndarray) -> np.ndarray:
    positive_p, negative_q = score_m[is_true_m], score_m[~is_true_m]
    placement_m = np.empty(len(score_m))
    placement_m[is_true_m] = rank_among(positive_p, negative_q)
    placement_m[~is_true_m] = 1 - rank_among(negative_q, positive_p)
    auroc, prevalence = placement_m[is_true_m].mean(), is_true_m.mean()
    return auroc + (placement_m - auroc) / np.where(is_true_m, prevalence, 1 - prevalence)


def _linearise_average_precision(is_true_m: np.ndarray, score_m: np.ndarray) -> np.ndarray:
    """Count an image's own precision, and its effect on that of the positives ranked below it."""
    _, level_m = np.unique(score_m, return_inverse=True)
    positives_s, images_s = np.bincount(level_m, is_true_m), np.bincount(level_m)
    n_above_s = images_s[::-1].cumsum()[::-1]
    precision_s = positives_s[::-1].cumsum()[::-1] / n_above_s
    average = positives_s @ precision_s / positives_s.sum()
    weight_s = positives_s / n_above_s
    below_m = is_true_m * weight_s.cumsum()[level_m] - (weight_s * precision_s).cumsum()[level_m]
    return average + (is_true_m * (precision_s[level_m] - average) + below_m) / is_true_m.mean()


def _linearise_calibration(is_true_n: np.ndarray, log_odds_n: np.ndarray) -> np.ndarray:
    probability_n = expit(log_odds_n.astype(float))
    bin_n = np.searchsorted(np.linspace(0, 1, N_CALIBRATION_BINS + 1)[1:-1], probability_n)
    excess_n = probability_n - is_true_n
    return np.sign(np.bincount(bin_n, excess_n))[bin_n] * excess_n
