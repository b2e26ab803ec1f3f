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
from typing import Any, TypedDict

from ...analysis.report.tables import Record
from ...core.storage.provenance import StoredSettings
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
        names = ", ".join(method for row in table["rows"] for method in get_row_methods(row))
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
    return any(method in methods for row in method_rows for method in get_row_methods(row))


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


def get_row_methods(row: Mapping[str, Any]) -> list[str]:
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
