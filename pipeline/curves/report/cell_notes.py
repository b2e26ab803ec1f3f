"""Collect the notes below the tables of a sweep's cells, and list the files of each cell."""

from collections.abc import Iterable, Iterator, Sequence

from ...analysis.report.document import Output, TableBlock
from ...analysis.report.file_names import number_stems
from ...analysis.report.tables import Table
from ...core.system.counts import join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.cell_index import CellIndex, CellOptions
from ..analysis.columns import GridCell
from .best_method import DOES_NOT_BEAT_CONTROLS
from .cells import name_cell_tables
from .metric_table import MetricTable, describe_empty_heatmaps, describe_gap, shows_main_table
from .table_columns import TableColumns

Cells = frozenset[CellOptions]
_Note = tuple[str, str, str]
"""A method, the title of a column, and a sentence. The title may be empty."""


def list_cell_notes(columns: TableColumns) -> list[str]:
    """Say each note of a sweep's main tables once, with all its methods, metrics and cells."""
    index = columns.aggregate.cell_index
    cells_by_note: dict[_Note, Cells] = {}
    tables = (table for table in columns.tables.values() if not shows_main_table(table))
    for note, cells in (entry for table in tables for entry in _iter_table_notes(table)):
        if cells:
            cells_by_note[note] = cells_by_note.get(note, cells) | cells
    titles_by_note: dict[tuple[str, str, Cells], list[str]] = {}
    for (method, title, text), cells in cells_by_note.items():
        titles_by_note.setdefault((method, text, cells), []).append(title)
    methods_by_note: dict[tuple[tuple[str, ...], str, Cells], list[str]] = {}
    for (method, text, cells), titles in titles_by_note.items():
        methods_by_note.setdefault((tuple(titles), text, cells), []).append(method)
    return [
        f"{_name_subject(methods, titles, index.name_cells(cells))}: {text}"
        for (titles, text, cells), methods in methods_by_note.items()
    ]


def _name_subject(methods: Sequence[str], titles: Sequence[str], cells: str) -> str:
    metrics = join_words([f'"{title}"' for title in titles if title])
    return f"{join_words(methods)}{f', for {metrics}' * bool(metrics)} ({cells})"


def _iter_table_notes(table: MetricTable) -> Iterator[tuple[_Note, Cells]]:
    """Yield what the marks and the notes of a table say about each method, with its cells."""
    grid, index = table.grid, table.aggregate.cell_index
    for method in grid.methods:
        name = table.aggregate.styles.format_title(method.title.partition(", ")[0])
        # A method without any rows, or a metric without any, concerns all cells of the table.
        method_cells = _locate(index, method.cells) or index.find_cells(grid.fingerprints)
        if method.n_empty:
            yield (name, "", describe_empty_heatmaps(method)), method_cells
        for column, title, cell in zip(grid.columns, table.titles, method.cells, strict=True):
            column_cells = index.find_cells(column.fingerprints) or method_cells
            cells = _locate(index, [cell]) or method_cells & column_cells
            is_folded = method.is_control and bool(grid.controls)
            sentences = [] if is_folded and not cell.summary else [describe_gap(grid, cell)]
            sentences += _list_caveats(cell, is_control=method.is_control)
            for sentence in filter(None, sentences):
                yield (name, title, sentence), cells


def _locate(index: CellIndex, results: Iterable[GridCell]) -> Cells:
    return index.find_cells(name for result in results for name in result.fingerprints)


def _list_caveats(cell: GridCell, *, is_control: bool) -> list[str]:
    """Return a sentence for each warning that the main table shows only as a mark or a legend."""
    sentences = []
    if cell.is_weak and cell.n and not is_control:
        sentences.append(
            "There are too few images for a test against the controls."
            if cell.beats_controls is None
            else f"The method {DOES_NOT_BEAT_CONTROLS}."
        )
    if cell.outdated_rules:
        sentences.append(
            f"Some values follow {cell.outdated_rules}. To score the stored orders again, repeat "
            "the command that computed them."
        )
    return sentences


def build_file_block(aggregate: CurvesAggregate, columns: TableColumns) -> TableBlock:
    """List the files of a sweep's tables, with their cells."""
    models = number_stems("models", aggregate.model_comparisons)
    files = {
        "methods by metrics": {stem: table.grid for stem, table in columns.tables.items()},
        "methods by cells": name_cell_tables(aggregate),
        "differences between models": {stem: x for stem, x in models.items() if x.differences},
        "methods by masking": number_stems("maskings", aggregate.masking_comparisons),
    }
    records = []
    for content, tables in files.items():
        for stem, table in tables.items():
            cells = aggregate.cell_index.find_cells(table.fingerprints)
            name = aggregate.cell_index.name_cells(cells) if cells else "no cell of the sweep"
            label = columns.tables[stem].label if stem in columns.tables else ""
            records.append({"file": stem, "table": content, "cells": label or name})
    caption = "Files in the folder tables/. Each exists as .txt, .csv, .md and .tex."
    rows = [list(record.values()) for record in records]
    table = Table(["file", "table", "results of"], rows, caption, records=records)
    return TableBlock(
        table, Output.FILES | Output.PAGE | Output.TRACKER, heading="Files of the cells"
    )
