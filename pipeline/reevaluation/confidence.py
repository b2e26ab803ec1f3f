"""Separate a method's loss from a change of the model's confidence.

A better model lifts every curve, including the deletion curves and those of the controls. Label
smoothing shrinks them all. Neither makes an explanation worse, so a loss is measured in several
ways, each of which is blind to one of these effects, and the smallest result counts.

Suppose that the insertion AUC minus the deletion AUC falls by 0.15, and by 0.12 for the top-1
curves. If the controls have risen by 0.08 and 0.03, the four losses are 0.15, 0.07, 0.12 and 0.09.
"""

from collections.abc import Sequence

import numpy as np

from .series import Series, average_series, compute_mean

MIN_LIFT = 0.02
"""If the mean of all curves moves by more, the model's confidence counts as changed."""
MIN_TOP1_RANGE = 0.1
"""Top-1 curves with less room to become worse are too flat to excuse a loss."""
DOUBT = "a change of the model's confidence may explain it"


def measure_lift(series: Sequence[Series]) -> float:
    """Return how far the curves have risen on average, or NaN if no metric has curves."""

    def measure(entry: Series) -> float:
        return compute_mean(entry["difference" if entry.is_bounded_area else "auc_difference"])

    return compute_mean(np.array([measure(entry) for entry in series]))


def compute_gap_loss(
    pair: Sequence[Series], controls: Sequence[Series], scale: float, lift: float
) -> tuple[np.ndarray, str]:
    """Return how much the gap between a method's areas has narrowed, and any doubt about why.

    A gap has less room if all curves rise, so that rise is deducted. The controls show it, or else
    the method's own curves. The gap of the top-1 curves does not depend on the logits' scale.
    """
    losses = [np.sum([entry["loss"] for entry in pair], 0)]
    factors = {"difference": 1.0}
    if has_top1 := sum(entry.sign * entry.top1_area for entry in pair) > MIN_TOP1_RANGE:
        factors["auc_top1_difference"] = scale
    for column, factor in factors.items():
        loss_N = np.sum([-entry.sign * entry[column] for entry in pair], 0)
        lift_N = average_series(controls or pair, column)
        losses += [factor * loss_N, factor * (loss_N - lift_N)]
    return _choose_smallest(losses), DOUBT if lift < -MIN_LIFT and not has_top1 else ""


def compute_single_loss(
    series: Series, controls: Sequence[Series], scale: float, lift: float
) -> tuple[np.ndarray, str]:
    """Return the loss of a metric without an opposite curve, and any doubt about its cause."""
    if not series.sign:
        return measure_change(series)
    controls = [entry for entry in controls if entry.key.objective == series.key.objective]
    losses = [series["loss"]]
    if series.is_area:
        if has_top1 := MIN_TOP1_RANGE < series.top1_area < 1 - MIN_TOP1_RANGE:
            losses.append(-series.sign * scale * series["auc_top1_difference"])
        is_doubtful = not controls and (lift if has_top1 else abs(lift)) > MIN_LIFT
    elif series.is_own_metric and not series.declaration.follows_confidence:
        # It may be meant to notice a loss of confidence.
        is_doubtful = lift > MIN_LIFT
    else:
        is_doubtful = series.declaration.follows_confidence and not abs(lift) <= MIN_LIFT
    if controls and (series.is_area or is_doubtful or np.isnan(lift)):
        losses.append(series["loss"] - average_series(controls, "loss"))
    return _choose_smallest(losses), DOUBT if is_doubtful else ""


def measure_change(series: Series) -> tuple[np.ndarray, str]:
    """Return the change of a metric without a direction, and why it cannot be a regression."""
    change_N = series["difference"]
    doubt = "the metric does not declare more_is_better, so the change may be a gain or a loss"
    return -change_N if compute_mean(change_N) < 0 else change_N, doubt


def _choose_smallest(losses: Sequence[np.ndarray]) -> np.ndarray:
    """Return the smallest loss on the images of the first. A deduction never makes it a gain."""
    plain_N = losses[0]
    if not compute_mean(plain_N) > 0:
        return plain_N
    complete = [x for x in losses if np.array_equal(np.isnan(x), np.isnan(plain_N))]
    smallest_N = min(complete, key=compute_mean)
    return smallest_N - min(0.0, compute_mean(smallest_N))
