"""Keep the names of files, subjects, classes and groups away from a tracker."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from numbers import Real
from typing import Any

from ...studies.base import StudySummary
from .interface import Tracker

OWN_WORDS = frozenset(
    {
        *("blocked", "risks", "clear", "undecided", "passed", "failed", "not_tested"),
        *("met", "pass", "regression", "inconclusive", "accepted", "refused"),
    }
)
"""The only texts that are logged. They are the decisions and statuses that the jobs give."""
NAMED_SETTINGS = ("require", "phrases", "where")
"""The keys below these settings are the user's classes, columns or values."""


class PrivateTracker:
    """A `Tracker` that hands on only numbers, curves and decisions, and no other text or image."""

    def __init__(self, tracker: Tracker):
        self._tracker = tracker

    def log_progress(self, progress: Mapping[str, Any]) -> None:
        """Log the progress, of which trackers read only the counts."""
        self._tracker.log_progress(progress)

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log the numbers and the decisions. The caller must leave out keys that hold names."""
        self._tracker.numbers(_select_anonymous_values(values))

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log an artifact that links the runs, but refers to no file."""
        self._tracker.log_artifact(name, kind, [], uses)

    def log_study(self, summary: StudySummary, n_samples: int) -> None:
        """Log a study without its tables, panels, images and sentences."""
        anonymous = replace(
            summary,
            rows=[],
            numbers=summary.anonymous_numbers,
            texts=_select_anonymous_values(summary.texts),
            build_panels=lambda limit: {},
        )
        self._tracker.log_study(anonymous, 0)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Send an alert of the same level, whose text only points to the report."""
        self._tracker.send_alert("A check has not passed", "The report has the details.", level)

    def close(self, *, failed: bool = False) -> None:
        """End the run."""
        self._tracker.close(failed=failed)


def select_numeric_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the numbers and switches of nested settings, without paths or other text."""
    return {
        name: select_numeric_settings(value) if isinstance(value, Mapping) else value
        for name, value in config.items()
        if isinstance(value, Mapping | Real) and name not in NAMED_SETTINGS
    }


def _select_anonymous_values(values: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: value
        for name, value in values.items()
        if isinstance(value, Real) or (isinstance(value, str) and value in OWN_WORDS)
    }
