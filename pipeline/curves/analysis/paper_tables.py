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

Both settings are stored with the rows, but are not part of any fingerprint. Runs in one directory
whose tables have the same title share one table, in which each dataset has its own columns.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any

import numpy as np

from ...analysis.report.tables import Table
from ...errors import UsageError
from ...inference.game import OBJECTIVES
from .curve_readout import AREA_BUDGETS_PERCENT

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


def collect_published_entries(
    provenance: Sequence[Mapping[str, Any]],
) -> dict[str, Mapping[str, Any]]:
    """Return the stored entries of `published` by fingerprint. The last file takes precedence."""
    entries = {}
    for metadata in provenance:
        published = metadata.get("config", {}).get("published") or {}
        for method, fingerprint in metadata.get("fingerprints", {}).items():
            if published.get(method):
                entries[fingerprint] = published[method]
    return entries


def build_published_columns(entry: Mapping[str, Any], objective: str) -> dict[str, Any]:
    """Return the `PUBLISHED_COLUMNS` for which a method's entry of `published` has a value."""
    highest = entry.get("highest") if objective == "insertion" else None
    values = (entry.get(objective), *(highest or ()))
    columns: dict[str, Any] = {
        name: float(value)
        for name, value in zip(PUBLISHED_COLUMNS, values, strict=False)
        if value is not None
    }
    if columns and entry.get("source"):
        columns["published_source"] = entry["source"]
    return columns


def build_paper_tables(
    groups: Mapping[tuple[str, str], Any], provenance: Sequence[Mapping[str, Any]]
) -> list[Table]:
    """Fill the tables that the stored settings of a run describe.

    `groups` holds the `GroupSummary` of each fingerprint and objective. There is one table per
    title, unless it has no row for the run's methods.
    """
    with_tables = [metadata for metadata in provenance if metadata.get("config", {}).get("table")]
    datasets = {str(metadata["config"]["dataset"].get("name")) for metadata in with_tables}
    builders: dict[str, _TableBuilder] = {}
    for metadata in with_tables:
        config = metadata["config"]
        title = config["table"]["title"]
        heading_prefix = f"{config['dataset']['name']} " if len(datasets) > 1 else ""
        builders.setdefault(title, _TableBuilder(title)).add_run(metadata, groups, heading_prefix)
    return [builder.build() for builder in builders.values() if builder.row_names]


@dataclass
class _TableBuilder:
    """Collects the cells of one table from all runs whose tables have its title.

    A row's ID is the names of its methods. `cells` is indexed by row ID and column heading.
    """

    title: str
    source: str = ""
    row_names: dict[str, str] = field(default_factory=dict)
    headings: list[str] = field(default_factory=list)
    cells: dict[tuple[str, str], Cell] = field(default_factory=dict)

    def add_run(
        self,
        metadata: Mapping[str, Any],
        groups: Mapping[tuple[str, str], Any],
        heading_prefix: str,
    ) -> None:
        """Add the table cells of the methods that one file's metadata lists."""
        table = metadata["config"]["table"]
        self.source = self.source or table.get("source", "")
        methods = set(metadata["fingerprints"])
        rows = [row for row in table["rows"] if not methods.isdisjoint(_get_row_methods(row))]
        for row, column in product(rows, table["columns"]):
            row_id = "+".join(_get_row_methods(row))
            heading = f"{heading_prefix}{column['head']}" if heading_prefix else column["head"]
            heading += " (estimate)" if metadata["config"].get("curve_points") else ""
            self.row_names[row_id] = row["name"]
            if heading not in self.headings:
                self.headings.append(heading)
            if cell := _build_cell(metadata, groups, row, column):
                self.cells[row_id, heading] = cell

    def build(self) -> Table:
        """Return the table, with formatted rows for people and numeric records for programs."""
        rows = []
        records = []
        for row_id, name in self.row_names.items():
            cells = {heading: self.cells.get((row_id, heading), {}) for heading in self.headings}
            rows.append([name, *map(_format_cell, cells.values())])
            record: dict[str, Any] = {"method": name}
            for heading, cell in cells.items():
                for kind, number in cell.items():
                    record[f"{heading}" if kind == "value" else f"{heading} {kind}"] = number
            records.append(record)
        title = f"{self.title}; in parentheses {self.source}" if self.source else self.title
        return Table(heads=["method", *self.headings], rows=rows, title=title, records=records)


def _build_cell(
    metadata: Mapping[str, Any],
    groups: Mapping[tuple[str, str], Any],
    row: Mapping[str, Any],
    column: Mapping[str, Any],
) -> Cell:
    """Collect our result and the published number for one cell of a table."""
    published = metadata["config"].get("published") or {}
    cell: Cell = {}
    for method in _get_row_methods(row):
        group = groups.get((metadata["fingerprints"].get(method), column["objective"]))
        cell |= _read_result(column["read"], group)
        published_value = (published.get(method) or {}).get("cells", {}).get(column["head"])
        if published_value is not None:
            cell["published"] = published_value
    return cell


def _read_result(read: str, group: Any) -> Cell:
    """Read a summary column or a point of a mean curve from a group, with its interval.

    The result is empty if the group is None, has no images, or lacks the column.

    `read` is a column name or `<curve>@<fraction>`. The result has the key `value`, and the keys
    `low` and `high` only if there is an interval.
    """
    if group is None or not group.summary["n"]:
        return {}
    name, at_sign, fraction = read.partition("@")
    if at_sign and name in group.curves:
        band = group.curves[name]
        curves = {"value": band.mean_G, "low": band.low_G, "high": band.high_G}
        return {
            kind: float(np.interp(float(fraction), group.fraction_G, y_G))
            for kind, y_G in curves.items()
        }
    summary = group.summary
    if summary.get(name) is None:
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
