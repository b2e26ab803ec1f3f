"""Format the main result of an evaluation for the terminal, as `pixel-quorum run` prints it."""

import sys

from ...runtime.sweep.definition import get_group_name
from ..analysis.aggregate import CurvesAggregate
from ..analysis.edits import format_edits
from .cells import format_sweep, format_wide_table
from .metric_table import build_metric_tables
from .views import ResultViews

ASCII_SIGNS = {"↑": "^", "↓": "v", "†": "!", "±": "+"}


def format_main_result(views: ResultViews) -> str:
    """Format the result of a run or a sweep. The report has the details.

    The methods of all cells share one ranking only if the sweep changes nothing but the methods.
    """
    aggregate = views.aggregate
    swept = {get_group_name(option) for cell in aggregate.cells for option in cell.options}
    has_one_ranking = swept <= {"methods"}
    paragraphs = [
        table.format_text()
        for table in views.metric_tables.values()
        if has_one_ranking or table.grid.has_several_metrics or table.grid.controls
    ]
    paragraphs += [
        views.suggestion,
        format_edits(aggregate.edits),
        *format_sweep(views.sweeps.values()),
    ]
    paragraphs += [_format_findings(views)] if has_one_ranking else []
    paragraphs += map(format_wide_table, views.masking_tables.values())
    paragraphs += views.leads
    paragraphs += map(format_wide_table, views.pair_tables.values())
    return _join_paragraphs(paragraphs)


def format_metric_tables(aggregate: CurvesAggregate) -> str:
    """Format only the tables of methods by metrics."""
    tables = build_metric_tables(aggregate).values()
    return _join_paragraphs([table.format_text() for table in tables])


def _join_paragraphs(paragraphs: list[str]) -> str:
    """Join the paragraphs that are not empty, in characters that the terminal can print."""
    text = "\n\n".join(filter(None, paragraphs))
    return text if _can_print("".join(ASCII_SIGNS)) else text.translate(str.maketrans(ASCII_SIGNS))


def _format_findings(views: ResultViews) -> str:
    """State the best methods and the share of interactions, for a run with one metric."""
    aggregate = views.aggregate
    if any(grid.has_several_metrics for grid in aggregate.metric_grids):
        return ""
    sentences_by_heading = {
        "Best method": [verdict.text for verdict in views.stated_verdicts],
        "Interactions (at the flip, the prediction appears or is lost)": [
            f"{aggregate.styles.format_title(summary.name.title)}: {summary.text}"
            for summary in aggregate.interactions
        ],
    }
    return "\n".join(
        "\n  ".join([heading, *sentences])
        for heading, sentences in sentences_by_heading.items()
        if sentences
    )


def _can_print(text: str) -> bool:
    """Check whether the encoding of the standard output has all characters of a text."""
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    return text.encode(encoding, "replace").decode(encoding) == text
