"""Count the real mistakes that a shortcut causes by its presence or its absence, and test that."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from scipy.stats import binom

CAUSE_ALPHA = 0.025
"""The level of the one-sided sign test. It takes at least six corrected mistakes to reach it."""

_Outcomes = Sequence[Mapping[str, Any]]
_COLUMNS = (
    *("of_mistakes", "examined_mistakes", "mistakes", "right_without", "right_with_control"),
    *("examined_misses", "misses", "right_restored", "right_restored_control", "cause_p"),
)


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
    def count(cls, total: int, outcomes: _Outcomes, misses: _Outcomes = ()) -> "Impact":
        """Add up the entries of `MISTAKE_TYPE` of independent false positives and misses."""
        gains = [entry["corrected"] - entry["corrected_control"] for entry in (*outcomes, *misses)]
        p_value = float(binom.sf(gains.count(1) - 1, len(gains) - gains.count(0), 0.5))
        return cls(total, *count_outcomes(outcomes), *count_outcomes(misses), p_value)

    @property
    def caused(self) -> float:
        """The estimated number of mistakes that the shortcut causes, or 0 if that is not shown."""
        if self.p_value > CAUSE_ALPHA:
            return 0.0
        by_presence = max(0, self.corrected - self.corrected_control) / max(1, self.examined)
        return by_presence * self.total + max(0, self.restored - self.restored_control)

    @property
    def kind(self) -> str:
        """`cause`, `risk` if it corrects no more than its control does, or else `unknown`."""
        if self.caused:
            return "cause"
        has_gain = self.corrected + self.restored > self.corrected_control + self.restored_control
        return "unknown" if has_gain or (self.total and not self.examined) else "risk"


def count_outcomes(outcomes: _Outcomes) -> tuple[int, int, int, int]:
    """Count the examined mistakes, the edited ones, and those that edit and control correct."""
    edited, corrected, control = (
        sum(outcome[name] for outcome in outcomes)
        for name in ("present", "corrected", "corrected_control")
    )
    return len(outcomes), edited, corrected, control


def build_impact_columns(impact: Impact | None) -> dict[str, Any]:
    """Return the columns that all kinds of findings have in findings.parquet."""
    if impact is None:
        return {"impact": "unknown"} | dict.fromkeys(_COLUMNS)
    return {"impact": impact.kind} | dict(zip(_COLUMNS, impact, strict=True))
