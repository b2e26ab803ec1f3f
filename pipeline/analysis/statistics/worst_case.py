"""Give the images without a prediction the outputs that harm a classifier's metrics most."""

import heapq
from dataclasses import replace

import numpy as np

from .classifications import NO_CLASS, Classifications

CERTAIN_LOG_ODDS = np.finfo(np.float32).max


def add_mistakes(
    images: Classifications,
    label_m: np.ndarray,
    truth_mK: np.ndarray | None,
    unit_N: np.ndarray,
    metric: str = "precision",
) -> Classifications:
    """Append m images on which the classifier is wrong and certain.

    `truth_mK` is needed for a multi-label model, and `unit_N` numbers the units of all n + m
    images. The wrong classes minimise the mean F1 if that is the `metric`, and otherwise the mean
    precision. No other mean depends on them.
    """
    log_odds_NK = truth_NK = None
    if images.log_odds_nK is not None:
        class_K = np.arange(images.log_odds_nK.shape[1])
        is_true_mK = label_m[:, None] == class_K if truth_mK is None else truth_mK == 1
        log_odds_mK = np.where(is_true_mK, -CERTAIN_LOG_ODDS, CERTAIN_LOG_ODDS)
        log_odds_NK = np.concatenate([images.log_odds_nK, log_odds_mK])
    if images.truth_nK is None or truth_mK is None:
        prediction_m = _choose_wrong_classes(images, label_m, metric)
    else:
        prediction_m = np.full(len(label_m), NO_CLASS)
        truth_NK = np.concatenate([images.truth_nK, truth_mK])
    return replace(
        images,
        label_n=np.concatenate([images.label_n, label_m]),
        prediction_n=np.concatenate([images.prediction_n, prediction_m]),
        unit_n=unit_N,
        log_odds_nK=log_odds_NK,
        truth_nK=truth_NK,
    )


def _choose_wrong_classes(images: Classifications, label_m: np.ndarray, metric: str) -> np.ndarray:
    """Return a prediction other than its label for each added image.

    A class's precision and F1 are ratios whose denominator grows with each false positive. Each
    further false positive costs less, so giving each to the class that loses most is optimal.
    """
    class_K = np.union1d(images.label_n, label_m)
    if len(class_K) < 2:
        return np.full(len(label_m), NO_CLASS)

    def count(classes: np.ndarray) -> np.ndarray:
        known = classes[np.isin(classes, class_K)]
        return np.bincount(class_K.searchsorted(known), minlength=len(class_K))

    hits_K, added_K = count(images.label_n[images.is_right_n]), count(label_m)
    denominator_K = count(images.prediction_n)
    if metric == "f1":
        denominator_K += count(images.label_n) + added_K
    false_K, room_K = np.zeros_like(hits_K), len(label_m) - added_K

    def rank(k: int) -> tuple[float, int]:
        denominator = max(1, denominator_K[k] + false_K[k])
        return hits_K[k] / (denominator + 1) - hits_K[k] / denominator, k

    heap = sorted(map(rank, np.flatnonzero(room_K).tolist()))
    for _ in label_m:
        _, k = heapq.heappop(heap)
        false_K[k] += 1
        if false_K[k] < room_K[k]:
            heapq.heappush(heap, rank(k))
    # With both lists sorted, this shift moves the predictions of each class past its own images.
    shift = (added_K.cumsum() - false_K.cumsum() + false_K).max()
    return np.roll(np.repeat(class_K, false_K), shift)[label_m.argsort(kind="stable").argsort()]
