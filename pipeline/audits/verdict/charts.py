"""Compute the numbers behind the charts of a verdict, for the report and for W&B."""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import numpy as np
from scipy.special import expit, logit

from ...analysis.report.document import TableBlock, build_record_block
from ...analysis.statistics.class_metrics import N_CALIBRATION_BINS
from ...analysis.statistics.classifications import DEFAULT_THRESHOLD, BinaryTask
from ...analysis.statistics.units import ImageName
from ..findings.editing.tiles import decode_tile
from .results import Verdict
from .thresholds import round_probability

MAX_CURVE_CLASSES = 20
"""The classes with the lowest accuracy get curves, and they form the confusion matrix in W&B."""
N_CURVE_POINTS = 100
N_THRESHOLDS = 200
MAX_NAMES, MAX_NAMES_PER_CELL, MAX_TILES_PER_CELL = 40_000, 24, 8
"""The page names this many images at most. The cells share them, the largest confusions first."""
MAX_TRACKED_CELLS = 10_000
MAX_TRACKED_MISTAKES = 1000

DrawImage = Callable[[ImageName], str | None]


def build_chart_data(verdict: Verdict, draw: DrawImage, n_tiles: int) -> dict[str, Any]:
    """Return what app/verdict.js draws. The largest confusions share `n_tiles` pictures."""
    cells = [] if verdict.is_multi_label else list(_iter_confusion_cells(verdict))
    labels = {label for cell in cells for label in cell[:2]}
    examples = {}
    n_names = int(np.clip(MAX_NAMES // max(1, len(cells)), 3, MAX_NAMES_PER_CELL))
    for label, prediction, _, images in cells[: MAX_NAMES // n_names]:
        drawn = images[: min(n_tiles, n_names, MAX_TILES_PER_CELL)]
        n_tiles -= len(drawn)
        examples[f"{label},{prediction}"] = {
            "keys": [key for _, key in images[:n_names]],
            "tiles": list(map(draw, drawn)),
        }
    return {
        "names": {label: verdict.name_class(label) for label in labels},
        "cells": [cell[:3] for cell in cells],
        "examples": examples,
        "classes": _list_class_intervals(verdict),
        "groups": _list_group_intervals(verdict),
        "curves": _compute_curves(verdict),
        "threshold": _count_by_threshold(verdict),
    }


def build_tracker_charts(verdict: Verdict) -> dict[str, TableBlock]:
    """Return the report's charts as tables that W&B draws."""
    shown = set(islice(verdict.class_accuracies, MAX_CURVE_CLASSES))
    matrix = [
        {"Actual": verdict.name_class(x), "Predicted": verdict.name_class(y), "nPredictions": count}
        for x, y, count, _ in (() if verdict.is_multi_label else _iter_confusion_cells(verdict))
        if x in shown
    ]
    columns: list[str] = ["name", "accuracy", "low", "high", "images"]
    blocks = {"confusion_matrix": build_record_block(matrix[:MAX_TRACKED_CELLS], plot="matrix")}
    bars = {"classes": _list_class_intervals(verdict), "groups": _list_group_intervals(verdict)}
    for name, intervals in bars.items():
        records = (dict(zip(columns, interval, strict=True)) for interval in intervals)
        blocks[name] = build_record_block(records, plot="bars")
    curves = _compute_curves(verdict)
    for name, (x_title, y_title) in {
        "roc": ("false positive rate", "true positive rate"),
        "precision_recall": ("recall", "precision"),
        "calibration": ("predicted probability", "observed frequency"),
    }.items():
        points = [
            {x_title: x, y_title: y, "class": entry["name"]}
            for entry in curves
            for x, y in entry[name]
        ]
        blocks[name] = build_record_block(points, plot="lines")
    return {f"verdict/charts/{name}": block for name, block in blocks.items()}


def list_mistakes(verdict: Verdict, draw: DrawImage, n_tiles: int) -> list[dict[str, Any]]:
    """Return a row for each misclassified image, with a picture in the first `n_tiles` rows."""
    mistakes = ((entry, image) for entry in verdict.confusions for image in entry.images)
    rows = []
    for number, ((label, prediction, _), image) in enumerate(
        islice(mistakes, MAX_TRACKED_MISTAKES)
    ):
        tile = draw(image) if number < n_tiles else None
        row = {
            "key": image[1],
            "label": verdict.name_class(label),
            "prediction": verdict.name_class(prediction),
        }
        rows.append(row | ({"image": decode_tile(tile)} if tile else {}))
    return rows


def _iter_confusion_cells(verdict: Verdict) -> Iterator[tuple[int, int, int, list[ImageName]]]:
    """Yield the label, prediction, count and images of each cell of the confusion matrix.

    Empty cells are left out, and the diagonal comes last.
    """
    for label, prediction, images in verdict.confusions:
        yield label, prediction, len(images), images
    labelled = verdict.labelled
    right_m = np.flatnonzero(~labelled.is_wrong_n)
    right_m = right_m[labelled.label_n[right_m].argsort(kind="stable")]
    label_m = labelled.label_n[right_m]
    for label, rate in verdict.class_accuracies.items():
        if rate.n_counted:
            members = right_m[label_m.searchsorted(label) :][
                : min(rate.n_counted, MAX_NAMES_PER_CELL)
            ]
            yield label, label, rate.n_counted, [labelled.names[index] for index in members]


def _list_class_intervals(verdict: Verdict) -> list[list[Any]]:
    return [
        [verdict.name_class(label), *np.round(rate[:3], 6).tolist(), rate.n]
        for label, rate in verdict.class_accuracies.items()
    ]


def _list_group_intervals(verdict: Verdict) -> list[list[Any]]:
    rates = ((group.description, group.error_rate) for group in verdict.failure_groups)
    return [
        [name, *np.round([1 - error.value, 1 - error.high, 1 - error.low], 6).tolist(), error.n]
        for name, error in rates
    ]


def _compute_curves(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the ROC, precision-recall and calibration curves of each class against the rest."""
    outcomes = verdict.scored.outcomes
    labels = list(islice(verdict.class_accuracies, MAX_CURVE_CLASSES))
    tasks = {label: outcomes.build_task(label) for label in labels}
    return [
        {"name": verdict.name_class(label), **_trace_curves(task)}
        for label, task in tasks.items()
        if task.log_odds_m is not None and 0 < task.is_true_m.sum() < len(task.is_true_m)
    ]


def _trace_curves(task: BinaryTask) -> dict[str, list[list[float]]]:
    assert task.log_odds_m is not None
    _, level_m = np.unique(-task.log_odds_m, return_inverse=True)
    true_s, false_s = (
        np.bincount(level_m, x_m).cumsum() for x_m in (task.is_true_m, ~task.is_true_m)
    )
    recall_s, false_rate_s = true_s / true_s[-1], false_s / false_s[-1]
    # Even steps along the ROC curve keep its corner, however rare the class is.
    kept = np.unique((recall_s + false_rate_s).searchsorted(np.linspace(0, 2, N_CURVE_POINTS)))
    probability_m = expit(task.log_odds_m.astype(float))
    bin_m = np.searchsorted(np.linspace(0, 1, N_CALIBRATION_BINS + 1)[1:-1], probability_m)
    size_b = np.bincount(bin_m)
    means = (
        np.bincount(bin_m, x_m)[size_b > 0] / size_b[size_b > 0]
        for x_m in (probability_m, task.is_true_m)
    )
    curves = {
        "roc": (np.r_[0, false_rate_s[kept]], np.r_[0, recall_s[kept]]),
        "precision_recall": (recall_s[kept], (true_s / (true_s + false_s))[kept]),
        "calibration": tuple(means),
    }
    return {name: np.column_stack(axes).round(4).tolist() for name, axes in curves.items()}


def _count_by_threshold(verdict: Verdict) -> dict[str, Any] | None:
    """For two classes, count the images of each that get the second class at many thresholds."""
    outcomes = verdict.labelled.outcomes
    if (
        verdict.is_multi_label
        or not outcomes.list_thresholded_classes()
        or not len(outcomes.unit_n)
    ):
        return None
    _, is_true_m, _, log_odds_m, _ = outcomes.build_task(1)
    assert log_odds_m is not None
    present = verdict.threshold or DEFAULT_THRESHOLD
    grid = map(round_probability, np.quantile(log_odds_m, np.linspace(0, 1, N_THRESHOLDS)).tolist())
    values = sorted({*grid, present, *(gain.threshold for gain in verdict.thresholds)})
    sides = [np.sort(log_odds_m[side_m].astype(float)) for side_m in (~is_true_m, is_true_m)]
    return {
        "names": [verdict.name_class(0), verdict.name_class(1)],
        "sizes": list(map(len, sides)),
        "values": values,
        "present": values.index(present),
        "above": [(len(x) - x.searchsorted(logit(values), "right")).tolist() for x in sides],
    }
