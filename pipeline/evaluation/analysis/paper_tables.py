"""What papers print, beside ours: numbers by the setting `published`, and tables in the layout of a
paper, described by the setting `table`.

Both are kept with the rows like all settings and are part of no address. Runs into one directory
whose tables have one title share it: each data set has its own columns.
"""

from collections.abc import Mapping, Sequence
from itertools import product
from typing import Any

import numpy as np

from pipeline.errors import UsageError
from pipeline.evaluation.analysis.curve_sums import AREA_BUDGETS_PERCENT
from pipeline.game import OBJECTIVES
from pipeline.report.tables import Table

NUMBERS = {"insertion": 1, "deletion": 1, "highest": len(AREA_BUDGETS_PERCENT)}
"""What an entry may state beside its `source`: areas of both curves, highest confidence within each
budget; and as `cells` numbers by the heads of a `table`."""

PUBLISHED_COLUMNS = (
    "published_auc_probability",
    *(f"published_highest_{budget}" for budget in AREA_BUDGETS_PERCENT),
    "published_source",
)
"""Columns of a summary."""
KEYS = {"title", "rows", "columns", "source"}
"""Of `table`. `rows` are a list of {method, name}, where of several methods each serves its own
objectives; `columns` of {head, objective, read}: `read` is a column of the summary, or a curve at a
fraction of the pixels, such as top1@0.04."""
Cells = dict[tuple[str, str], dict[str, float]]
"""Numbers by (row, head): value, low, high, published."""


def check_published(given: Mapping[str, Any]) -> None:
    """Raise UsageError for what the setting cannot hold, entries by method."""
    for method, entry in given.items():
        if not isinstance(entry, Mapping) or not set(entry) <= {*NUMBERS, "source", "cells"}:
            names = ", ".join((*NUMBERS, "source"))
            raise UsageError(f"published.{method}={entry}: give some of {names}")
        for name, count in NUMBERS.items():
            value = entry.get(name, [0] * count)
            numbers = value if isinstance(value, list) else [value]
            if len(numbers) != count or not all(map(_is_share, numbers)):
                wanted = "a number" if count == 1 else f"{count} numbers"
                raise UsageError(f"published.{method}.{name}={value}: give {wanted} from 0 to 1")
        for head, value in entry.get("cells", {}).items():
            if not isinstance(value, int | float):
                raise UsageError(f"published.{method}.cells.{head}={value!r}: give a number")


def collect_published_entries(
    provenance: Sequence[Mapping[str, Any]],
) -> dict[str, Mapping[str, Any]]:
    """Entries of `published` by fingerprint; the last part that has one counts."""
    by_print = {}
    for made in provenance:
        given = made.get("config", {}).get("published") or {}
        for method, fingerprint in made.get("fingerprints", {}).items():
            if given.get(method):
                by_print[fingerprint] = given[method]
    return by_print


def build_published_columns(entry: Mapping[str, Any], objective: str) -> dict[str, Any]:
    """Columns of PUBLISHED, those that the entry states for an objective."""
    highest = entry.get("highest") if objective == "insertion" else None
    stated = (entry.get(objective), *(highest or ()))
    columns = {
        name: float(number)
        for name, number in zip(PUBLISHED_COLUMNS, stated, strict=False)
        if number is not None
    }
    if columns and entry.get("source"):
        columns["published_source"] = entry["source"]
    return columns


def _is_share(number: Any) -> bool:
    return isinstance(number, int | float) and 0 <= number <= 1


def has_row_for_methods(given: Any, methods: Sequence[str]) -> bool:
    """Whether a table has a row of any of these methods: an experiment's says nothing of others
    that were chosen in place of its own."""
    rows = given.get("rows") if isinstance(given, Mapping) else None
    named = [row for row in rows or () if isinstance(row, Mapping) and row.get("method")]
    return not named or any(method in methods for row in named for method in _methods(row))


def check_table(given: Mapping[str, Any] | None, methods: Sequence[str]) -> None:
    """Raise UsageError for what the setting cannot hold, and for one without a row of `methods`.
    Some of its methods may be left out: so are their rows."""
    if not given:
        return
    if not isinstance(given, Mapping) or not {"title", "rows", "columns"} <= set(given) <= KEYS:
        raise UsageError(f"table={given}: give title, rows and columns, and a source where known")
    for row in given["rows"]:
        if not isinstance(row, Mapping) or set(row) != {"method", "name"}:
            raise UsageError(f"table.rows: {row} is no {{method, name}}")
    if not has_row_for_methods(given, methods):
        named = ", ".join(method for row in given["rows"] for method in _methods(row))
        raise UsageError(f"table.rows: {named}: none of these is among the methods")
    for column in given["columns"]:
        if not isinstance(column, Mapping) or set(column) != {"head", "objective", "read"}:
            raise UsageError(f"table.columns: {column} is no {{head, objective, read}}")
        if column["objective"] not in OBJECTIVES:
            raise UsageError(
                f"table.columns: {column['head']}: objective is {' or '.join(OBJECTIVES)}"
            )
        _, at, fraction = str(column["read"]).partition("@")
        if at and not _is_fraction(fraction):
            raise UsageError(f"table.columns: {column['read']}: no fraction after the @")


def build_paper_tables(
    groups: Mapping[tuple[str, str], Any], provenance: Sequence[Mapping[str, Any]]
) -> list[Table]:
    """Every table that parts ask for, by title; `groups`: each GroupSummary by fingerprint and
    objective."""
    by_title: dict[str, tuple[dict[str, str], dict[str, None], Cells, list[str]]] = {}
    asked = [(made, made.get("config", {})) for made in provenance]
    asked = [(made, config) for made, config in asked if config.get("table")]
    names = {str(config["dataset"].get("name")) for _, config in asked}
    for made, config in asked:
        spec, printed = config["table"], config.get("published") or {}
        rows, heads, cells, sources = by_title.setdefault(spec["title"], ({}, {}, {}, []))
        sources.append(spec.get("source", ""))
        there = set(made["fingerprints"])
        mine = [row for row in spec["rows"] if not there.isdisjoint(_methods(row))]
        for row, column in product(mine, spec["columns"]):
            plain, place = column["head"], "+".join(_methods(row))
            head = f"{config['dataset']['name']} {plain}" if len(names) > 1 else plain
            rows[place], heads[head] = row["name"], None
            numbers: dict[str, float] = {}
            for method in _methods(row):
                at = made["fingerprints"].get(method), column["objective"]
                numbers |= _read(column["read"], groups.get(at))
                published = (printed.get(method) or {}).get("cells", {}).get(plain)
                numbers |= {} if published is None else {"published": published}
            if numbers:
                cells[place, head] = numbers
    return [_table(title, *parts) for title, parts in by_title.items() if parts[0]]


def _read(read: str, group: Any) -> dict[str, float]:
    """Value and bounds of one cell, nothing where there is none."""
    name, at, fraction = read.partition("@")
    if group is None or not group.summary["n"]:
        return {}
    summary = group.summary
    if at and name in group.curves:
        band, x = group.curves[name], float(fraction)
        sides = {"value": band.mean_G, "low": band.low_G, "high": band.high_G}
        return {k: float(np.interp(x, group.fraction_G, y_G)) for k, y_G in sides.items()}
    if summary.get(name) is None:
        return {}
    sides = {"value": name, "low": f"{name}_low", "high": f"{name}_high"}
    return {k: float(summary[column]) for k, column in sides.items() if column in summary}


def _table(
    title: str, rows: Mapping[str, str], heads: Mapping[str, None], cells: Cells, sources: Sequence
) -> Table:
    records = [
        {"method": name}
        | {
            f"{head}{'' if side == 'value' else f' {side}'}": number
            for head in heads
            for side, number in cells.get((method, head), {}).items()
        }
        for method, name in rows.items()
    ]
    source = next((source for source in sources if source), "")
    return Table(
        heads=["method", *heads],
        rows=[
            [name, *(_cell(cells.get((method, head), {})) for head in heads)]
            for method, name in rows.items()
        ],
        title=title + (f"; in parentheses {source}" if source else ""),
        records=records,
    )


def _cell(numbers: Mapping[str, float]) -> str:
    """Ours with its interval, what the paper prints in parentheses."""
    text = f"{numbers['value']:.4f}" if "value" in numbers else "-"
    if "low" in numbers:
        text += f" [{numbers['low']:.3f}, {numbers['high']:.3f}]"
    return text + (f" ({numbers['published']:.4f})" if "published" in numbers else "")


def _methods(row: Mapping[str, Any]) -> list[str]:
    return [row["method"]] if isinstance(row["method"], str) else list(row["method"])


def _is_fraction(text: str) -> bool:
    try:
        return 0 <= float(text) <= 1
    except ValueError:
        return False
