"""Collect the texts, tables, charts and pictures of the main job's result in one document.

The terminal gets one table and the conclusion. Nothing is computed or decided here.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from numbers import Real

from ...analysis.report.content import describe_estimates
from ...analysis.report.document import (
    AnyBlock,
    Document,
    LazyBlocks,
    Output,
    Pictures,
    TableBlock,
    Text,
    build_record_block,
)
from ...core.storage.selections import format_caveats
from ..analysis.aggregate import CurvesAggregate, TableAggregate
from .agreement import build_agreement_blocks
from .assumptions import format_statement, state_table
from .best_method import find_best_methods
from .cells import build_cell_blocks, build_file_block, list_cell_notes
from .differences import build_difference_blocks, build_edit_block, format_differences
from .interactions import build_interaction_blocks
from .maskings import build_masking_blocks
from .mean_curves import build_tracker_charts, list_main_curves
from .metric_table import shows_main_table, suggest_changes
from .models import build_model_blocks
from .overview import summarize_sweep
from .pairs import build_pair_blocks
from .protocol import describe_protocol
from .seeds import build_seed_blocks
from .steps import build_step_blocks, explain_sufficiency, state_sufficiency
from .table_columns import TableColumns
from .tables import build_further_blocks, list_marked_curves
from .tracker_samples import build_tracker_samples

ANONYMOUS_COLUMNS = (
    *("title", "dataset", "model", "players", "masking", "curve_masking", "method"),
    *("objective", "metric", "judge", "measure", "subset", "fingerprint"),
)
"""The summary's columns of text that a private tracker may get."""


def format_main_tables(columns: TableColumns) -> str:
    """Format the beginning of the terminal's text, which needs no curve.

    The cells of a sweep stand side by side instead, unless they differ only in their methods.
    """
    tables = [table.format_text() for table in columns.tables.values() if shows_main_table(table)]
    return "\n\n".join([*tables, *format_differences(columns)])


def build_document(aggregate: CurvesAggregate, columns: TableColumns) -> Document:
    """Return the blocks of all outputs. The page adds the curves and the gallery to them."""
    document = Document(
        terminal=Text(format_main_tables(columns), Output.TERMINAL, is_wrapped=False)
    )
    document |= build_cell_blocks(aggregate) | build_model_blocks(aggregate)
    document |= _iter_main_blocks(aggregate, columns)
    document |= _iter_conclusions(aggregate, columns)
    document |= build_masking_blocks(aggregate, columns) | build_pair_blocks(aggregate)
    document |= build_seed_blocks(aggregate, columns) | build_agreement_blocks(aggregate, columns)
    document |= build_interaction_blocks(aggregate, columns)
    document |= build_difference_blocks(columns) | build_further_blocks(aggregate, document)
    document["steps"] = LazyBlocks(partial(build_step_blocks, aggregate, columns), Output.PAGE)
    if aggregate.cell_index.fingerprints:
        document["files"] = build_file_block(aggregate, columns)
    document["caveats"] = Text("\n".join(list_image_warnings(aggregate)), Output.TERMINAL)
    document |= _iter_tracked_blocks(aggregate, columns)
    for name, block in document.items():
        if isinstance(block, TableBlock) and not block.table.subject:
            block = replace(block, table=replace(block.table, subject=aggregate.subject.text))
            document[name] = block
    return document


def list_image_warnings(aggregate: TableAggregate) -> list[str]:
    """Say if the images of a table pool several selections or splits, or lack classes."""
    return format_caveats(x for grid in aggregate.metric_grids for x in grid.subject.caveats)


def _iter_main_blocks(
    aggregate: CurvesAggregate, columns: TableColumns
) -> Iterator[tuple[str, AnyBlock]]:
    """Yield each table of methods by metrics, and what says how it was measured."""
    for stem, metric_table in columns.tables.items():
        table, grid = metric_table.build_files(), metric_table.grid
        reasons = {key for record in table.records for key in record if key.endswith("/reason")}
        yield stem, TableBlock(table, Output.FILES | Output.ANY_TRACKER, named_columns=reasons)
        yield f"{stem}/controls", Text(metric_table.describe_controls(), Output.ANY_TRACKER)
        yield f"{stem}/protocol", Text(describe_protocol(aggregate, metric_table), Output.TRACKER)
        yield f"{stem}/statement", Text(format_statement(grid), Output.TRACKER)
        yield f"{stem}/facts", build_record_block(state_table(aggregate, grid).list_records())


def _iter_conclusions(
    aggregate: CurvesAggregate, columns: TableColumns
) -> Iterator[tuple[str, AnyBlock]]:
    """Yield the best methods, the notes on a sweep's cells, the edits and the advice."""
    best_methods = find_best_methods(aggregate, columns)
    for best in best_methods:
        name = f"verdict/{best.column.add_setup(best.column.content.heading)}"
        yield name, Text(f"{best.conclusion} {best.details}".strip(), Output.ANY_TRACKER)
    # The answer to a question about differences stays on the screen.
    stated = [
        x.conclusion for x in best_methods if x.is_stated and shows_main_table(x.column.table)
    ]
    outputs = Output.NONE if aggregate.contrasts else Output.TERMINAL
    yield "conclusion", Text("\n".join(stated), outputs, is_wrapped=False)
    overview = "\n".join(summarize_sweep(aggregate, best_methods))
    yield "overview", Text(overview, Output.PAGE | Output.TRACKER, style="verdict")
    notes = "\n".join(list_cell_notes(columns))
    yield "notes", Text(notes, Output.SCREENS | Output.TRACKER, heading="Notes on the cells")
    yield "edits", build_edit_block(columns)
    yield "advice", Text("\n".join(suggest_changes(columns.tables.values())), outputs | Output.PAGE)


def _iter_tracked_blocks(
    aggregate: CurvesAggregate, columns: TableColumns
) -> Iterator[tuple[str, AnyBlock]]:
    """Yield what a tracker gets in place of the page's headline, curves and gallery."""
    for result in aggregate.sufficiency[:1]:
        text = f"{state_sufficiency(result)}. {explain_sufficiency(result, columns)}"
        yield "answer", Text(text, Output.ANY_TRACKER)
    yield from ((chart.key, chart) for chart in build_tracker_charts(aggregate, columns))
    curves = [curve for group in aggregate.groups for curve in list_main_curves(group)]
    yield "curves/estimates", Text(describe_estimates(curves), Output.ANY_TRACKER)
    yield "curves/magnitudes", Text(list_marked_curves(aggregate), Output.ANY_TRACKER)
    anonymous_rows = (
        {name: x for name, x in row.items() if isinstance(x, Real) or name in ANONYMOUS_COLUMNS}
        for row in (group.summary for group in aggregate.groups)
    )
    yield "summary", build_record_block(anonymous_rows, Output.PRIVATE_TRACKER)
    samples = aggregate.stored_rows, aggregate.names, aggregate.options.plugins
    yield "summary/images", Pictures(partial(build_tracker_samples, *samples))
