"""Format the main result of an evaluation for the terminal, as `run` and `aggregate` print it."""

from ...analysis.report.tables import Table, format_wide_table
from ...core.storage.selections import format_caveats
from ..analysis.aggregate import CurvesAggregate, TableAggregate
from ..analysis.curve_sums import HIGHEST_COLUMNS
from .cells import format_sweep, has_one_ranking
from .differences import format_differences
from .edits import format_edits
from .interactions import format_findings
from .metric_table import build_metric_tables, shows_main_table, suggest_controls
from .tables import build_confidence_table, format_published_sources
from .views import ResultViews


def format_main_tables(aggregate: TableAggregate) -> str:
    """Format the beginning of the main result, which needs no curve.

    The cells of a sweep stand side by side instead, unless they differ only in their methods.
    """
    tables = build_metric_tables(aggregate).values()
    paragraphs = [table.format_text() for table in tables if shows_main_table(table)]
    if aggregate.contrasts:
        paragraphs += format_differences(aggregate)
    elif has_one_ranking(aggregate):
        paragraphs += [suggest_controls(tables), format_edits(aggregate.edits, tables)]
    return _join_paragraphs(paragraphs)


def format_main_result(views: ResultViews) -> str:
    """Format the result of a run or a sweep. The report has the details."""
    aggregate = views.aggregate
    paragraphs = [format_main_tables(aggregate)]
    if aggregate.contrasts:  # The answer to the user's question stays on the screen.
        return _join_paragraphs([*paragraphs, "\n".join(list_image_warnings(aggregate))])
    if has_one_ranking(aggregate):
        # The main table has the mean of each cell, unless it has pooled their seeds, or the cells
        # are the models of separate commands.
        adds_means = aggregate.pools or len(aggregate.metric_grids) > 1
        shown = [view for view in views.sweeps.values() if adds_means or not view.table.rows]
        paragraphs += [*format_sweep(shown), _format_best_methods(views)]
    else:
        paragraphs += format_sweep(views.sweeps.values())
        paragraphs += [
            views.suggestion,
            format_edits(aggregate.edits, views.metric_tables.values()),
        ]
    paragraphs.append(format_findings(aggregate, views.findings))
    paragraphs += map(format_wide_table, views.masking_tables.values())
    paragraphs += views.leads
    paragraphs += map(format_wide_table, views.pair_tables.values())
    paragraphs += _format_published_values(aggregate)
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
    """Join the paragraphs that are not empty."""
    return "\n\n".join(filter(None, paragraphs))


def _format_published_values(aggregate: CurvesAggregate) -> list[str]:
    """Format the published values that the main table lacks, and cite all sources."""
    summaries = [group.summary for group in aggregate.groups]
    tables = list(aggregate.paper_tables)
    has_highest = any(f"published_{name}" in row for row in summaries for name in HIGHEST_COLUMNS)
    if has_highest and (table := build_confidence_table(aggregate, summaries)):
        tables.insert(0, table)
    paragraphs = [_format_with_note(table) for table in tables]
    if sources := format_published_sources(summaries):
        paragraphs.append(f"published: {sources}")
    return paragraphs


def _format_with_note(table: Table) -> str:
    return "\n".join(filter(None, [table.to_text(), table.note]))


def _format_best_methods(views: ResultViews) -> str:
    """State the best methods, unless there are many metrics."""
    sentences = [verdict.text for verdict in views.stated_verdicts]
    if not sentences or any(grid.has_many_metrics for grid in views.aggregate.metric_grids):
        return ""
    return "\n  ".join(["Best method", *sentences])
