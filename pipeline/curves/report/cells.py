"""Present a sweep as methods by cells, and as differences between its models."""

import math
import textwrap
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from ...analysis.report.tables import Record, Table, choose_number_format, format_text_table
from ...analysis.statistics.intervals import Estimate
from ...attribution.methods.pairs.details import SHARES
from ...core.system.counts import format_count
from ..analysis.aggregate import CurvesAggregate
from ..analysis.cells import Cell, MethodPair, Ranking
from ..analysis.curve_sums import AUC_NAMES
from ..analysis.magnitudes import describe_magnitudes, mark_magnitudes
from ..analysis.model_differences import ModelComparison
from ..analysis.summaries import Summary

TEXT_WIDTH = 100
N_LABEL_COLUMNS = 2
"""The columns that name a row. They are repeated if a table is too wide for the terminal."""
MAX_LISTED = 3
QUANTITY_STYLES = {
    "lead": ("lead over random", "z.3f"),
    "needed": ("patches needed", "z.1f"),
    "insertion_share": ("interactions, ins.", "z.0%"),
    "deletion_share": ("interactions, del.", "z.0%"),
    **{name: (title, "z.0%") for name, title in SHARES.items()},
}


class SweepView(NamedTuple):
    """A table, which may have no rows, and the paragraphs that say what it shows."""

    heading: str
    table: Table
    paragraphs: Sequence[str]


def build_sweep_views(aggregate: CurvesAggregate) -> dict[str, SweepView]:
    """Build the views of a sweep by their file stems. Without a sweep, there are none."""
    if not aggregate.cells:
        return {}
    views = {
        "cells": SweepView(
            "Methods by cells", _build_cell_table(aggregate), _describe_cells(aggregate)
        )
    }
    for number, comparison in enumerate(aggregate.model_comparisons, start=1):
        views["models" if number == 1 else f"models_{number}"] = SweepView(
            f"Differences from {comparison.cells[0]}",
            _build_model_table(aggregate, comparison),
            _describe_gaps(comparison),
        )
    return views


def format_sweep(views: Iterable[SweepView]) -> list[str]:
    """Format the views of a sweep as paragraphs that fit into `TEXT_WIDTH` columns."""
    paragraphs = []
    for view in views:
        if view.table.rows:
            paragraphs.append(format_wide_table(view.table, N_LABEL_COLUMNS))
        if view.paragraphs:
            paragraphs.append("\n".join(map(wrap_text, view.paragraphs)))
    return paragraphs


def _build_cell_table(aggregate: CurvesAggregate) -> Table:
    """Build a row for each objective and method. Only the best method within a cell is bold."""
    cells = aggregate.cells
    rows, records, bold_cells = [], [], set()
    shown = [ranking.objective for ranking in _select_rankings(aggregate)]
    for ranking in aggregate.cell_rankings:
        objective = ranking.objective
        signs = frozenset(cell.groups[objective].sign for cell in cells if objective in cell.groups)
        arrow = "" if len(signs) > 1 else " ↑" if 1 in signs else " ↓"
        for method in ranking.methods:
            row = [aggregate.styles.format_title(method), objective + arrow]
            record: Record = {"method": method, "objective": objective}
            for cell in cells:
                if (result := ranking.results.get(cell.name, {}).get(method)) is None:
                    row.append("-")
                    continue
                if result.is_best and objective in shown:
                    bold_cells.add((len(rows), len(row)))
                spec = choose_number_format([result.mean], ".3f")
                row.append(f"{result.mean:{spec}} ({result.rank})")
                numbers = {"value": result.mean, "rank": result.rank, "n": result.n}
                record |= {f"{name}/{cell.name}": number for name, number in numbers.items()}
            if objective in shown:
                rows.append(row)
            records.append(record)
    rows.append(["images", "", *(_format_image_counts(aggregate, cell) for cell in cells)])
    caption = (
        f"Mean {_name_measure(aggregate)} of each method in each cell, with its rank in that cell."
    )
    for ranking in _select_rankings(aggregate):
        for name, conflict in ranking.conflicts.items():
            note = conflict.describe(aggregate.styles.format_title)
            caption += f" In {name}, {ranking.objective}: {note}"
    headings, summaries = ["method", "curve"], []
    for cell in cells:
        own = {key["fingerprint"] for key in cell.scored_rows.keys}
        own_summaries = [x.summary for x in aggregate.groups if x.summary["fingerprint"] in own]
        headings.append(cell.name + mark_magnitudes(own_summaries))
        summaries += own_summaries
    caption = f"{caption} {describe_magnitudes(aggregate.styles, summaries)}".strip()
    return Table(headings, rows, caption, records=records, bold_cells=bold_cells)


def _select_rankings(aggregate: CurvesAggregate) -> list[Ranking]:
    """Return the ranking of each objective, but only one for a metric without a curve."""
    keys = (key for cell in aggregate.cells for key in cell.scored_rows.keys)
    shown = {(key["fingerprint"], key["objective"]) for key in keys} - aggregate.repeated_groups
    objectives = {objective for _, objective in shown}
    return [ranking for ranking in aggregate.cell_rankings if ranking.objective in objectives]


def _format_image_counts(aggregate: CurvesAggregate, cell: Cell) -> str:
    results = (ranking.results.get(cell.name, {}) for ranking in aggregate.cell_rankings)
    counts = [result.n for by_method in results for result in by_method.values()]
    return " to ".join(map(str, sorted({min(counts), max(counts)})))


def _name_measure(aggregate: CurvesAggregate) -> str:
    quantity = aggregate.cells[0].scored_rows.quantity
    shown = {key["fingerprint"] for cell in aggregate.cells for key in cell.scored_rows.keys}
    names = {
        name_measure(group.summary | ({} if quantity == "value" else {"measure": quantity}))
        for group in aggregate.groups
        if group.summary["fingerprint"] in shown
    }
    return " or ".join(sorted(names))


def name_measure(summary: Summary) -> str:
    """Name the value of a row of summary.parquet, as in `AUC over patches`."""
    name = AUC_NAMES.get(summary["measure"]) or summary["measure"]
    return f"{name} over {over}" if (over := summary.get("scored_over")) else name


def _describe_cells(aggregate: CurvesAggregate) -> list[str]:
    """Say for each objective whether the ranking holds, and which cells cannot be told apart."""
    paragraphs = [
        _describe_ranking(ranking, len(aggregate.cells), aggregate.styles.format_title)
        for ranking in _select_rankings(aggregate)
        if ranking.pairs
    ]
    if any(cell.is_shared for cell in aggregate.cells):
        paragraphs.append(
            "Cells that are joined by + share their rows, so their column covers all their images. "
            "To separate them, give each cell its own dataset.name or out."
        )
    return paragraphs


def _describe_ranking(ranking: Ranking, n_cells: int, format_title: Callable[[str], str]) -> str:
    """Say whether the methods have the same order in all cells, and how certain that is."""
    subject = f"For {ranking.objective}, the ranking"
    if reversed_pairs := [pair for pair in ranking.pairs if pair.is_reversed]:
        reversed_pairs.sort(key=lambda pair: not pair.is_significantly_reversed)
        sentences = [_describe_reversal(pair, format_title) for pair in reversed_pairs[:MAX_LISTED]]
        if n_more := len(reversed_pairs[MAX_LISTED:]):
            sentences.append(f"The order also changes for {format_count(n_more, 'other pairs')}.")
        return " ".join([f"{subject} differs between the cells.", *sentences])
    n_gaps = sum(len(pair.leads) for pair in ranking.pairs)
    n_significant = sum(len(pair.significant) for pair in ranking.pairs)
    is_complete = n_gaps == n_cells * math.comb(len(ranking.methods), 2)
    extent = "in all cells" if is_complete else "as far as the cells have the same methods"
    count = "All" if n_significant == n_gaps else f"{n_significant} of the"
    verb = "is" if n_significant == 1 else "are"
    return (
        f"{subject} holds {extent}. {count} {n_gaps} gaps between two methods {verb} significant."
    )


def _describe_reversal(pair: MethodPair, format_title: Callable[[str], str]) -> str:
    ahead, behind = (_list_cells(pair.list_cells(sign)) for sign in (1, -1))
    certainty = "is significant" if pair.is_significantly_reversed else "may be chance"
    return (
        f"{format_title(pair.first)} is ahead of {format_title(pair.second)} in {ahead}, but "
        f"behind in {behind}. This reversal {certainty}."
    )


def _list_cells(names: Sequence[str]) -> str:
    if len(names) > MAX_LISTED:
        return f"{len(names)} cells"
    return " and ".join(f"({name})" if ", " in name else name for name in names)


def _build_model_table(aggregate: CurvesAggregate, comparison: ModelComparison) -> Table:
    """Build a row for each quantity and method, and a record for each difference."""
    reference, *others = comparison.cells
    rows, records = [], []
    for entry in comparison.differences:
        title, spec = QUANTITY_STYLES[entry.quantity]
        method = aggregate.styles.format_title(entry.method)
        differences = [_format_difference(entry.differences.get(name), spec) for name in others]
        rows.append([method, title, str(entry.n), format(entry.reference, spec), *differences])
        records += [
            {
                "method": entry.method,
                "quantity": entry.quantity,
                "cell": name,
                "reference": reference,
                "reference_value": entry.reference,
                "difference": estimate.mean,
                "difference_low": estimate.low,
                "difference_high": estimate.high,
                "n": entry.n,
            }
            for name, estimate in entry.differences.items()
        ]
    caption = (
        f"Values of {reference}, and paired differences from them with "
        f"{100 * aggregate.confidence:g}% confidence intervals, on the {comparison.n_alike} of "
        f"{format_count(comparison.n_images, 'images')} that all models predict alike."
    )
    return Table(["method", "quantity", "n", *comparison.cells], rows, caption, records=records)


def _format_difference(estimate: Estimate | None, spec: str) -> str:
    if estimate is None:
        return "-"
    interval = f" [{estimate.low:+{spec}}, {estimate.high:+{spec}}]"
    return f"{estimate.mean:+{spec}}{'' if math.isnan(estimate.low) else interval}"


def _describe_gaps(comparison: ModelComparison) -> list[str]:
    """Say why any paired differences are missing."""
    sentences = [
        f"The paired differences leave out {name}, which lacks too many images."
        for name in comparison.left_out
    ]
    has_lead = any(entry.quantity == "lead" for entry in comparison.differences)
    if not comparison.n_alike:
        sentences.append(
            f"No image is predicted alike in {_list_cells(comparison.cells)}, so there are no "
            "paired differences."
        )
    elif len(comparison.cells) > 1 and not has_lead:
        sentences.append("The lead over a random order needs random_0 and another method.")
    return sentences


def format_wide_table(table: Table, n_label_columns: int = 1) -> str:
    """Lay out a table under its title, and continue below with the columns that do not fit."""

    def format_columns(columns: Sequence[int]) -> str:
        shown = [*range(n_label_columns), *columns]
        heads, *rows = ([row[column] for column in shown] for row in (table.heads, *table.rows))
        return format_text_table(heads, rows)

    blocks = [[n_label_columns]]
    for column in range(n_label_columns + 1, len(table.heads)):
        if max(map(len, format_columns([*blocks[-1], column]).splitlines())) > TEXT_WIDTH:
            blocks.append([])
        blocks[-1].append(column)
    body = "\n\n".join(map(format_columns, blocks))
    return f"{wrap_text(table.title)}\n{body}" if table.title else body


def wrap_text(text: str) -> str:
    """Break a paragraph into lines of `TEXT_WIDTH` columns."""
    return textwrap.fill(text, TEXT_WIDTH, break_long_words=False, break_on_hyphens=False)
