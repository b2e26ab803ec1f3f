"""Show the main result in a notebook, which has neither the report's scripts nor its styles."""

from pathlib import Path

from ...analysis.report import figures, paper
from ...analysis.report.templates import render_template
from ..analysis import edits
from ..analysis.aggregate import CurvesAggregate
from .cells import build_sweep_views
from .maskings import build_masking_tables
from .metric_table import build_metric_tables, list_stated_verdicts, suggest_controls
from .pairs import build_pair_tables
from .section import collect_mean_curves


def render_notebook_html(aggregate: CurvesAggregate) -> str:
    """Render the tables, the best methods and the mean curves of the probability."""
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
        sweep_views=build_sweep_views(aggregate),
        metric_tables=build_metric_tables(aggregate).values(),
        suggestion=suggest_controls(aggregate),
        tables=[
            *build_masking_tables(aggregate).values(),
            *build_pair_tables(aggregate).values(),
        ],
        verdicts=list_stated_verdicts(aggregate),
        charts=[figures.render_svg(drawn[name], name, "Mean curves") for name in shown],
    )
    return str(html)
