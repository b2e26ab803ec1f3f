"""Keep share links away from a tracker, even if it may get the names of files."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ...core.system.share_links import hide_links
from ...studies.base import StudySummary
from .interface import Tracker


class LinklessTracker:
    """A `Tracker` that hands on everything, with the share links hidden in all names and texts."""

    def __init__(self, tracker: Tracker):
        self._tracker = tracker
        self.log_progress = tracker.log_progress
        self.log_artifact = tracker.log_artifact
        self.close = tracker.close

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log a run's final numbers and texts, with any share links hidden."""
        self._tracker.numbers(hide_links(values))

    def log_study(self, summary: StudySummary, n_samples: int) -> None:
        """Log a study's charts, tables, images and values."""
        fields = ("rows", "numbers", "directions", "texts")
        hidden = replace(
            summary,
            **{name: hide_links(getattr(summary, name)) for name in fields},
            charts=[replace(chart, **hide_links(vars(chart))) for chart in summary.charts],
            build_samples=lambda limit: map(hide_links, summary.build_samples(limit)),
            build_panels=lambda limit: {
                hide_links(name): panel._replace(rows=hide_links(panel.rows))
                for name, panel in summary.build_panels(limit).items()
            },
        )
        self._tracker.log_study(hidden, n_samples)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Send an alert."""
        self._tracker.send_alert(hide_links(title), hide_links(text), level)
