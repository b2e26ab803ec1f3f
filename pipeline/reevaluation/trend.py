"""Plot the latest re-evaluations of a history, in two figures that each fit a phone."""

import math
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import numpy as np
from markupsafe import Markup
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import PercentFormatter

from ..analysis.report import figures
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .history import HistoryRecord

MAX_RECORDS = 30
MAX_TICKS = 5
MAX_LINES = 5
MAX_LABEL_LENGTH = 10
TOLERANCE_COLOUR = "#a3262a"


def plot_trend(records: Sequence[HistoryRecord]) -> Markup:
    """Return SVG elements for records that start with the oldest, or "" for fewer than two."""
    if len(records) < 2:
        return Markup("")
    return _plot_accuracy(records[-MAX_RECORDS:]) + _plot_losses(records[-MAX_RECORDS:])


def _plot_accuracy(records: Sequence[HistoryRecord]) -> Markup:
    points: list[dict[str, Any]] = [
        next((x for x in record["quantities"] if x["kind"] == ACCURACY), {}) for record in records
    ]
    if not any(points):
        return Markup("")
    figure, axes = _create_figure(records, "Accuracy")
    now_T, before_T = (np.array([x.get(key) for x in points], float) for key in ("now", "before"))
    axes.plot(now_T, "o-", color=figures.COLOURS[0], markersize=4, label="checkpoint")
    axes.plot(before_T, "--", color="grey", drawstyle="steps-mid", label="baseline")
    axes.yaxis.set_major_formatter(PercentFormatter(1))
    return _render(figure, axes)


def _plot_losses(records: Sequence[HistoryRecord]) -> Markup:
    """Plot the worst subject of each kind, for the kinds that are worst in the latest record."""
    losses = defaultdict[str, np.ndarray](lambda: np.full(len(records), np.nan))
    for position, record in enumerate(records):
        for quantity in record["quantities"]:
            kind, mean = quantity["kind"], quantity["mean"]
            if kind in (ACCURACY, METRIC) or mean is None or quantity.get("is_only_change"):
                continue
            loss_T = losses["class or group" if kind in (CLASS_ACCURACY, GROUP_ACCURACY) else kind]
            loss_T[position] = np.fmax(loss_T[position], mean / quantity["tolerance"])
    if not losses:
        return Markup("")
    figure, axes = _create_figure(records, "Largest loss, in multiples of the tolerance")
    kinds = sorted(losses, key=lambda kind: -np.nan_to_num(losses[kind][-1]))[:MAX_LINES]
    for kind, colour, marker in zip(kinds, figures.COLOURS, figures.MARKERS[1:], strict=False):
        label = figures.escape_math(kind)
        axes.plot(losses[kind], color=colour, marker=marker, markersize=4, label=label)
    axes.axhline(1, color=TOLERANCE_COLOUR, linestyle=":", label="tolerance")
    return _render(figure, axes)


def _create_figure(records: Sequence[HistoryRecord], title: str) -> tuple[Figure, Axes]:
    """Give each record one step of the x axis, and label a few with their checkpoint and date."""
    figure = Figure(figsize=(5.2, 3.4), layout="constrained")
    axes = figure.subplots()
    axes.set_title(title)
    axes.grid(alpha=0.25)
    positions = range(len(records) - 1, -1, -math.ceil(len(records) / MAX_TICKS))
    axes.set_xticks(positions, [_label_record(records[position]) for position in positions])
    return figure, axes


def _label_record(record: HistoryRecord) -> str:
    checkpoint = record.get("checkpoint", {})
    name = checkpoint.get("model", "")
    if len(name) > MAX_LABEL_LENGTH:
        name = checkpoint.get("weights", "")
    return f"{figures.escape_math(name)}\n{datetime.fromisoformat(record['first']):%d %b}"


def _render(figure: Figure, axes: Axes) -> Markup:
    figure.legend(loc="outside lower center", ncols=3, frameon=False)
    return figures.render_svg(figure, axes.get_title(), axes.get_title())
