"""Build the report's tables of what the main tables leave out, for one setup at a time."""

import math
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table, format_mean, format_number, format_summary_mean
from ...core.components.limits import OBJECTIVES
from ...core.system.counts import join_words
from ..analysis.summaries import Summary
from .best_method import BestMethod
from .table_columns import TableColumn, TableColumns

AUC_HEADINGS = {"auc_probability": "AUC of the probability", "auc_top1": "top-1 AUC"}


class SetupDetails(NamedTuple):
    """The tables that the report's section "Details" shows for one main table."""

    setup: str
    comparisons: list[Table]
    statistics: list[Table]
    controls: Table
    costs: Table


def build_details(columns: TableColumns, best_methods: Sequence[BestMethod]) -> list[SetupDetails]:
    """Build the report's section "Details": paired tests, curve statistics, controls and times."""
    details = []
    for _, grouped in groupby(columns, key=lambda column: id(column.table)):
        own = list(grouped)
        comparisons = [best.build_table() for best in best_methods if best.column in own]
        statistics = [table for table in map(_build_statistics, own) if table.rows]
        details.append(
            SetupDetails(
                own[0].setup, comparisons, statistics, _build_controls(own), _build_costs(own)
            )
        )
    return details


def _build_statistics(column: TableColumn) -> Table:
    """Tabulate the further statistics of a column's curves, such as the top-1 AUC."""
    cells = [cell for _, _, cell in column.rows]
    aucs = [
        name
        for name in AUC_HEADINGS
        if not all(
            math.isnan(cell.summary[name]) or math.isclose(cell.summary[name], cell.mean)
            for cell in cells
        )
    ]
    rows = [
        [name, *(format_summary_mean(cell.summary, auc) for auc in aucs)]
        for name, _, cell in column.rows
    ]
    heads = ["method", *(AUC_HEADINGS[auc] for auc in aucs)]
    return Table(heads, rows, column.title).drop_empty_cells()


def _build_controls(columns: Sequence[TableColumn]) -> Table:
    """List every control that the main table folds into its row `best control`."""
    table = columns[0].table
    rows = []
    for control in table.grid.controls:
        cells = [control.cells[column.index] for column in columns]
        name = table.name_method(control)
        rows.append([name, *(format_mean(cell.mean, cell.low, cell.high) for cell in cells)])
    return Table(["control", *(column.heading for column in columns)], rows).drop_empty_cells()


def _build_costs(columns: Sequence[TableColumn]) -> Table:
    """List the time of each method, and the passes of each order if the main table adds two."""
    table = columns[0].table
    rows = []
    for method in table.grid.listed_methods:
        passes = {
            cell.summary["objective"]: format_number(cell.summary["evaluations"], ",.0f")
            for cell in sorted(method.cells, key=lambda cell: cell.n)
            if cell.n and _has_two_orders(cell.summary)
        }
        seconds = format_number(method.seconds, ".2f")
        rows.append([table.name_method(method), seconds, *(passes.get(x, "-") for x in OBJECTIVES)])
    heads = [
        "method",
        "seconds per image",
        *(f"forward passes of the {x} order" for x in OBJECTIVES),
    ]
    note = "The seconds are the share of the device's time for all orders, without the scoring."
    return Table(heads, rows, note=note).drop_empty_cells()


def _has_two_orders(summary: Summary) -> bool:
    """Check whether the cost of a method adds up an insertion and a deletion order."""
    return summary["evaluations_total"] > summary["evaluations"]


def describe_added_passes(styles: MethodStyles, summaries: Sequence[Summary]) -> str:
    """Explain the costs of the methods that have two orders, if any have."""
    methods = dict.fromkeys(x["method"] for x in summaries if _has_two_orders(x))
    names = list(map(styles.format_title, methods))
    if not names:
        return ""
    verb = "searches" if len(names) == 1 else "search"
    return (
        f"{join_words(names)} {verb} once for insertion and once for deletion, and the forward "
        "passes of both searches are added."
    )
