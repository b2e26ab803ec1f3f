"""Plot each metric against a swept number, and against the measured cost of the methods."""

import math
import re
import textwrap
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import cycle
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import numpy as np

from ...analysis.report import figures
from ...analysis.report.file_names import slugify_distinctly
from ...runtime.sweep.cell_names import name_cells
from ..analysis.aggregate import CurvesAggregate, TableAggregate
from ..analysis.cells import Cell, MetricRankings, Ranking
from ..analysis.metric_grid import GridMethod
from .cells import ARROWS, OPTIMISED_MARK, name_metric
from .details import list_orders
from .metric_table import MetricTable

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MIN_METHODS_FOR_COSTS = 3
"""Outside a sweep, the table shows the costs of fewer methods than this, besides the controls."""
MAX_PANELS_PER_ROW = 4
PANEL_HEIGHT_INCHES = 1.65
TITLE_CHARACTERS_PER_INCH = 14
SHIFT_POINTS = 2.5
MAX_SPREAD_POINTS = 14
MAX_LABELLED_VALUES = 6
MIN_LOGARITHMIC_RATIO = 30
"""An axis is logarithmic if its largest value is so many times its smallest positive value."""


class Point(NamedTuple):
    """A mean with its interval."""

    x: float
    mean: float
    low: float
    high: float


class Series(NamedTuple):
    """The points of one method. `is_constant` says that the swept number does not concern it."""

    name: str
    method: str
    points: Sequence[Point]
    is_constant: bool = False


class Panel(NamedTuple):
    """One metric, or one of its curves, against one quantity."""

    title: str
    x_label: str
    series: Sequence[Series]


class Plot(NamedTuple):
    """The content of one figure. `stem` is its file name without the extension."""

    stem: str
    caption: str
    panels: Sequence[Panel]
    heading: str = ""

    def select_methods(self, methods: Collection[str]) -> Plot:
        """Keep only some methods, and the panels that have any of them."""
        panels = (
            panel._replace(series=[x for x in panel.series if x.method in methods])
            for panel in self.panels
        )
        return self._replace(panels=[panel for panel in panels if panel.series])


def build_parameter_plots(aggregate: CurvesAggregate) -> list[Plot]:
    """Build a plot for each swept number and each combination of the other swept settings."""
    panels: dict[tuple[str, str], list[Panel]] = {}
    for metric in aggregate.metric_rankings:
        for (option, context), cells in _group_cells(metric.cells).items():
            for ranking in metric.rankings:
                if panel := _build_parameter_panel(aggregate, metric, ranking, option, cells):
                    panels.setdefault((option, context), []).append(panel)
    stems = slugify_distinctly(f"sweep {option} {context}" for option, context in panels)
    bars = _describe_bars(aggregate)
    return [
        Plot(stem, f"The means against {option}{f' for {context}' * bool(context)}. {bars}", own)
        for stem, ((option, context), own) in zip(stems, panels.items(), strict=True)
    ]


def _group_cells(cells: Sequence[Cell]) -> dict[tuple[str, str], dict[float, Cell]]:
    """Collect the cells that differ only in one number, by its setting and their other settings."""
    cells = [cell for cell in cells if not cell.is_shared]
    groups: dict[tuple[str, str], dict[float, Cell]] = {}
    for option in dict.fromkeys(option for cell in cells for option in cell.options):
        numbered = [x for x in cells if math.isfinite(_parse_number(x.options.get(option, "")))]
        contexts = [{k: v for k, v in x.settings.items() if k != option} for x in numbered]
        for cell, context in zip(numbered, name_cells(contexts), strict=True):
            group = groups.setdefault((option.lstrip("+"), context), {})
            group[float(cell.options[option])] = cell  # The latest sweep counts.
    return {
        key: dict(sorted(group.items()))
        for key, group in groups.items()
        if len(group) > 1 and not key[0].endswith(".seed")
    }


def _parse_number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return math.nan


def _build_parameter_panel(
    aggregate: CurvesAggregate,
    metric: MetricRankings,
    ranking: Ranking,
    option: str,
    cells: Mapping[float, Cell],
) -> Panel | None:
    """Build the lines of all methods, except for the controls that the tables fold."""
    is_folded = any(grid.controls for grid in aggregate.metric_grids)
    scored = {x: cell for x, cell in cells.items() if cell.name in ranking.results}
    series = []
    for method in ranking.methods:
        found = ((x, ranking.results[cell.name].get(method)) for x, cell in scored.items())
        results = {x: result for x, result in found if result}
        if results and not (is_folded and method in ranking.controls):
            points = [Point(x, y.mean, y.low, y.high) for x, y in results.items()]
            is_constant = len({y.fingerprints for y in results.values()}) == 1 < len(results)
            name = aggregate.styles.format_title(method)
            series.append(Series(name, method.partition(", ")[0], points, is_constant))
    if not series:
        return None
    first = next(iter(scored.values()))
    title = name_metric(aggregate, first.fingerprints).strip('"')
    title += ARROWS[first.groups[ranking.objective].sign]
    return Panel(f"{ranking.objective} " * metric.has_curve + title, option.split(".")[-1], series)


def build_cost_plots(tables: Mapping[str, MetricTable]) -> list[Plot]:
    """Build the plots against passes and against seconds. `cost_2` belongs to `results_2`."""
    plots = []
    for stem, table in tables.items():
        methods = table.grid.listed_methods
        n_asking = sum(not method.is_control for method in methods)
        is_sweep = bool(table.aggregate.cell_index.fingerprints)
        if n_asking < MIN_METHODS_FOR_COSTS and not (is_sweep and len(methods) > 1):
            continue
        costs = {
            "forward passes per image": [method.forwards for method in methods],
            "seconds per image": [sum(x["seconds"] for x in list_orders(y)) for y in methods],
        }
        panels = [
            Panel(_name_cost_panel(table, index), label, series)
            for label, own_costs in costs.items()
            for index in range(len(table.grid.columns))
            if (series := list(_iter_cost_series(table, index, methods, own_costs)))
        ]
        caption = (
            f"{table.subject} The means against the cost of each method, without the scoring. "
            f"{_describe_bars(table.aggregate)} The seconds depend on the device and on its load."
        )
        if any(OPTIMISED_MARK in panel.title for panel in panels):
            caption += f" {OPTIMISED_MARK} marks a curve that a search has optimised."
        heading = table.grid.subject.models if len(tables) > 1 else ""
        plots += [Plot(stem.replace("results", "cost"), caption, panels, heading)] * bool(panels)
    return plots


def _name_cost_panel(table: MetricTable, index: int) -> str:
    is_optimised = any(method.cells[index].is_optimised for method in table.grid.listed_methods)
    mark = OPTIMISED_MARK * is_optimised
    return table.titles[index] + mark + ARROWS[table.grid.columns[index].sign]


def _iter_cost_series(
    table: MetricTable, column: int, methods: Sequence[GridMethod], costs: Sequence[float]
) -> Iterator[Series]:
    for method, cost in zip(methods, costs, strict=True):
        cell = method.cells[column]
        if math.isfinite(cell.mean) and math.isfinite(cost):
            point = Point(cost, cell.mean, cell.low, cell.high)
            yield Series(table.name_method(method), method.title.partition(", ")[0], [point])


def _describe_bars(aggregate: TableAggregate) -> str:
    return f"The bars are {100 * aggregate.confidence:g}% intervals, set slightly apart."


def draw_plot(plot: Plot, colours: Mapping[str, str], width_inches: float) -> Figure:
    """Draw the panels above a shared legend. Each quantity of the x-axis begins a new row."""
    import matplotlib
    from matplotlib.figure import Figure

    from ...analysis.report import paper

    by_label: dict[str, list[Panel]] = {}
    for panel in plot.panels:
        by_label.setdefault(panel.x_label, []).append(panel)
    n_panels = max(map(len, by_label.values()))
    n_columns = math.ceil(n_panels / math.ceil(n_panels / MAX_PANELS_PER_ROW))
    rows = [x[i : i + n_columns] for x in by_label.values() for i in range(0, len(x), n_columns)]
    methods = {series.name: series.method for panel in plot.panels for series in panel.series}
    styles = {
        name: {"color": colours.get(method, "black"), "marker": marker, "markersize": 3.5}
        for (name, method), marker in zip(methods.items(), cycle(figures.MARKERS[1:]))
    }
    width_inches /= 2 if n_columns == 1 else 1
    title_width = int(TITLE_CHARACTERS_PER_INCH * width_inches / n_columns)
    with matplotlib.rc_context(paper.PAPER_STYLE):
        size = width_inches, PANEL_HEIGHT_INCHES * len(rows)
        figure, lines = Figure(figsize=size, layout="constrained"), {}
        for i, row in enumerate(rows):
            for j, panel in enumerate(row):
                axes = figure.add_subplot(len(rows), n_columns, i * n_columns + j + 1)
                lines |= _draw_panel(axes, panel, styles)
                title = textwrap.fill(re.sub(" (?=[↑↓])", "\u00a0", panel.title), title_width)
                axes.set_title(figures.escape_math(title))
        if plot.heading:
            figure.suptitle(figures.escape_math(plot.heading))
        paper.add_legend(figure, list(lines.values()))
    return figure


def _draw_panel(axes: Axes, panel: Panel, styles: Mapping[str, dict[str, Any]]) -> dict[str, Any]:
    """Draw the means with their intervals, and return the lines by name for the legend."""
    from matplotlib.transforms import offset_copy

    lines = {}
    for series, shift in zip(panel.series, _spread_equal_positions(panel.series), strict=True):
        x_P, mean_P, low_P, high_P = np.array(series.points).T
        style = styles[series.name] | {"lw": 1.1, "label": figures.escape_math(series.name)}
        transform = offset_copy(
            axes.transData, cast("Figure", axes.figure), x=shift, units="points"
        )
        if series.is_constant:
            style |= {"marker": "", "linestyle": "--"}
            axes.fill_between(x_P, low_P, high_P, color=style["color"], alpha=0.08, lw=0)
        else:
            style |= {"linestyle": "-" if len(x_P) > 1 else ""}
            bars = axes.vlines(x_P, low_P, high_P, color=style["color"], lw=0.8, alpha=0.7)
            bars.set_transform(transform)
        (lines[series.name],) = axes.plot(x_P, mean_P, **style)
        lines[series.name].set_transform(transform)
    is_swept = any(len(series.points) > 1 for series in panel.series)
    _scale_axis(axes, {point.x for x in panel.series for point in x.points}, is_swept=is_swept)
    axes.margins(x=0.08)
    axes.set_xlabel(panel.x_label)
    axes.grid(alpha=0.25, lw=0.4)
    return lines


def _spread_equal_positions(all_series: Sequence[Series]) -> list[float]:
    """Return a small horizontal shift in points for each series, so that no bar hides another."""
    starts = [None if series.is_constant else series.points[0].x for series in all_series]
    shifts = []
    for index, start in enumerate(starts):
        n_equal = starts.count(start)
        step = 0 if start is None else min(SHIFT_POINTS, MAX_SPREAD_POINTS / n_equal)
        shifts.append(step * (starts[:index].count(start) - (n_equal - 1) / 2))
    return shifts


def _scale_axis(axes: Axes, values: Iterable[float], *, is_swept: bool) -> None:
    """Use a logarithmic axis for a wide range, with a linear part if it must show 0."""
    ordered = sorted(values)
    smallest = next((x for x in ordered if x > 0), math.inf)
    if ordered[0] >= 0 and ordered[-1] >= MIN_LOGARITHMIC_RATIO * smallest:
        if ordered[0] > 0:
            axes.set_xscale("log")
        else:
            axes.set_xscale(
                "symlog", linthresh=10 ** math.floor(math.log10(smallest)), linscale=0.7
            )
            axes.autoscale_view()
        axes.xaxis.set_major_formatter("{x:g}")
        axes.minorticks_off()
        if is_swept and len(ordered) <= MAX_LABELLED_VALUES:
            axes.set_xticks(ordered)
    elif all(float(x).is_integer() for x in ordered):
        axes.locator_params(axis="x", integer=True, min_n_ticks=1)
