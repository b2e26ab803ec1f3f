"""Put the numbers that papers report beside our results.

The setting `published` maps a method to its published results: the AUCs `insertion` and `deletion`,
the `highest` confidence within each area budget, `cells` by the column headings of a table, and the
`source`.

The setting `table` describes a table in the layout of a paper. It has a `title`, optionally a
`source`, and two lists:

- `rows` of {method, name}. `method` may be a list of methods, each of which fills the columns of
  its own objectives.
- `columns` of {head, objective, read}. `read` is a column of the summary, or a mean curve at a
  fraction of the pixels, such as `top1@0.04`.

Both settings are stored only with the rows of a run's first metric, and are not part of any
fingerprint. Runs in one directory whose tables have the same title share one table, in which each
dataset has its own columns, as does each model, target, metric and masking of the curves.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any, TypedDict

import numpy as np

from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Record, Table
from ...core.components.options import read_options
from ...core.storage.provenance import StoredSettings
from ...errors import UsageError
from ...inference.game import OBJECTIVES
from ...studies.base.titles import append_differences
from .curve_readout import AREA_BUDGETS_PERCENT
from .magnitudes import build_magnitudes_note
from .scored_rows import GroupLabels
from .summaries import GroupSummary, Summary

PUBLISHED_VALUE_COUNTS = {"insertion": 1, "deletion": 1, "highest": len(AREA_BUDGETS_PERCENT)}
"""The number of values under each numeric key of an entry of `published`."""
PUBLISHED_COLUMNS = (
    "published_auc_probability",
    *(f"published_highest_{budget}" for budget in AREA_BUDGETS_PERCENT),
    "published_source",
)
"""The columns that published results add to the summary."""
REQUIRED_TABLE_KEYS = {"title", "rows", "columns"}

Cell = dict[str, float]
"""The numbers of one table cell: any of `value`, `low`, `high` and `published`."""


class PublishedEntry(TypedDict, total=False):
    """The published results of one method."""

    insertion: float
    deletion: float
    highest: Sequence[float]
    cells: Mapping[str, float]
    source: str


def check_published(published: Mapping[str, Any]) -> None:
    """Raise UsageError if an entry of the setting `published` is malformed."""
    allowed_keys = (*PUBLISHED_VALUE_COUNTS, "source", "cells")
    for method, entry in published.items():
        if not isinstance(entry, Mapping) or not set(entry) <= set(allowed_keys):
            raise UsageError(
                f"published.{method}={entry}: The entry must be a mapping with some of the keys "
                f"{', '.join(allowed_keys)}."
            )
        for name, count in PUBLISHED_VALUE_COUNTS.items():
            if name in entry:
                _check_unit_numbers(f"published.{method}.{name}", entry[name], count)
        for heading, value in entry.get("cells", {}).items():
            if not isinstance(value, int | float):
                raise UsageError(
                    f"published.{method}.cells.{heading}={value!r}: The value must be a number."
                )


def check_table(table: Mapping[str, Any] | None, methods: Sequence[str]) -> None:
    """Raise UsageError if the setting `table` is malformed or has no row for any of `methods`.

    Rows of other methods are allowed and left out.
    """
    if not table:
        return
    if not isinstance(table, Mapping) or set(table) - {"source"} != REQUIRED_TABLE_KEYS:
        raise UsageError(
            f"table={table}: The table must have the keys title, rows and columns, and may have "
            "the key source."
        )
    for row in table["rows"]:
        if not isinstance(row, Mapping) or set(row) != {"method", "name"}:
            raise UsageError(f"table.rows: The row {row} must have the form {{method, name}}.")
    if not has_row_for_methods(table, methods):
        names = ", ".join(method for row in table["rows"] for method in _get_row_methods(row))
        raise UsageError(
            f"table.rows: None of {names} is among the methods. Add one of them to methods, or "
            "set table=null."
        )
    for column in table["columns"]:
        _check_table_column(column)


def has_row_for_methods(table: Any, methods: Sequence[str]) -> bool:
    """Return False only if the table's rows name methods and the run has none of them.

    This happens if the user has replaced all methods of an experiment. `table` may be malformed.
    """
    rows = table.get("rows") if isinstance(table, Mapping) else None
    method_rows = [row for row in rows or () if isinstance(row, Mapping) and row.get("method")]
    if not method_rows:
        return True
    return any(method in methods for row in method_rows for method in _get_row_methods(row))


def collect_published_entries(commands: Sequence[StoredSettings]) -> dict[str, PublishedEntry]:
    """Return the stored entries of `published` by fingerprint. The last file takes precedence."""
    return {
        fingerprint: entry
        for stored in commands
        for method, fingerprint in stored.fingerprints.items()
        if (entry := (stored.published or {}).get(method))
    }


def build_published_columns(entry: PublishedEntry, objective: str) -> Record:
    """Return the `PUBLISHED_COLUMNS` for which a method's entry of `published` has a value."""
    highest = entry.get("highest") if objective == "insertion" else None
    values = (entry.get(objective), *(highest or ()))
    columns: Record = {
        name: float(value)
        for name, value in zip(PUBLISHED_COLUMNS, values, strict=False)
        if value is not None
    }
    if columns and (source := entry.get("source")):
        columns["published_source"] = source
    return columns


def build_paper_tables(
    summaries: Sequence[GroupSummary],
    commands: Sequence[StoredSettings],
    styles: MethodStyles,
) -> list[Table]:
    """Fill the tables that the stored settings of a run describe.

    There is one table per title, unless it has no row for the run's methods.
    """
    groups = {(x.group.fingerprint, x.group.objective): x for x in summaries}
    datasets = {str(stored.dataset.get("name")) for stored in commands if stored.table}
    builders: dict[str, _TableBuilder] = {}
    for stored in commands:
        if stored.table:
            layout = read_options(_Layout, stored.table)
            prefix = f"{stored.dataset['name']} " if len(datasets) > 1 else ""
            builder = builders.setdefault(layout.title, _TableBuilder(layout.title, groups))
            builder.add_run(stored, layout, prefix)
    return [builder.build(styles) for builder in builders.values() if builder.row_names]


@dataclass(frozen=True)
class _Layout:
    """The setting `table`."""

    title: str
    rows: Sequence[Mapping[str, Any]]
    columns: Sequence[Mapping[str, str]]
    source: str = ""


@dataclass
class _TableBuilder:
    """Collects the cells of one table from all runs whose tables have its title.

    A row's ID is the names of its methods. `columns` holds the cells by heading, by the labels of
    their rows, and by row ID. `published` is indexed by heading and row ID. `sources` pairs
    each cell's summary with its heading.
    """

    title: str
    groups: Mapping[tuple[str, str], GroupSummary]
    source: str = ""
    row_positions: dict[str, int] = field(default_factory=dict)
    row_names: dict[str, str] = field(default_factory=dict)
    columns: dict[str, dict[GroupLabels, dict[str, Cell]]] = field(default_factory=dict)
    published: dict[tuple[str, str], Cell] = field(default_factory=dict)
    sources: list[tuple[str, Summary]] = field(default_factory=list)

    def add_run(self, stored: StoredSettings, layout: _Layout, heading_prefix: str) -> None:
        """Add the table cells of the methods that one file's metadata lists."""
        self.source = self.source or layout.source
        for row, column in product(layout.rows, layout.columns):
            methods = _get_row_methods(row)
            row_id = "+".join(methods)
            # The methods of one command may lie in several files, which have any order.
            self.row_positions.setdefault(row_id, len(self.row_positions))
            if stored.fingerprints.keys().isdisjoint(methods):
                continue
            heading = f"{heading_prefix}{column['head']}" + " (estimate)" * bool(
                stored.curve_points
            )
            self.row_names[row_id] = row["name"]
            by_labels = self.columns.setdefault(heading, {})
            for method in methods:
                entry: PublishedEntry = (stored.published or {}).get(method) or {}
                if (number := entry.get("cells", {}).get(column["head"])) is not None:
                    self.published[heading, row_id] = {"published": number}
                group = self.groups.get((stored.fingerprints.get(method, ""), column["objective"]))
                if group and (cell := _read_result(column["read"], group)):
                    # A paper may compare methods that divide the image differently.
                    labels = group.group.labels._replace(players=None)
                    by_labels.setdefault(labels, {})[row_id] = cell
                    self.sources.append((heading, group.summary))

    def build(self, styles: MethodStyles) -> Table:
        """Return the table, with formatted rows for people and numeric records for programs."""
        heads = ["method"]
        row_ids = sorted(self.row_names, key=self.row_positions.__getitem__)
        rows = [[self.row_names[row_id]] for row_id in row_ids]
        records: list[Record] = [{"method": self.row_names[row_id]} for row_id in row_ids]
        for heading, by_labels in self.columns.items():
            by_labels = by_labels or {GroupLabels(): {}}
            names = append_differences(
                [heading] * len(by_labels), [[x._asdict()] for x in by_labels]
            )
            for name, cells in zip(map(str, names), by_labels.values(), strict=True):
                heads.append(name)
                for row_id, row, record in zip(row_ids, rows, records, strict=True):
                    cell = cells.get(row_id, {}) | self.published.get((heading, row_id), {})
                    row.append(_format_cell(cell))
                    record |= {name if x == "value" else f"{name} {x}": cell[x] for x in cell}
        title = f"{self.title}; in parentheses {self.source}" if self.source else self.title
        note = build_magnitudes_note(styles, self.sources)
        return Table(heads=heads, rows=rows, title=title, records=records, note=note)


def _read_result(read: str, group: GroupSummary) -> Cell:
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


def _format_cell(cell: Cell) -> str:
    """Format a table cell as `value [low, high] (published)`.

    A missing value is shown as `-`. A missing interval or published number is left out.
    """
    text = f"{cell['value']:.4f}" if "value" in cell else "-"
    if "low" in cell:
        text += f" [{cell['low']:.3f}, {cell['high']:.3f}]"
    if "published" in cell:
        text += f" ({cell['published']:.4f})"
    return text


def _get_row_methods(row: Mapping[str, Any]) -> list[str]:
    """Return the method or methods of a table row as a list."""
    return [row["method"]] if isinstance(row["method"], str) else list(row["method"])


def _check_unit_numbers(setting: str, value: Any, count: int) -> None:
    """Raise UsageError unless a value consists of exactly `count` numbers from 0 to 1."""
    numbers = value if isinstance(value, list) else [value]
    are_valid = all(isinstance(number, int | float) and 0 <= number <= 1 for number in numbers)
    if len(numbers) != count or not are_valid:
        expected = "a number" if count == 1 else f"{count} numbers"
        raise UsageError(f"{setting}={value}: The value must be {expected} from 0 to 1.")


def _check_table_column(column: Any) -> None:
    """Raise UsageError if an entry of `table.columns` is malformed."""
    if not isinstance(column, Mapping) or set(column) != {"head", "objective", "read"}:
        raise UsageError(
            f"table.columns: The column {column} must have the form {{head, objective, read}}."
        )
    if column["objective"] not in OBJECTIVES:
        raise UsageError(
            f"table.columns: The objective of the column {column['head']} must be "
            f"{' or '.join(OBJECTIVES)}, not {column['objective']!r}."
        )
    _, at_sign, fraction = str(column["read"]).partition("@")
    if at_sign and not _is_fraction(fraction):
        raise UsageError(
            f"table.columns: In {column['read']}, a fraction from 0 to 1 must follow the @."
        )


def _is_fraction(text: str) -> bool:
    """Return whether a text is a number from 0 to 1."""
    try:
        return 0 <= float(text) <= 1
    except ValueError:
        return False
