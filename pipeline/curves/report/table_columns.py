"""Name any result as the main tables do: its method by a row, and its metric by a column.

The title of a group, such as `gradcam, grid7, imputed`, identifies it for programs.
Whatever a reader sees below the main tables takes its words from here instead.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ...analysis.report.content import shorten_title
from ..analysis.aggregate import TableAggregate
from ..analysis.columns import GridCell, GridColumn
from ..analysis.magnitudes import mark_magnitudes
from ..analysis.metric_grid import GridMethod
from ..analysis.scored_rows import GroupLabels
from .marks import ARROWS
from .metric_table import MetricTable, build_metric_tables


@dataclass(frozen=True, eq=False)
class TableColumn:
    """One column of a table of methods by metrics."""

    table: MetricTable
    index: int

    @property
    def content(self) -> GridColumn:
        """The column's metric and its cells."""
        return self.table.grid.columns[self.index]

    @property
    def setup(self) -> str:
        """The label of the column's table, such as its sweep cell. A single table has none."""
        return self.table.label

    @property
    def title(self) -> str:
        """The words of the heading, such as `insertion AUC, patches`."""
        return self.table.titles[self.index]

    @property
    def heading(self) -> str:
        """The title with its arrow and its mark."""
        return self.title + ARROWS[self.content.sign] + mark_magnitudes(self.content.summaries)

    @property
    def metric_title(self) -> str:
        """The title without the name of the curve, such as `AUC, patches`."""
        objective = self.content.objective
        return re.sub(rf"\b{objective} ", "", self.title, count=1) if objective else self.title

    @cached_property
    def rows(self) -> list[tuple[str, GridMethod, GridCell]]:
        """The name and the cell of each method and control that has rows, in the table's order."""
        return [
            (self.table.name_method(method), method, method.cells[self.index])
            for method in self.table.grid.methods
            if method.cells[self.index].summary
        ]

    @cached_property
    def names(self) -> dict[str, str]:
        """The display name of each method by fingerprint. Pooled seeds use their first seed's."""
        return {cell.summary["fingerprint"]: name for name, _, cell in self.rows}

    def name_method(self, title: str) -> str:
        """Return the row's name for the title of a group. A single seed keeps its own name."""
        order_ids = {frozenset([x.order_id]) for x in self.content.groups if x.name.title == title}
        for name, _, cell in self.rows:
            if cell.name.title == title or cell.method in order_ids:
                return name
        metrics = {summary["metric"] for summary in self.content.summaries}
        labels = [label for label in (*self.content.labels, *metrics) if label]
        return self.table.aggregate.styles.format_title(shorten_title(title, labels))

    def add_setup(self, text: str) -> str:
        """Append the label of the column's table to a text, if the run has several tables."""
        return f"{text} ({self.setup})" if self.setup else text


class TableColumns:
    """The columns with results in all main tables of a run, in the order of the report.

    Attributes:
        tables: The main tables, by the stems of their files.
    """

    def __init__(self, aggregate: TableAggregate):
        self.aggregate = aggregate
        self.tables = build_metric_tables(aggregate)
        self._columns = [
            TableColumn(table, index)
            for table in self.tables.values()
            for index, column in enumerate(table.grid.columns)
            if column.cells
        ]
        # The one column of a metric without curves stands for both objectives.
        self._by_labels = {
            column.content.labels._replace(objective=column.content.objective or ""): column
            for column in self._columns
        }
        self._labels: dict[tuple[str, str | None], GroupLabels] = {}
        for group in aggregate.scores.scored_rows.groups:
            self._labels.setdefault((group.fingerprint, None), group.labels)
            self._labels[group.fingerprint, group.objective] = group.labels

    def __iter__(self) -> Iterator[TableColumn]:
        return iter(self._columns)

    def find(self, row: Mapping[str, Any]) -> TableColumn:
        """Return the column of a summary or a comparison."""
        labels = GroupLabels.from_row(row)
        return self._by_labels.get(labels) or self._by_labels[labels._replace(objective="")]

    def find_group(self, fingerprint: str, objective: str | None = None) -> TableColumn:
        """Return the column of a group, or else the first column with its fingerprint."""
        labels = self._labels.get((fingerprint, objective)) or self._labels[fingerprint, None]
        return self.find(labels._asdict())

    def name_method(self, fingerprint: str) -> str:
        """Return the name of the method that has produced the rows with a fingerprint."""
        return self.find_group(fingerprint).name_method(self.aggregate.names[fingerprint].title)

    def name_distinctly(self, fingerprints: Sequence[str]) -> list[str]:
        """Name some methods, with their metrics if a method of a table occurs under several."""
        columns = {x: self.find_group(x) for x in fingerprints}
        rows = {x: (self.name_method(x), column.setup) for x, column in columns.items()}
        counts = Counter(rows.values())
        return [
            rows[x][0] + f", {columns[x].metric_title}" * (counts[rows[x]] > 1)
            for x in fingerprints
        ]

    def group_by_metric(self) -> list[list[TableColumn]]:
        """Put the insertion and the deletion column of each metric together."""
        metrics: list[list[TableColumn]] = []
        for column in self._columns:
            metric = next((x for x in metrics if len(x) == 1 and _are_pair(x[0], column)), None)
            if metric:
                metric.append(column)
            else:
                metrics.append([column])
        return metrics


def name_metric(columns: Sequence[TableColumn]) -> str:
    """Return the title that the columns of one metric share."""
    return " and ".join(dict.fromkeys(column.metric_title for column in columns))


def _are_pair(first: TableColumn, second: TableColumn) -> bool:
    """Check for the two curves of one metric, whose maskings may differ as they do in RISE."""
    labels = first.content.labels._replace(objective=second.content.labels.objective)
    is_related = labels == second.content.labels or not first.names.keys().isdisjoint(second.names)
    return first.table is second.table and is_related
