"""The stress test: the accuracy on images in which a shortcut points to a wrong class."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from ....analysis.statistics.intervals import Interval, estimate_proportion
from ....analysis.statistics.paired_proportions import estimate_rate_difference
from .paired import MIN_PAIRS

DIRECTIONS = ("removed", "added")


class Stress(NamedTuple):
    """One direction of a stress test.

    Attributes:
        test: `removed` if the images of the shortcut's class lose it, or `added` if the images of
            other classes get it.
        n: The number of edited images.
        accuracy: The accuracy on them.
        control_accuracy: The accuracy on their controls.
        loss: `control_accuracy` minus `accuracy`.
    """

    test: str
    n: int
    accuracy: Interval
    control_accuracy: Interval
    loss: Interval


def estimate_stress(pairs: Sequence[Mapping[str, Any]], confidence: float) -> list[Stress]:
    """Estimate the accuracy lost when a shortcut is removed from its class or added to others.

    `pairs` holds entries of `STRESS_TYPE`, which compare an edited image with its control image. An
    edit with too few images is left out, and the largest loss comes first.
    """
    results = []
    for test in DIRECTIONS:
        edited = [pair for pair in pairs if pair["test"] == test and pair["present"]]
        if (n := len(edited)) < MIN_PAIRS:
            continue
        right_n = np.array([pair["corrected"] for pair in edited])
        control_n = np.array([pair["corrected_control"] for pair in edited])
        accuracy = estimate_proportion(int(right_n.sum()), n, confidence)
        control = estimate_proportion(int(control_n.sum()), n, confidence)
        loss = estimate_rate_difference(control_n, right_n, confidence)
        results.append(Stress(test, n, accuracy, control, loss))
    return sorted(results, key=lambda stress: -stress.loss.value)


def build_stress_columns(results: Sequence[Stress]) -> dict[str, Any]:
    """Return table columns with the accuracy after a shortcut is removed or added.

    They also hold the accuracy on the control images, each loss of accuracy and the largest loss.
    """
    columns: dict[str, Any] = {"stress_loss": results[0].loss.value if results else None}
    for test, n, accuracy, control, loss in results:
        name = f"stress_{test}"
        columns |= {f"n_{name}": n, **accuracy.to_columns(name)}
        columns |= control.to_columns(f"{name}_control") | loss.to_columns(f"{name}_loss")
    return columns
