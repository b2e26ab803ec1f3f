"""Show the main result in a notebook, which has neither the report's scripts nor its styles."""

from pathlib import Path

from ...analysis.report import figures, paper
from ...analysis.report.content import describe_estimates
from ...analysis.report.templates import render_template
from ..analysis import edits
from .section import collect_mean_curves
from .tables import list_marked_curves
from .views import ResultViews


def render_notebook_html(views: ResultViews) -> str:
    """Render the tables, the best methods and the mean curves of the probability."""
    aggregate = views.aggregate
    curves = [
        curve
        for curve in collect_mean_curves(aggregate)
        if (curve.subset, curve.quantity) == ("all", "probability")
    ]
    width = figures.FIGURE_WIDTH_INCHES
    drawn = dict(paper.draw_paper_figures(curves, width / 2, width, aggregate.styles))
    shown = [name for name in drawn if name.endswith("_double")] or list(drawn)
    html = render_template(
        Path(__file__).with_suffix(".html"),
        edits_heading=edits.HEADING,
        edit_lines=edits.describe_edits(aggregate.edits),
        views=views,
        estimates_note=describe_estimates(curves),
        curves_note=list_marked_curves(aggregate),
        charts=[figures.render_svg(drawn[name], name, "Mean curves") for name in shown],
    )
    return str(html)
