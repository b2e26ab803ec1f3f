"""Plot each metric against a swept number, and against the measured cost of the methods."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import batched
from typing import Any

from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.grid import Grid, Plot, Series
from ...analysis.report.method_styles import MARKERS
from ...analysis.report.score_tables import OPTIMISED_MARK
from ...runtime.sweep.cell_names import name_cells
from ..analysis.aggregate import CurvesAggregate, TableAggregate
from ..analysis.cell_rankings import CellRanking
from ..analysis.cells import Cell
from ..analysis.columns import GridColumn
from ..analysis.magnitudes import MAGNITUDES_MARK, mark_magnitudes
from .cells import name_metric
from .marks import ARROWS, OPTIMISED_NOTE
from .metric_table import MetricTable

MIN_METHODS_FOR_COSTS = 3
"""Outside a sweep, the table shows the costs of fewer methods than this, besides the controls."""
MAX_PLOTS_PER_ROW = 4
MARK_NOTES = {
    OPTIMISED_MARK: OPTIMISED_NOTE,
    MAGNITUDES_MARK: f"{MAGNITUDES_MARK} marks a metric that reads a heatmap's magnitudes.",
}


class _PointStyles:
    """Gives a method the same colour and marker in all plots, and its variants other markers."""

    def __init__(self, colours: Mapping[str, str]):
        self._colours = colours
        self._variants: dict[str, dict[str, int]] = {}

    def choose(self, method: str, name: str) -> dict[str, Any]:
        """Return the style of the variant `name`."""
        variants = self._variants.setdefault(method, {})
        number = [*self._colours, method].index(method) + variants.setdefault(name, len(variants))
        return {
            "color": self._colours.get(method, "black"),
            "marker": MARKERS[number % len(MARKERS)],
        }


def build_parameter_grids(
    aggregate: CurvesAggregate, only: Collection[str] = ()
) -> dict[str, Grid]:
    """Build a grid for each swept number and each combination of the other swept settings.

    The keys are file names. If `only` names methods, the others are left out.
    """
    plots: dict[tuple[str, str], list[Plot]] = {}
    styles = _PointStyles(aggregate.styles.colours)
    for metric in aggregate.metric_rankings:
        for (option, context), cells in _group_cells(metric.cells).items():
            for ranking in metric.rankings:
                scored = {x: cell for x, cell in cells.items() if cell.name in ranking.results}
                if series := list(_iter_lines(aggregate, ranking, scored, styles, only)):
                    column = ranking.columns[next(iter(scored.values())).name]
                    title = f"{ranking.objective} " * metric.has_curve
                    title += name_metric(aggregate, metric).strip('"')
                    plot = _build_plot(title, column, series, option.split(".")[-1])
                    plots.setdefault((option, context), []).append(plot)
    stems = slugify_distinctly(f"sweep {option} {context}" for option, context in plots)
    return {
        stem: _arrange(
            aggregate,
            [own],
            context and f"against {option}, for {context}",
            f"The means against {option}.",
        )
        for stem, ((option, context), own) in zip(stems, plots.items(), strict=True)
    }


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


def _iter_lines(
    aggregate: CurvesAggregate,
    ranking: CellRanking,
    cells: Mapping[float, Cell],
    styles: _PointStyles,
    only: Collection[str],
) -> Iterator[Series]:
    """Yield the line of each method, except for the controls that the tables fold.

    The line is dashed if the swept number does not concern its method.
    """
    is_folded = any(grid.controls for grid in aggregate.metric_grids)
    for title in ranking.methods:
        method, name = title.partition(", ")[0], aggregate.styles.format_title(title)
        found = ((x, ranking.results[cell.name].get(title)) for x, cell in cells.items())
        results = {x: result for x, result in found if result}
        if (
            not results
            or (is_folded and title in ranking.controls)
            or (only and method not in only)
        ):
            continue
        values = zip(*((y.mean, y.low, y.high) for y in results.values()), strict=True)
        fingerprints = {y.fingerprints[0] for y in results.values()}
        mark = OPTIMISED_MARK * any(x.is_optimised for x in results.values())
        style = styles.choose(method, name)
        if len(fingerprints) == 1 < len(results):
            style |= {"marker": "", "linestyle": "--"}
        kind = "points" if style["marker"] else "line"
        yield Series(name, list(results), *values, kind=kind, style=style, mark=mark)


def build_cost_grids(
    tables: Mapping[str, MetricTable], only: Collection[str] = ()
) -> dict[str, Grid]:
    """Build the plots against passes and against seconds. `cost_2` belongs to `results_2`."""
    grids, styles = {}, None
    for stem, table in tables.items():
        styles = styles or _PointStyles(table.aggregate.styles.colours)
        methods = table.grid.listed_methods
        n_asking = sum(not method.is_control for method in methods)
        is_sweep = bool(table.aggregate.cell_index.fingerprints)
        if n_asking < MIN_METHODS_FOR_COSTS and not (is_sweep and len(methods) > 1):
            continue
        costs = {
            "forward passes per image": [method.forwards for method in methods],
            "seconds per image": [method.seconds for method in methods],
        }
        rows = [list(_iter_cost_plots(table, *own, styles, only)) for own in costs.items()]
        caption = (
            f"{table.subject} The means against the cost of each method, without the scoring. "
            "The seconds depend on the device and on its load."
        )
        if any(rows):
            grids[stem.replace("results", "cost")] = _arrange(
                table.aggregate, rows, table.label, caption
            )
    return grids


def _iter_cost_plots(
    table: MetricTable,
    x_label: str,
    costs: Sequence[float],
    styles: _PointStyles,
    only: Collection[str],
) -> Iterator[Plot]:
    """Yield a plot for each column that has a mean, with a point for each method."""
    for index, column in enumerate(table.grid.columns):
        series = []
        for row, cost in zip(table.grid.listed_methods, costs, strict=True):
            cell, name = row.cells[index], table.name_method(row)
            method = row.title.partition(", ")[0]
            if math.isfinite(cell.mean + cost) and (not only or method in only):
                point = [cost], [cell.mean], [cell.low], [cell.high]
                style = styles.choose(method, name) | {"linestyle": ""}
                mark = OPTIMISED_MARK * cell.is_optimised
                series.append(Series(name, *point, kind="points", style=style, mark=mark))
        if series:
            yield _build_plot(table.titles[index], column, series, x_label)


def _build_plot(title: str, column: GridColumn, series: Sequence[Series], x_label: str) -> Plot:
    """Give a plot the heading of its column in the main table, with the same marks."""
    marks = max(x.mark for x in series) + ARROWS[column.sign] + mark_magnitudes(column.summaries)
    return Plot(title + marks, series, x_label)


def _arrange(
    aggregate: TableAggregate, groups: Sequence[Sequence[Plot]], title: str, caption: str
) -> Grid:
    """Begin a new row with each group of plots, and explain the bars and the marks."""
    n_plots = max(map(len, groups))
    n_columns = math.ceil(n_plots / math.ceil(n_plots / MAX_PLOTS_PER_ROW))
    titles = " ".join(plot.title for group in groups for plot in group)
    sentences = [
        caption,
        f"The bars are {100 * aggregate.confidence:g}% intervals, set slightly apart.",
        *(note for mark, note in MARK_NOTES.items() if mark in titles),
    ]
    rows = [row for group in groups for row in batched(group, n_columns, strict=False)]
    return Grid(rows, title=title, caption=" ".join(sentences))
