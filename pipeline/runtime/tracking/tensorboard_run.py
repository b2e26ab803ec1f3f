"""The TensorBoard tracker, which writes event files to `<out>/tensorboard/<job>-<id>`."""

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from torch.utils import tensorboard

from ...analysis.report.document import Chart
from ...analysis.report.tables import Table
from ...core.storage import Storage
from .metadata import flatten_settings, format_value
from .options import TrackingOptions
from .results import Rows, TrackedResults

PROGRESS_FIELDS = ("done", "in_flight", "share", "forwards_per_s", "failed_rows")


class TensorBoardRun:
    """An open run of TensorBoard, which replaces an earlier run with the same ID.

    The run directory must be local.
    """

    def __init__(self, options: TrackingOptions, job: str, run_id: str, config: Mapping[str, Any]):
        directory = Path(Storage(options.out).path("tensorboard", f"{job}-{run_id}"))
        for events in directory.glob("events.out.tfevents.*"):
            events.unlink()
        self.run_id = run_id
        self._writer = tensorboard.SummaryWriter(str(directory))
        config_table = _format_markdown(["setting", "value"], sorted(flatten_settings(config)))
        self._writer.add_text("config", config_table)

    def log_progress(self, progress: Mapping[str, Any]) -> None:
        """Log the progress as scalars whose step is the elapsed time in whole seconds."""
        for name in PROGRESS_FIELDS:
            self._writer.add_scalar(f"run/{name}", progress[name], round(progress["seconds"]))

    def numbers(self, values: Mapping[str, Any], step: int = 0) -> None:
        """Log final values: numbers as scalars, and everything else as text."""
        for name, value in values.items():
            if isinstance(value, int | float):
                self._writer.add_scalar(name, value, step)
            else:
                self._writer.add_text(name, str(value), step)

    def log_history(self, steps: Sequence[Mapping[str, Any]]) -> None:
        """Log values step by step."""
        for step, values in enumerate(steps):
            self.numbers(values, step)

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Log the paths as text, because TensorBoard has no artifacts."""
        self._writer.add_text(f"files/{kind}", "\n\n".join(paths))

    def log_results(self, results: TrackedResults) -> None:
        """Log a study's curves as scalars, its tables as Markdown, and its images and values."""
        for chart in results.charts.values():
            self._log_chart(chart)
        for key, rows in results.tables.items():
            self._log_table(key, rows)
        self.numbers(results.values)

    def send_alert(self, title: str, text: str, level: str) -> None:
        """Log the alert as text, because TensorBoard cannot send notifications."""
        self._writer.add_text(f"alert/{level}", f"**{title}**\n\n{text}")

    def close(self, *, failed: bool = False) -> None:
        """Log the final state and flush the event file."""
        self._writer.add_text("state", "failed" if failed else "finished")
        self._writer.close()

    def _log_table(self, key: str, rows: Rows) -> None:
        """Log the pictures of some rows as images, or rows without pictures as Markdown."""
        pictures = [
            (f"{row.get('key', key)}/{column}", value, step)
            for step, row in enumerate(rows)
            for column, value in row.items()
            if isinstance(value, np.ndarray)
        ]
        for tag, picture_HWC, step in pictures:
            self._writer.add_image(tag, picture_HWC, step, dataformats="HWC")
        if not pictures:
            cells = [list(row.values()) for row in rows]
            self._writer.add_text(key, _format_markdown(list(rows[0]), cells))

    def _log_chart(self, chart: Chart) -> None:
        """Log each line and its bounds as scalars. Steps are integers, so x is in percent."""
        for title, band in chart.lines.items():
            series = {"": band.mean_G, "/low": band.low_G, "/high": band.high_G}
            for suffix, values_G in series.items():
                tag = f"{chart.name}/{chart.quantity}/{title}{suffix}"
                for x, y in zip(chart.x_G, values_G, strict=True):
                    if not math.isnan(y):
                        self._writer.add_scalar(tag, float(y), round(100 * float(x)))


def _format_markdown(headers: Sequence[str], rows: Sequence[Sequence[Any]]) -> str:
    """Return a Markdown table of arbitrary values."""
    return Table(headers, [list(map(format_value, row)) for row in rows]).to_markdown()
