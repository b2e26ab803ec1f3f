"""Present the agreement between the columns of a main table as a triangle of correlations."""

import math
from collections.abc import Sequence
from dataclasses import replace

from ...analysis.report.document import Output, TableBlock
from ...analysis.report.tables import Record, Table, format_bounds, format_count_range
from ..analysis.aggregate import CurvesAggregate
from ..analysis.agreement import Agreement
from .metric_table import MetricTable
from .table_columns import TableColumns

MAX_WIDE_COLUMNS = 4
"""With more columns, a paper's table has each interval below its value."""


def build_agreement_blocks(
    aggregate: CurvesAggregate, columns: TableColumns
) -> dict[str, TableBlock]:
    """Build the tables by file stem. `agreement_2` belongs to the main table `results_2`."""
    return {
        stem.replace("results", "agreement"): TableBlock(
            _build_table(table, own), Output.FILES | Output.PAGE
        )
        for (stem, table), own in zip(columns.tables.items(), aggregate.agreements, strict=True)
        if own
    }


def _build_table(table: MetricTable, agreements: Sequence[Agreement]) -> Table:
    by_pair = {(x.first, x.second): x for x in agreements}
    columns = sorted({column for pair in by_pair for column in pair})

    def list_rows(separator: str) -> list[list[str]]:
        return [
            [
                f"({number}) {table.titles[second]}",
                *(
                    _format_tau(by_pair.get((first, second)), separator) if first < second else ""
                    for first in columns[:-1]
                ),
            ]
            for number, second in enumerate(columns, start=1)
        ]

    n_methods = format_count_range([x.n_methods for x in agreements])
    caption = (
        f"Kendall's tau between the rankings of {n_methods} methods by their means, with "
        f"{100 * table.aggregate.confidence:g}% intervals from resampling the images. Two metrics "
        "that put the methods in the same order from best to worst have 1, and opposite orders "
        "have -1."
    )
    if any(math.isnan(x.tau) for x in agreements):
        caption += " There is no value if all methods tie."
    headings = ["metric", *(f"({number})" for number in range(1, len(columns)))]
    text = Table(headings, list_rows(" "), caption, subject=table.subject)
    paper = replace(text, rows=list_rows("\n")) if len(columns) > MAX_WIDE_COLUMNS + 1 else None
    return replace(text, records=[_build_record(table, x) for x in agreements], for_paper=paper)


def _format_tau(pair: Agreement | None, separator: str) -> str:
    return format_bounds(pair.tau, pair.low, pair.high, "z.2f", separator) if pair else "-"


def _build_record(table: MetricTable, agreement: Agreement) -> Record:
    grid = table.grid
    return {
        **({"setup": grid.label} if grid.label else {}),
        "first": grid.columns[agreement.first].record_name,
        "second": grid.columns[agreement.second].record_name,
        "methods": agreement.n_methods,
        "tau": agreement.tau,
        "low": agreement.low,
        "high": agreement.high,
    }
