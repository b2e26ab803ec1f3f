"""Show the main result in a notebook, which has neither the report's scripts nor its styles."""

from pathlib import Path

from ...analysis.report import figures, paper
from ...analysis.report.content import describe_estimates
from ...analysis.report.document import Document
from ...analysis.report.templates import render_template
from ..analysis.aggregate import CurvesAggregate
from .mean_curves import build_metric_charts
from .table_columns import TableColumns

CHART_WIDTH_INCHES = 4.75


def render_notebook_html(
    aggregate: CurvesAggregate, columns: TableColumns, document: Document
) -> str:
    """Render the tables, the best methods and the mean curves of each metric."""
    charts, curves = [], []
    for number, metric in enumerate(build_metric_charts(aggregate, columns), start=1):
        if selected := [x for chart in metric.charts if (x := chart.select_first_curves()).lines]:
            width = CHART_WIDTH_INCHES * len(selected)
            figure = paper.draw_charts(selected, width, aggregate.styles)
            charts.append((metric.setup, figures.render_svg(figure, f"Mean curves {number}")))
            curves += [curve for chart in selected for curve in chart.curves]
    html = render_template(
        Path(__file__).with_suffix(".html"),
        tables=columns.tables,
        document=document,
        estimates_note=describe_estimates(curves),
        charts=charts,
    )
    return str(html)
