"""Draw a plot on Matplotlib's axes."""

import math
from collections.abc import Iterator, Sequence
from typing import cast

import numpy as np
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.transforms import offset_copy

from .grid import Plot, Series

TICK_FONT_SIZE = 7
MAX_STRONG_BANDS = 5
"""A plot with more series draws their intervals fainter, so that no band hides a line."""
SHIFT_POINTS = 2.5
MAX_SPREAD_POINTS = 14
MAX_LABELLED_VALUES = 6
MIN_LOGARITHMIC_RATIO = 30
"""An axis is logarithmic if its largest value is so many times its smallest positive value."""


def escape_math(text: str) -> str:
    """Keep Matplotlib from reading the dollar signs in a user's text as a formula."""
    return text.replace("$", r"\$")


def draw_plot(axes: Axes, plot: Plot) -> list[tuple[Series, Artist]]:
    """Draw all but the title and the legend, and return each named series with its artist."""
    if plot.y_linear_limit:
        axes.set_yscale("symlog", linthresh=plot.y_linear_limit)
        axes.yaxis.set_major_formatter("{x:g}")
    opacity = 0.15 if len(plot.series) <= MAX_STRONG_BANDS else 0.05
    artists = [
        (series, _draw_series(axes, series, shift, opacity))
        for series, shift in zip(plot.series, _spread_points(plot.series), strict=True)
    ]
    if plot.x_names:
        axes.set_xticks(list(plot.x_names), list(map(escape_math, plot.x_names.values())))
    elif any(series.kind == "points" for series in plot.series):
        _scale_x_axis(axes, plot.series)
    elif any(series.kind == "bars" for series in plot.series):  # They count whole numbers.
        axes.locator_params(integer=True, min_n_ticks=1)
    axes.set(xlabel=escape_math(plot.x_label), ylabel=plot.y_label, axisbelow=True)
    axes.set_xlim(plot.x_range, auto=not plot.x_range)
    axes.set_ylim(plot.y_range, auto=not plot.y_range)
    axes.tick_params(labelsize=TICK_FONT_SIZE)
    axes.grid(alpha=0.25, lw=0.4)
    return [(series, artist) for series, artist in artists if series.name]


def _draw_series(axes: Axes, series: Series, shift_points: float, opacity: float) -> Artist:
    """Draw the values, and their intervals if they have any."""
    x_P, y_P, low_P, high_P = series.x_P, series.y_P, series.low_P, series.high_P
    if series.kind == "bars":
        return axes.bar(x_P, y_P, **series.style)[0]
    style = {"lw": 1.1, "markersize": 3, "label": escape_math(series.name), **series.style}
    line = axes.axvline(x_P[0], **style) if series.kind == "rule" else None
    line = line or axes.plot(x_P, y_P, **style)[0]
    if not np.isfinite(low_P).any():
        low_P = high_P = np.full(len(x_P), np.nan)
    if series.kind == "line":
        axes.fill_between(x_P, low_P, high_P, color=line.get_color(), alpha=opacity, lw=0)
    elif series.kind == "points":
        bars = axes.vlines(x_P, low_P, high_P, color=line.get_color(), lw=0.8, alpha=0.7)
        figure = cast(Figure, axes.get_figure(root=True))
        for artist in (line, bars):
            artist.set_transform(offset_copy(axes.transData, figure, shift_points, units="points"))
    elif not math.isnan(low_P[0]):
        axes.axvspan(low_P[0], high_P[0], color=line.get_color(), alpha=opacity, lw=0)
    return line


def _spread_points(all_series: Sequence[Series]) -> Iterator[float]:
    """Yield a small horizontal shift for each series, so that no error bar hides another."""
    starts = [x.x_P[0] if x.kind == "points" and len(x.low_P) else None for x in all_series]
    for index, start in enumerate(starts):
        n_equal = starts.count(start)
        step = 0 if start is None else min(SHIFT_POINTS, MAX_SPREAD_POINTS / n_equal)
        yield step * (starts[:index].count(start) - (n_equal - 1) / 2)


def _scale_x_axis(axes: Axes, all_series: Sequence[Series]) -> None:
    """Use a logarithmic axis for a wide range, with a linear part if it must show 0."""
    values = sorted({x for series in all_series for x in series.x_P})
    smallest = next((x for x in values if x > 0), math.inf)
    if values[0] >= 0 and values[-1] >= MIN_LOGARITHMIC_RATIO * smallest:
        if values[0] > 0:
            axes.set_xscale("log")
        else:
            linear_limit = 10 ** math.floor(math.log10(smallest))
            axes.set_xscale("symlog", linthresh=linear_limit, linscale=0.7)
        axes.xaxis.set_major_formatter("{x:g}")
        axes.minorticks_off()
        is_swept = any(len(series.x_P) > 1 for series in all_series)
        if is_swept and len(values) <= MAX_LABELLED_VALUES:
            axes.set_xticks(values)
    elif all(float(x).is_integer() for x in values):
        axes.locator_params(axis="x", integer=True, min_n_ticks=1)
    axes.margins(x=0.08)
