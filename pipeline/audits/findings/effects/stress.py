"""Measure what a shortcut costs: the accuracy in its stress test, and the real mistakes."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from scipy.stats import binom

from ....analysis.statistics.intervals import Interval, estimate_proportion
from ....analysis.statistics.paired_proportions import estimate_rate_difference
from .paired import MIN_PAIRS

DIRECTIONS = ("removed", "added")

CAUSE_ALPHA = 0.025
"""The level of the one-sided sign test. It takes at least six corrected mistakes to reach it."""

_Outcomes = Sequence[Mapping[str, Any]]
_COLUMNS = (
    *("of_mistakes", "examined_mistakes", "mistakes", "right_without", "right_with_control"),
    *("examined_misses", "misses", "right_restored", "right_restored_control", "cause_p"),
)
"""The columns of findings.parquet that hold the attributes of `Impact`, in the same order."""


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


class Impact(NamedTuple):
    """How many mistakes are corrected when a shortcut no longer points to a wrong class.

    Attributes:
        total: The images that wrongly get the shortcut's class.
        examined: How many of them were searched for the shortcut.
        present: How many of those have it.
        corrected: How many of those get their label when it is removed.
        corrected_control: How many of them get their label after the control edit.
        examined_misses: The examined images of the class that get another class.
        absent: How many of those lack the shortcut, and were given it.
        restored: How many of those then get their label.
        restored_control: How many of them get their label after the control edit.
        p_value: The p value of the hypothesis that the edits correct no more than their controls.
    """

    total: int
    examined: int
    present: int
    corrected: int
    corrected_control: int
    examined_misses: int = 0
    absent: int = 0
    restored: int = 0
    restored_control: int = 0
    p_value: float = 1.0

    @classmethod
    def count(cls, total: int, outcomes: _Outcomes, misses: _Outcomes = ()) -> Impact:
        """Count the misclassified images that editing a shortcut corrects, and run a sign test.

        `outcomes` describes false positives from which the shortcut was removed, and `misses` false
        negatives to which it was added. Both hold entries of `MISTAKE_TYPE` for independent images.
        The test compares the edits with their control edits.
        """
        gains = [entry["corrected"] - entry["corrected_control"] for entry in (*outcomes, *misses)]
        p_value = float(binom.sf(gains.count(1) - 1, len(gains) - gains.count(0), 0.5))
        return cls(total, *count_outcomes(outcomes), *count_outcomes(misses), p_value)

    @property
    def caused(self) -> float:
        """The estimated number of mistakes that the shortcut causes, or 0 if not significant."""
        if self.p_value > CAUSE_ALPHA:
            return 0.0
        by_presence = max(0, self.corrected - self.corrected_control) / max(1, self.examined)
        return by_presence * self.total + max(0, self.restored - self.restored_control)

    @property
    def kind(self) -> str:
        """Whether the shortcut is a proven `cause` of mistakes, only a `risk`, or `unknown`.

        It is a risk if editing the shortcut corrects no more mistakes than the control edit does.
        """
        if self.caused:
            return "cause"
        has_gain = self.corrected + self.restored > self.corrected_control + self.restored_control
        return "unknown" if has_gain or (self.total and not self.examined) else "risk"


def count_outcomes(outcomes: _Outcomes) -> tuple[int, int, int, int]:
    """Count misclassified images: examined, edited, corrected by the edit and by its control."""
    edited, corrected, control = (
        sum(outcome[name] for outcome in outcomes)
        for name in ("present", "corrected", "corrected_control")
    )
    return len(outcomes), edited, corrected, control


def build_impact_columns(impact: Impact | None) -> dict[str, Any]:
    """Return the columns of findings.parquet that count the real mistakes due to a shortcut."""
    if impact is None:
        return {"impact": "unknown"} | dict.fromkeys(_COLUMNS)
    return {"impact": impact.kind} | dict(zip(_COLUMNS, impact, strict=True))
