"""Plot the latest re-evaluations of a history, in two figures that each fit a phone."""

import math
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import numpy as np
from markupsafe import Markup

from ..analysis.report.grid import Grid, Plot, Series
from ..analysis.report.method_styles import COLOURS, MARKERS
from ..analysis.report.templates import render_grid
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .history import HistoryRecord

MAX_RECORDS = 30
MAX_TICKS = 4
MAX_LINES = 5
MAX_LABEL_LENGTH = 10
TOLERANCE_STYLE = {"color": "#a3262a", "linestyle": ":"}


def plot_trend(records: Sequence[HistoryRecord]) -> Markup:
    """Return the plots of records that start with the oldest, or "" for fewer than two."""
    records = records[-MAX_RECORDS:]
    if len(records) < 2:
        return Markup("")
    positions = range(len(records) - 1, -1, -math.ceil(len(records) / MAX_TICKS))
    names = {position: _label_record(records[position]) for position in positions}
    all_series = {
        "Accuracy in %": _trace_accuracy(records),
        "Largest loss, in multiples of the tolerance": _trace_losses(records),
    }
    plots = [Plot(title, series, x_names=names) for title, series in all_series.items() if series]
    return render_grid(Grid([plots])) if plots else Markup("")


def _trace_accuracy(records: Sequence[HistoryRecord]) -> list[Series]:
    points: list[dict[str, Any]] = [
        next((x for x in record["quantities"] if x["kind"] == ACCURACY), {}) for record in records
    ]
    if not any(points):
        return []
    now_T, before_T = (np.array([x.get(key) for x in points], float) for key in ("now", "before"))
    dots = {"color": COLOURS[0], "marker": "o"}
    steps = {"color": "grey", "linestyle": "--", "drawstyle": "steps-mid"}
    return [
        Series("checkpoint", range(len(records)), 100 * now_T, style=dots),
        Series("baseline", range(len(records)), 100 * before_T, style=steps),
    ]


def _trace_losses(records: Sequence[HistoryRecord]) -> list[Series]:
    """Follow the worst subject of each kind, for the kinds that are worst in the latest record."""
    losses = defaultdict[str, np.ndarray](lambda: np.full(len(records), np.nan))
    for position, record in enumerate(records):
        for quantity in record["quantities"]:
            kind, mean = quantity["kind"], quantity["mean"]
            if kind in (ACCURACY, METRIC) or mean is None or quantity.get("is_only_change"):
                continue
            loss_T = losses["class or group" if kind in (CLASS_ACCURACY, GROUP_ACCURACY) else kind]
            loss_T[position] = np.fmax(loss_T[position], mean / quantity["tolerance"])
    kinds = sorted(losses, key=lambda kind: -np.nan_to_num(losses[kind][-1]))[:MAX_LINES]
    series = [
        Series(kind, range(len(records)), losses[kind], style={"color": colour, "marker": marker})
        for kind, colour, marker in zip(kinds, COLOURS, MARKERS, strict=False)
    ]
    tolerance = Series("tolerance", [0, len(records) - 1], [1, 1], style=TOLERANCE_STYLE)
    return [*series, tolerance] if series else []


def _label_record(record: HistoryRecord) -> str:
    checkpoint = record.get("checkpoint", {})
    name = checkpoint.get("model", "")
    if len(name) > MAX_LABEL_LENGTH:
        name = checkpoint.get("weights", "")
    return f"{name}\n{datetime.fromisoformat(record['first']):%d %b}"
