"""Test whether predictions fit their labels far better with the classes in another order."""

import re
from collections.abc import Collection, Iterator, Mapping

import numpy as np
from scipy.optimize import linear_sum_assignment
from scipy.special import bdtrc

MIN_GAIN = 0.3
"""Another order must add this much to the balanced accuracy."""
SIGNIFICANCE_LEVEL = 0.001
MAX_CLASSES = 5000


def iter_usual_orders(names: Mapping[int, str]) -> Iterator[list[int]]:
    """Yield the labels in the orders in which trainers sort: as text, without case, by number."""
    for key in (str, str.casefold, _pad_numbers):
        yield [label for _, label in sorted((key(name), label) for label, name in names.items())]


def is_renumbered(labels: Collection[int], n_outputs: int) -> bool:
    """Return whether labels look like a subset of a model's classes that is counted from 0 or 1.

    A sample may miss some of the labels, so half of the numbers are enough.
    """
    first = min(labels, default=n_outputs)
    return first <= 1 and max(labels) < min(2 * len(labels), n_outputs - 1 + first)


def _pad_numbers(name: str) -> str:
    """Return a key that sorts `grade2` before `grade10`, and ignores case."""
    return re.sub(r"\d+", lambda number: number[0].zfill(20), name.casefold())


def describe_usual_order(
    label_n: np.ndarray, prediction_n: np.ndarray, names: Mapping[int, str]
) -> str:
    """Return a sentence if another usual order of the labels 0, 1, ... fits any better."""
    n_right = int((label_n == prediction_n).sum())
    for order in iter_usual_orders(names):
        reordered_n = np.array([*order, -1])[prediction_n.clip(max=len(order))]
        if (n_reordered := int((label_n == reordered_n).sum())) > n_right:
            output = next(output for output, label in enumerate(order) if output != label)
            return (
                f"Trainers sort these classes in different orders, so class {output} may be "
                f"{names[order[output]]} instead of {names[output]}. Then {n_reordered} instead of "
                f"{n_right} predictions are right."
            )
    return ""


def describe_better_order(label_n: np.ndarray, prediction_n: np.ndarray) -> str:
    """Return a sentence if another order of the classes is far better, or else an empty string.

    Each half of the images is judged by the best order of the other half, so that many classes
    with few images give no gain by chance.
    """
    classes, index_2n = np.unique(np.stack([label_n, prediction_n]), return_inverse=True)
    if len(np.unique(label_n)) < 2 or len(classes) > MAX_CLASSES:
        return ""
    label_n, prediction_n = index_2n.reshape(2, -1)
    size_K = np.bincount(label_n)
    weight_n = 1 / (size_K[label_n] * np.count_nonzero(size_K))
    is_even_n = label_n.argsort(kind="stable").argsort() % 2 == 0
    reordered_n = np.empty_like(prediction_n)
    for is_fitted_n in (is_even_n, ~is_even_n):
        confusion_KK = np.eye(len(classes)) * 1e-12  # A tie keeps the present order.
        cells = (prediction_n[is_fitted_n], label_n[is_fitted_n])
        np.add.at(confusion_KK, cells, weight_n[is_fitted_n])
        _, order_K = linear_sum_assignment(confusion_KK, maximize=True)
        reordered_n[~is_fitted_n] = order_K[prediction_n[~is_fitted_n]]
    was_right_n, is_right_n = prediction_n == label_n, reordered_n == label_n
    n_gained, n_changed = (is_right_n & ~was_right_n).sum(), (is_right_n != was_right_n).sum()
    before, after = weight_n @ was_right_n, weight_n @ is_right_n
    if after - before < MIN_GAIN or bdtrc(n_gained - 1, n_changed, 0.5) > SIGNIFICANCE_LEVEL:
        return ""
    return (
        f"The balanced accuracy is {before:.0%}, but would be {after:.0%} with the classes in "
        "another order."
    )
