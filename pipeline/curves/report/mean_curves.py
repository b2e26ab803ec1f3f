"""Arrange the mean curves as charts, one for each column of the main tables.

The report, a notebook and W&B therefore never draw the curves of different metrics together.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from ...analysis.report.content import ChartLine, CurveChart, MeanCurve, mark_estimates
from ...analysis.report.document import Chart
from ...analysis.statistics.bootstrap import Band
from ...attribution.metrics.direction import is_most_important_first
from ...inference.game import OBJECTIVES
from ..analysis.aggregate import CurvesAggregate
from ..analysis.summaries import GroupSummary
from .column_titles import CURVE_MEASURE
from .table_columns import TableColumn, TableColumns

TRACKED_QUANTITIES = ("probability", "top1")
MEASURED_QUANTITIES = {"top1": "top1", "accuracy": "top1"} | dict.fromkeys(
    ("log_odds", "logit", "output"), "log_odds"
)
"""The stored curve that shows the quantity in a measure's name, if it is not the probability."""


class MetricCharts(NamedTuple):
    """The charts of one metric, insertion first.

    Attributes:
        setup: What tells its table from the other tables of the run.
        least_first: The objectives whose curves take the least important players first.
    """

    setup: str
    charts: list[CurveChart]
    least_first: list[str]

    @property
    def curves(self) -> list[MeanCurve]:
        """Every mean curve in the charts of this metric."""
        return [curve for chart in self.charts for curve in chart.curves]


def build_metric_charts(aggregate: CurvesAggregate, columns: TableColumns) -> list[MetricCharts]:
    """Return the charts of each metric that has curves. A pool of seeds has one line."""
    groups = {
        (group.summary["fingerprint"], group.summary["objective"]): group
        for group in (*aggregate.groups, *aggregate.pooled_groups)
    }
    metrics = []
    for metric in columns.group_by_metric():
        charts, least_first = [], []
        for column in metric:
            content = column.content
            for objective in [content.objective] if content.objective else OBJECTIVES:
                chart = _build_chart(column, objective, groups)
                if chart.lines:
                    charts.append(chart)
                    measure, directions = content.labels.measure, content.stored_metric.directions
                    if not is_most_important_first(measure, objective, directions):
                        least_first.append(objective)
        if charts:
            metrics.append(MetricCharts(metric[0].setup, charts, least_first))
    return metrics


def _build_chart(
    column: TableColumn, objective: str, groups: dict[tuple[str, str], GroupSummary]
) -> CurveChart:
    """Build the chart of one column, in which all controls but the best start hidden."""
    grid = column.table.grid
    shown = [*grid.listed_methods, grid.find_best_control(column.index)]
    lines = []
    for name, method, cell in column.rows:
        group = groups.get((cell.summary["fingerprint"], objective))
        if curves := list(_iter_drawn_curves(group)) if group else []:
            lines.append(ChartLine(name, curves, is_shown=any(method is x for x in shown)))
    measure = CURVE_MEASURE.match(column.content.measure)
    return CurveChart(
        heading=column.heading if column.content.objective else f"{column.title}, {objective}",
        objective=objective,
        quantity=MEASURED_QUANTITIES.get(measure[2] if measure else "", "probability"),
        lines=sorted(lines, key=lambda line: not line.is_shown),
    )


def _iter_drawn_curves(group: GroupSummary) -> Iterator[MeanCurve]:
    """Yield a group's mean curves, except those with undefined values.

    A single subset is left out, because it would only repeat the curves of the whole group.
    """
    for curve in group.iter_mean_curves():
        is_repeated = len(group.subsets) < 2 and curve.subset != group.summary["subset"]
        if not (is_repeated or np.isnan(curve.band.mean_G).any()):
            yield curve


def build_tracker_charts(aggregate: CurvesAggregate, columns: TableColumns) -> list[Chart]:
    """Build a tracker's charts, one for each objective, metric and quantity.

    The cells of a sweep share their charts, because every chart is a file that must be uploaded.
    """
    charts = []
    for objective in OBJECTIVES:
        groups_by_title: dict[str, list[GroupSummary]] = {x.title: [] for x in columns}
        for group in aggregate.groups:
            is_drawn = group.summary["n"] and list_main_curves(group)
            if is_drawn and group.summary["objective"] == objective:
                groups_by_title[columns.find(group.summary).title].append(group)
        drawn = ((title, groups) for title, groups in groups_by_title.items() if groups)
        for number, (title, groups) in enumerate(drawn, start=1):
            title, legend = _label_tracker_chart(title, groups, columns)
            charts += [
                Chart(
                    name=objective,
                    number=number,
                    title=title,
                    quantity=quantity,
                    axis="fraction",
                    x_G=groups[0].fraction_G,
                    lines={x.name.title: _blank_undrawn_points(x, quantity) for x in groups},
                    legend=legend,
                )
                for quantity in TRACKED_QUANTITIES
            ]
    return charts


def _label_tracker_chart(
    title: str, groups: list[GroupSummary], columns: TableColumns
) -> tuple[str, dict[str, str]]:
    """Return the title and the legend. A mark that all lines share goes into the title."""
    marks = [mark_estimates("", list_main_curves(group)) for group in groups]
    is_shared = len(set(marks)) == 1
    legend = {}
    for group, mark in zip(groups, marks, strict=True):
        column = columns.find(group.summary)
        name = column.add_setup(column.name_method(group.name.title))
        legend[group.name.title] = name if is_shared else name + mark
    return mark_estimates(title, list_main_curves(groups[0])) if is_shared else title, legend


def list_main_curves(group: GroupSummary) -> list[MeanCurve]:
    """Return the curves of all of a group's images."""
    return [x for x in group.iter_mean_curves() if x.subset == group.summary["subset"]]


def _blank_undrawn_points(group: GroupSummary, quantity: str) -> Band:
    """Return a group's curve on the whole grid, with NaN between the points of a coarse curve."""
    if (shown := group.coarse_points.get(group.summary["subset"])) is None:
        return group.curves[quantity]
    is_shown_G = np.isin(np.arange(len(group.fraction_G)), shown)
    return group.curves[quantity].map(lambda values_G: np.where(is_shown_G, values_G, np.nan))
