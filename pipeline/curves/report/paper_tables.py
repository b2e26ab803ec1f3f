"""Lay out the tables that the setting `table` of a run describes, beside published numbers."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any, NamedTuple

import numpy as np

from ...analysis.report.document import TableBlock
from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...analysis.report.tables import Record, Table
from ...core.components.options import read_options
from ...core.storage.provenance import StoredSettings
from ...studies.base.titles import append_differences
from ..analysis.aggregate import CurvesAggregate
from ..analysis.columns import GridCell
from ..analysis.magnitudes import build_magnitudes_note
from ..analysis.paper_tables import PublishedEntry, get_row_methods
from ..analysis.scored_rows import GroupLabels
from ..analysis.summaries import GroupSummary
from .marks import OPTIMISED_NOTE

Numbers = dict[str, float]
"""The numbers of one table cell: any of `value`, `low`, `high` and `published`."""
COST_FORMATS = {"evaluations": ",.0f", "evaluations_total": ",.0f", "seconds": ".2f"}


class PaperTableBlock(TableBlock):
    """The block of such a table, whose name comes from its title."""


@dataclass(frozen=True)
class _TableSetting:
    """The setting `table`."""

    title: str
    rows: Sequence[Mapping[str, Any]]
    columns: Sequence[Mapping[str, str]]
    source: str = ""


class _Result(NamedTuple):
    """Our numbers in one cell, with the rows and the `read` of the setting that have given them."""

    numbers: Numbers
    group: GroupSummary
    read: str


@dataclass
class _PaperTable:
    """The results of all runs whose tables have one title.

    A row's ID is the names of its methods. `columns` holds the results by heading, by the labels of
    their rows, and by row ID. `published` is indexed by heading and row ID.
    """

    title: str
    source: str = ""
    row_names: dict[str, str | None] = field(default_factory=dict)
    columns: dict[str, dict[GroupLabels, dict[str, _Result]]] = field(default_factory=dict)
    published: dict[tuple[str, str], float] = field(default_factory=dict)

    def add_run(
        self,
        stored: StoredSettings,
        setting: _TableSetting,
        groups: Mapping[tuple[str, str], GroupSummary],
        heading_prefix: str,
    ) -> None:
        """Add the results of the methods that one file's metadata lists."""
        self.source = self.source or setting.source
        for row, column in product(setting.rows, setting.columns):
            methods = get_row_methods(row)
            row_id = "+".join(methods)
            # The methods of one command may lie in several files, which have any order.
            self.row_names.setdefault(row_id, None)
            if stored.fingerprints.keys().isdisjoint(methods):
                continue
            heading = heading_prefix + column["head"] + " (estimate)" * bool(stored.curve_points)
            self.row_names[row_id] = row["name"]
            by_labels = self.columns.setdefault(heading, {})
            for method in methods:
                entry: PublishedEntry = (stored.published or {}).get(method) or {}
                if (number := entry.get("cells", {}).get(column["head"])) is not None:
                    self.published[heading, row_id] = number
                group = groups.get((stored.fingerprints.get(method, ""), column["objective"]))
                if group and (numbers := _read_result(column["read"], group)):
                    # A paper may compare methods that divide the image differently.
                    results = by_labels.setdefault(group.group.labels._replace(players=None), {})
                    results[row_id] = _Result(numbers, group, column["read"])

    def iter_columns(self) -> Iterator[tuple[str, str, Mapping[str, _Result]]]:
        """Yield each column's heading in the setting, its distinct name, and its results."""
        for heading, by_labels in self.columns.items():
            by_labels = by_labels or {GroupLabels(): {}}
            names = append_differences(
                [heading] * len(by_labels), [[labels._asdict()] for labels in by_labels]
            )
            for name, results in zip(names, by_labels.values(), strict=True):
                yield heading, str(name), results


def build_paper_tables(aggregate: CurvesAggregate) -> dict[str, Table]:
    """Return a table for each title in the stored settings, if it has a row for any method."""
    commands = [x for x in aggregate.stored_rows.run.read_stored_settings() if x.table]
    groups = {(x.group.fingerprint, x.group.objective): x for x in aggregate.groups}
    datasets = {str(stored.dataset.get("name")) for stored in commands}
    tables: dict[str, _PaperTable] = {}
    for stored in commands:
        setting = read_options(_TableSetting, stored.table or {})
        prefix = f"{stored.dataset['name']} " if len(datasets) > 1 else ""
        table = tables.setdefault(setting.title, _PaperTable(setting.title))
        table.add_run(stored, setting, groups, prefix)
    return {title: _build_table(aggregate, x) for title, x in tables.items() if x.columns}


def _build_table(aggregate: CurvesAggregate, table: _PaperTable) -> Table:
    rows = {x: Label(name, key=x) for x, name in table.row_names.items() if name is not None}
    records: dict[str, Record] = {row_id: {"method": x.text} for row_id, x in rows.items()}
    scores, sources = [], []
    for heading, name, results in table.iter_columns():
        cells = _find_marked_cells(aggregate, results)
        for row_id, label in rows.items():
            result = results.get(row_id)
            numbers = dict(result.numbers) if result else {}
            if (heading, row_id) in table.published:
                numbers["published"] = table.published[heading, row_id]
            value = _format_numbers(numbers, result.read if result else "", cells.get(row_id))
            scores.append(Score({"method": label, "column": Label(name)}, value))
            records[row_id] |= {
                name if x == "value" else f"{name} {x}": numbers[x] for x in numbers
            }
        sources += [(heading, result.group.summary) for result in results.values()]
    title = f"{table.title}; in parentheses {table.source}" if table.source else table.title
    return ScoreTable(scores, Layout(rows=["method"], columns=["column"])).build(
        [f"{title}."],
        [OPTIMISED_NOTE] * any(score.value.is_optimised for score in scores),
        records=list(records.values()),
        note=build_magnitudes_note(aggregate.styles, sources),
    )


def _find_marked_cells(
    aggregate: CurvesAggregate, results: Mapping[str, _Result]
) -> dict[str, GridCell]:
    """Return the cell of each row, with marks if one column of the main table has tested all."""
    groups = {row_id: result.group.group for row_id, result in results.items()}
    unmarked = {row_id: GridCell(groups=[group]) for row_id, group in groups.items()}
    labels = {group.labels for group in groups.values()}
    if len(labels) != 1 or any(x.read != aggregate.options.quantity for x in results.values()):
        return {x: cell for x, cell in unmarked.items() if results[x].read not in COST_FORMATS}
    whole = next(column for column in aggregate.builder.columns if column.labels in labels)
    methods = {row_id: whole.find_method(group) for row_id, group in groups.items()}
    if any(len(method) > 1 for method in methods.values()):  # The tests are those of pooled seeds.
        return unmarked
    cells = whole.select(set(methods.values())).cells
    return {row_id: cells[method] for row_id, method in methods.items()}


def _read_result(read: str, group: GroupSummary) -> Numbers:
    """Read a summary column or a point of a mean curve from a group, with any interval.

    `read` is a column name or `<curve>@<fraction>`. The result is empty if the group has no images
    or no such value.
    """
    if not group.summary["n"]:
        return {}
    name, at_sign, fraction = read.partition("@")
    if at_sign and name in group.curves:
        band = group.curves[name]
        if np.isnan(band.mean_G).all():
            return {}
        curves = {"value": band.mean_G, "low": band.low_G, "high": band.high_G}
        return {
            kind: float(np.interp(float(fraction), group.fraction_G, y_G))
            for kind, y_G in curves.items()
        }
    summary = group.summary
    if summary.get(name) is None or np.isnan(summary[name]):
        return {}
    columns = {"value": name, "low": f"{name}_low", "high": f"{name}_high"}
    return {kind: float(summary[column]) for kind, column in columns.items() if column in summary}


def _format_numbers(numbers: Numbers, read: str, cell: GridCell | None) -> MarkedValue:
    """Format a cell as `value [low, high] (published)`, with a dash for a missing value."""
    number_format = COST_FORMATS.get(read, ".4f")
    further = [f"[{numbers['low']:.3f}, {numbers['high']:.3f}]"] if "low" in numbers else []
    if "published" in numbers:
        further.append(f"({numbers['published']:{number_format}})")
    return MarkedValue(
        format(numbers["value"], number_format) if "value" in numbers else "-",
        cell.mark if cell else None,
        bool(cell and cell.is_optimised),
        " ".join(further),
    )
