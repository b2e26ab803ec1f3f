"""The tracker that commands log to, which decides what may leave the run directory."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ...analysis.report.document import Document
from ...core.system.share_links import hide_links
from ...studies.base import StudySummary
from .interface import Tracker
from .private import select_anonymous_values
from .results import TrackedResults


class GuardedTracker:
    """Hands results on to a `Tracker`, with the share links hidden in all names and texts.

    If it is private, the tracker also gets no image and no name from the user's data.
    """

    def __init__(self, tracker: Tracker, *, is_private: bool):
        self._tracker = tracker
        self._is_private = is_private
        self.log_progress = tracker.log_progress  # Trackers read only its counts.
        self.close = tracker.close

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log final values. For a private tracker, the caller must leave out keys with names."""
        self._tracker.numbers(self._guard(values))

    def log_history(self, steps: Sequence[Mapping[str, Any]]) -> None:
        """Log values step by step, under the same condition."""
        self._tracker.log_history(list(map(self._guard, steps)))

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log an artifact. A private artifact links the runs, but refers to no file."""
        self._tracker.log_artifact(name, kind, [] if self._is_private else paths, uses)

    def log_study(self, summary: StudySummary, n_images: int) -> None:
        """Log the numbers of a study, and the blocks of its document that this tracker may get."""
        results = TrackedResults.collect(summary, n_images, is_private=self._is_private)
        self._tracker.log_results(results.hide_links())

    def log_conclusions(self, summary: StudySummary) -> None:
        """Log only the numbers and the texts of a study."""
        texts = Document({name: summary.document[name] for name in summary.document.texts})
        self.log_study(replace(summary, rows=[], document=texts), 0)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Send an alert. A private alert only points to the report."""
        if self._is_private:
            title, text = "A check has not passed", "The report has the details."
        self._tracker.send_alert(hide_links(title), hide_links(text), level)

    def _guard(self, values: Mapping[str, Any]) -> dict[str, Any]:
        return hide_links(select_anonymous_values(values) if self._is_private else values)
