"""Collect the notes below the tables of a sweep's cells, and list the files of each cell."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from ...analysis.report.tables import Table
from ...core.system.counts import format_count, join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.cell_index import CellIndex, CellOptions
from ..analysis.marks import DOES_NOT_BEAT_CONTROLS
from ..analysis.metric_grid import GridCell
from .cells import SweepView, number_stems
from .metric_table import MetricTable, describe_empty_heatmaps, describe_gap

Cells = frozenset[CellOptions]
_Note = tuple[str, str, str]
"""A method, the title of a column, and a sentence. The first two may be empty."""


def build_note_view(aggregate: CurvesAggregate, tables: Iterable[MetricTable]) -> SweepView:
    """Say each note of the `tables` once, with all the methods, metrics and cells that it is about.

    The notes on blank images are added, because a sweep has no headline that could state them.
    """
    index = aggregate.cell_index
    cells_by_note: dict[_Note, Cells] = {}
    found = [entry for table in tables for entry in _iter_table_notes(table)]
    for note, cells in (*found, *_iter_blank_notes(aggregate)):
        if cells:
            cells_by_note[note] = cells_by_note.get(note, cells) | cells
    titles_by_note: dict[tuple[str, str, Cells], list[str]] = {}
    for (method, title, text), cells in cells_by_note.items():
        titles_by_note.setdefault((method, text, cells), []).append(title)
    methods_by_note: dict[tuple[tuple[str, ...], str, Cells], list[str]] = {}
    for (method, text, cells), titles in titles_by_note.items():
        methods_by_note.setdefault((tuple(titles), text, cells), []).append(method)
    paragraphs = [
        f"{_name_subject(methods, titles, index.name_cells(cells))}: {text}"
        for (titles, text, cells), methods in methods_by_note.items()
    ]
    return SweepView("Notes on the cells", Table([], []), paragraphs)


def _name_subject(methods: Sequence[str], titles: Sequence[str], cells: str) -> str:
    metrics = join_words([f'"{title}"' for title in titles if title])
    if not any(methods):
        return f"In {cells}"
    return f"{join_words(methods)}{f', for {metrics}' * bool(metrics)}, in {cells}"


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
    """Return a sentence for each warning that the main table shows only as a mark, such as †."""
    sentences = []
    if cell.is_weak and cell.n and not is_control:
        sentences.append(
            "There are too few images for a test against the controls."
            if cell.beats_controls is None
            else f"The method {DOES_NOT_BEAT_CONTROLS}."
        )
    if cell.is_optimised:
        sentences.append("The method's search has optimised the curve, which favours it.")
    if cell.outdated_rules:
        sentences.append(
            f"Some values follow {cell.outdated_rules}. To score the stored orders again, repeat "
            "the command that computed them."
        )
    return sentences


def _iter_blank_notes(aggregate: CurvesAggregate) -> Iterator[tuple[_Note, Cells]]:
    for result in aggregate.sufficiency:
        if result.n_blank:
            fingerprints = (name for method in result.methods for name in method.fingerprints)
            text = (
                f"For {format_count(result.n_blank, 'images')}, a blank image already gives the "
                f"same {result.answer_noun}. Another masking may suit such images better."
            )
            yield ("", "", text), aggregate.cell_index.find_cells(fingerprints)


def build_file_view(
    aggregate: CurvesAggregate, tables: Mapping[str, MetricTable], views: Mapping[str, SweepView]
) -> SweepView:
    """List the files of the main tables, of the `views` and of the maskings, with their cells."""
    index = aggregate.cell_index
    files = [(stem, "methods by metrics", x.grid.fingerprints) for stem, x in tables.items()]
    files += [
        (stem, view.heading[0].lower() + view.heading[1:], view.fingerprints)
        for stem, view in views.items()
        if view.table.rows
    ]
    files += [
        (stem, "methods by masking", comparison.fingerprints)
        for stem, comparison in number_stems("maskings", aggregate.masking_comparisons).items()
    ]
    rows = []
    for stem, content, fingerprints in files:
        cells = index.find_cells(fingerprints)
        name = index.name_cells(cells) if cells else "no cell of the sweep"
        rows.append([stem, content, tables[stem].label or name if stem in tables else name])
    caption = "Files in the folder tables/. Each exists as .txt, .csv, .md and .tex."
    headings = ["file", "table", "results of"]
    records = [{"file": stem, "table": content, "cells": name} for stem, content, name in rows]
    table = Table(headings, rows, caption, records=records)
    return SweepView("Files of the cells", table, [])
