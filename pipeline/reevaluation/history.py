"""Record the results of re-evaluations, and plot their trend over time.

Each distinct re-evaluation is one file, `<history>/<fingerprint>.json`. The fingerprint covers the
rows of both runs, the images, the tolerances and the decision rule. Repeating a re-evaluation
therefore adds no file and only updates the time under "last".
"""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import matplotlib.dates
import numpy as np
from markupsafe import Markup
from matplotlib.axes import Axes

from ..analysis.report import GroupName, figures
from ..core.components import compute_fingerprint
from ..core.storage import Storage
from ..errors import UsageError
from .accuracy import CLASS_ACCURACY, GROUP_ACCURACY, METRIC

HistoryRecord = Mapping[str, Any]
REQUIRED_KEYS = ("address", "first", "quantities")
TOLERANCE_COLOUR = "#a3262a"


def build_history_record(
    inputs: Mapping[str, Any], result: Mapping[str, Any], now: str
) -> dict[str, Any]:
    """Build the record of a re-evaluation.

    It is `result` with the fingerprint of `inputs` under "address", and the ISO time `now` under
    "first" and "last".
    """
    return {"address": compute_fingerprint(inputs), "first": now, "last": now} | dict(result)


def add_to_history(directory: str, record: HistoryRecord) -> tuple[list[HistoryRecord], bool]:
    """Write a record. If the history has a record with the same fingerprint, keep its first time.

    It returns all records, the oldest first, and whether the record is new.
    """
    records = {stored["address"]: stored for stored in read_history(directory)}
    fingerprint = record["address"]
    is_new = fingerprint not in records
    records[fingerprint] = {**record, "first": records.get(fingerprint, record)["first"]}
    storage = Storage(directory)
    content = f"{json.dumps(records[fingerprint], indent=1)}\n".encode()
    storage.write(storage.path(f"{fingerprint}.json"), content)
    return sorted(records.values(), key=lambda stored: stored["first"]), is_new


def read_history(directory: str) -> list[HistoryRecord]:
    """Read all records of a history.

    The records have no particular order. The directory does not have to exist.
    """
    storage = Storage(directory)
    paths = [storage.path(name) for name in storage.list_names() if name.endswith(".json")]
    contents: Any = storage.fs.cat(paths) if paths else {}
    return [_parse_record(path, content) for path, content in contents.items()]


def _parse_record(path: str, content: bytes) -> HistoryRecord:
    """Parse a history file, and raise `UsageError` unless it has the `REQUIRED_KEYS`."""
    try:
        record = json.loads(content)
    except ValueError:
        record = None
    if not isinstance(record, dict) or any(key not in record for key in REQUIRED_KEYS):
        raise UsageError(
            f"The file {path} is not a record of a re-evaluation. Move it out of the history "
            "directory."
        )
    return record


def plot_trend(records: Sequence[HistoryRecord]) -> Markup:
    """Plot the mean differences and their intervals over time.

    `records` starts with the oldest. The result is an SVG element with one panel for each kind of
    quantity, or is empty for fewer than two records.
    """
    if len(records) < 2:
        return Markup("")
    points = [
        {**quantity, "time": datetime.fromisoformat(record["first"])}
        for record in records
        for quantity in _select_plotted_quantities(record)
    ]
    kinds = list(dict.fromkeys(point["kind"] for point in points))
    subjects = list(dict.fromkeys(point["subject"] for point in points))
    styles = figures.assign_line_styles(list(map(_subject_to_group_name, subjects)))
    figure, panels = figures.create_panels(list(map(figures.escape_math, kinds)))
    for panel, kind in zip(panels, kinds, strict=True):
        kind_points = [point for point in points if point["kind"] == kind]
        for subject, style in zip(subjects, styles, strict=True):
            series = [point for point in kind_points if point["subject"] == subject]
            _plot_series(panel, series, subject or "all", style)
        panel.axhline(kind_points[-1]["tolerance"], color=TOLERANCE_COLOUR, linestyle=":", lw=1.2)
        date_formatter = matplotlib.dates.ConciseDateFormatter(panel.xaxis.get_major_locator())
        panel.xaxis.set_major_formatter(date_formatter)
        panel.tick_params(axis="x", labelsize=8)
    panels[0].set_ylabel("worse by")
    figures.add_legend(figure, panels[0])
    description = "mean differences from the baseline over time, with confidence intervals"
    return figures.render_svg(figure, "trend", description)


def _select_plotted_quantities(record: HistoryRecord) -> list[Mapping[str, Any]]:
    """Return the quantities of a night without its metrics, and with only its worst subset."""
    plotted, subsets = [], []
    for quantity in record["quantities"]:
        if quantity["kind"] == METRIC:
            continue
        if quantity["kind"] not in (CLASS_ACCURACY, GROUP_ACCURACY):
            plotted.append(quantity)
        elif quantity["mean"] is not None:
            subsets.append({**quantity, "kind": "class or group", "subject": ""})
    return plotted + sorted(subsets, key=lambda quantity: quantity["mean"])[-1:]


def _subject_to_group_name(subject: str) -> GroupName:
    """Split "<method>, <objective>", so that methods differ by colour and objectives by dashes."""
    method, _, objective = subject.partition(", ")
    return GroupName(method=method or "all", variant=objective, model="")


def _plot_series(
    panel: Axes, points: Sequence[Mapping[str, Any]], label: str, style: Mapping[str, Any]
) -> None:
    """Plot one quantity's means with error bars, skipping the points that have no mean."""
    points = [point for point in points if point["mean"] is not None]
    if not points:
        return
    times = matplotlib.dates.date2num([point["time"] for point in points])
    means = np.array([point["mean"] for point in points])
    lows = np.array([point["low"] for point in points], float)
    highs = np.array([point["high"] for point in points], float)
    errors = np.clip([means - lows, highs - means], 0, None)
    marker_style = dict(style) | {"markevery": 1, "marker": style["marker"] or "."}
    panel.errorbar(times, means, errors, lw=1.4, capsize=2, label=label, **marker_style)
