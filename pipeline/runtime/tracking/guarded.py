"""The tracker that commands log to, which decides what may leave the run directory."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from numbers import Real
from typing import TYPE_CHECKING, Any

from ...analysis.report.document import Document
from ...core.system.share_links import hide_links
from ...studies.base import StudySummary
from .private import select_anonymous_values

if TYPE_CHECKING:
    from .tensorboard_run import TensorBoardRun
    from .wandb_run import WandbRun


class GuardedTracker:
    """Hands results on to an open run, without empty values and with share links hidden.

    If it is private, the tracker also gets no image and no name from the user's data.
    """

    def __init__(self, tracker: WandbRun | TensorBoardRun, *, is_private: bool):
        self._tracker = tracker
        self._is_private = is_private
        self.log_progress = tracker.log_progress  # Trackers read only its counts.
        self.close = tracker.close
        self.run_id = tracker.run_id

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log final values. For a private tracker, the caller must leave out keys with names."""
        self._tracker.numbers(self._guard(values))

    def log_history(self, steps: Sequence[Mapping[str, Any]]) -> None:
        """Log values step by step, under the same condition. The last step is the final one."""
        self._tracker.log_history(list(map(self._guard, steps)))

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log references to files of the run directory, or to none if the tracker is private.

        `kind` is a type such as "rows" or "report", and `paths` are relative to the run directory.
        `uses` names the artifacts that this artifact was computed from.
        """
        self._tracker.log_artifact(name, kind, [] if self._is_private else paths, uses)

    def log_study(self, summary: StudySummary, n_images: int) -> None:
        """Log the numbers of a study, and the blocks of its document that this tracker may get."""
        from .results import TrackedResults  # A run with nothing to do must not import SciPy.

        results = TrackedResults.collect(summary, n_images, is_private=self._is_private)
        results = replace(results, values=_drop_empty_values(results.values))
        self._tracker.log_results(results.hide_links())

    def log_conclusions(self, summary: StudySummary) -> None:
        """Log only the numbers and the texts of a study."""
        texts = Document({name: summary.document[name] for name in summary.document.texts})
        self.log_study(replace(summary, rows=[], document=texts), 0)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Send an alert of the level "WARN" or "ERROR". A private one points to the report."""
        if self._is_private:
            title, text = "A check has not passed", "The report has the details."
        self._tracker.send_alert(hide_links(title), hide_links(text), level)

    def _guard(self, values: Mapping[str, Any]) -> dict[str, Any]:
        values = _drop_empty_values(values)
        return hide_links(select_anonymous_values(values) if self._is_private else values)


def _drop_empty_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out None, NaN and empty texts, which would only fill a tracker's lists of keys."""
    return {
        name: value
        for name, value in values.items()
        if not (value is None or value == "" or (isinstance(value, Real) and math.isnan(value)))
    }
