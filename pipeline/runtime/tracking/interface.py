"""The interface of a tracker."""

import math
from collections.abc import Mapping, Sequence
from numbers import Real
from typing import Any, Protocol

from .results import TrackedResults


def drop_empty_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out None, NaN and empty texts, which would only fill a tracker's lists of keys."""
    return {
        name: value
        for name, value in values.items()
        if not (value is None or value == "" or (isinstance(value, Real) and math.isnan(value)))
    }


class Tracker(Protocol):
    """An open run of an experiment tracker."""

    def log_progress(self, progress: Mapping[str, Any]) -> None:
        """Log the content of `<out>/progress.json`."""
        ...

    def numbers(self, values: Mapping[str, Any]) -> None:
        """Log final numbers or short texts, by which runs can be compared."""
        ...

    def log_history(self, steps: Sequence[Mapping[str, Any]]) -> None:
        """Log values step by step, with the last step as the final values.

        A resumed run may already have all steps but the last.
        """
        ...

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log references to files of the run directory, without copying the files.

        `kind` is a type such as "rows" or "report", and `paths` are relative to the run directory.
        `uses` names the artifacts that this artifact was computed from.
        """
        ...

    def log_results(self, results: TrackedResults) -> None:
        """Log the charts, the tables, the pictures and the final values of a study."""
        ...

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Notify the user of an event. `level` is "INFO", "WARN" or "ERROR"."""
        ...

    def close(self, *, failed: bool = False) -> None:
        """Write or upload the remaining data and end the run."""
        ...
