"""Format the main result of an evaluation for the terminal, as `pixel-quorum run` prints it."""

import sys

from ...core.storage.selections import format_caveats
from ..analysis.aggregate import TableAggregate
from .cells import format_sweep, format_wide_table, has_one_ranking
from .edits import format_edits
from .metric_table import build_metric_tables, shows_main_table, suggest_controls
from .views import ResultViews

ASCII_SIGNS = {"↑": "^", "↓": "v", "†": "!", "‡": "#", "±": "+"}


def format_main_tables(aggregate: TableAggregate) -> str:
    """Format the beginning of the main result, which needs no curve.

    The cells of a sweep stand side by side instead, unless they differ only in their methods.
    """
    tables = build_metric_tables(aggregate).values()
    paragraphs = [table.format_text() for table in tables if shows_main_table(table)]
    if has_one_ranking(aggregate):
        paragraphs += [suggest_controls(tables), format_edits(aggregate.edits, tables)]
    return _join_paragraphs(paragraphs)


def format_main_result(views: ResultViews) -> str:
    """Format the result of a run or a sweep. The report has the details."""
    aggregate = views.aggregate
    paragraphs = [format_main_tables(aggregate)]
    if has_one_ranking(aggregate):
        # The main table has the mean of each cell, unless it has pooled their seeds.
        shown = [view for view in views.sweeps.values() if aggregate.pools or not view.table.rows]
        paragraphs += [*format_sweep(shown), _format_findings(views)]
    else:
        paragraphs += format_sweep(views.sweeps.values())
        paragraphs += [
            views.suggestion,
            format_edits(aggregate.edits, views.metric_tables.values()),
        ]
    paragraphs += map(format_wide_table, views.masking_tables.values())
    paragraphs += views.leads
    paragraphs += map(format_wide_table, views.pair_tables.values())
    paragraphs.append("\n".join(list_image_warnings(aggregate)))
    return _join_paragraphs([*paragraphs, *format_sweep(views.supplements.values())])


def list_image_warnings(aggregate: TableAggregate) -> list[str]:
    """Say if the images of a table pool several selections or splits, or lack classes."""
    return format_caveats(x for grid in aggregate.metric_grids for x in grid.subject.caveats)


def format_metric_tables(aggregate: TableAggregate) -> str:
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
