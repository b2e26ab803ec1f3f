"""Say where methods win and lose against a reference, or against their previous versions."""

import math
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

from ...analysis.report.document import AnyBlock, Output, TableBlock, Text
from ...analysis.report.tables import Table, format_interval, wrap_text
from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...attribution.metrics.direction import MORE_IS_BETTER
from ...core.system.counts import format_count, join_words
from ..analysis.aggregate import TableAggregate
from ..analysis.differences import Contrast, Difference, Extreme
from ..analysis.edits import Edit
from .marks import ARROWS, OPTIMISED_MARK
from .metric_table import MetricTable
from .table_columns import TableColumn, TableColumns

SCREEN_ROWS = 12
"""The rows of all tables in the terminal together."""
REPORT_ROWS = 40
"""The rows of one method in the report."""
MAX_SCREEN_METHODS = 4
MAX_LISTED = 3
MAX_NAME_LENGTH = 24
ALL_IMAGES = "all images"
ESTIMATES_NOTE = (
    "Single images are not ranked by estimated values. To list the largest wins and losses, repeat "
    "the run with curve_points=null, which reuses the stored orders."
)


def iter_methods(columns: TableColumns) -> Iterator[tuple[MetricTable, list[Contrast]]]:
    """Yield the contrasts of each method of each table."""
    for table in columns.tables.values():
        own = (contrast for contrast in columns.aggregate.contrasts if contrast.grid is table.grid)
        for _, contrasts in groupby(own, key=lambda contrast: contrast.method.title):
            yield table, list(contrasts)


def select_first_metric(aggregate: TableAggregate, contrasts: Sequence[Contrast]) -> list[Contrast]:
    """Keep the columns of the first metric that no method has optimised, if there is one."""
    optimised = {_identify_metric(x) for x in aggregate.contrasts if x.is_optimised}
    fair = [x for x in contrasts if _identify_metric(x) not in optimised] or contrasts
    return [x for x in fair if _identify_metric(x) == _identify_metric(fair[0])]


def select_ranking_metric(
    aggregate: TableAggregate, contrasts: Sequence[Contrast]
) -> list[Contrast]:
    """Keep the columns by which single images are listed and drawn."""
    return select_first_metric(aggregate, [x for x in contrasts if x.wins is not None])


def format_differences(columns: TableColumns) -> list[str]:
    """Format the paired differences for the terminal, with one metric and a few groups."""
    aggregate, methods = columns.aggregate, list(iter_methods(columns))[:MAX_SCREEN_METHODS]
    if not methods:
        return []
    n_extremes = max(1, MAX_LISTED // len(methods))
    lines: list[dict[str, str]] = []
    findings, extremes = [], []
    labels = list(dict.fromkeys(table.label for table, _ in methods if table.label))
    for table, contrasts in methods:
        name = table.name_method(contrasts[0].method)
        name += f" [{labels.index(table.label) + 1}]" if table.label else ""
        first = select_first_metric(aggregate, contrasts)
        heads, rows = _lay_out(table, first, SCREEN_ROWS // len(methods) - 1)
        rows[0][0] = f"{name}, {ALL_IMAGES}"
        rows[1:] = [[f"  {group}", *cells] for group, *cells in rows[1:]]
        lines += [dict(zip(heads, row, strict=True)) for row in rows]
        others = [x for x in contrasts if not x.is_optimised and x not in first]
        findings += _describe_further_columns(table, name, others)
        sentences = _describe_extremes(table, name, contrasts, n_extremes)
        extremes += sentences if len(methods) <= MAX_SCREEN_METHODS // 2 else sentences[:1]
    heads = list(dict.fromkeys(head for line in lines for head in line))
    rows = [[line.get(head, "") for head in heads] for line in lines]
    references = join_words([table.name_method(own[0].reference) for table, own in methods])
    title = f"Differences from {references}, image by image"
    more = "The report and tables/differences.csv have all methods, metrics and groups."
    sentences = [f"[{number}] is {label}." for number, label in enumerate(labels, start=1)]
    sentences += [*findings, *dict.fromkeys(extremes), f"{_describe_intervals(aggregate)} {more}"]
    return [Table(heads, rows, title).to_text(), "\n".join(map(wrap_text, sentences))]


def build_difference_blocks(columns: TableColumns) -> dict[str, AnyBlock]:
    """Build tables/differences, and the page's table of all metrics for each method.

    They name images and groups, so no tracker gets them.
    """
    blocks: dict[str, AnyBlock] = {}
    for number, (table, contrasts) in enumerate(iter_methods(columns), start=1):
        heads, rows = _lay_out(table, contrasts, REPORT_ROWS)
        name = table.name_method(contrasts[0].method)
        legend = f"{table.subject} {_describe_intervals(columns.aggregate)}"
        if any(contrast.is_optimised for contrast in contrasts):
            legend += f" {OPTIMISED_MARK} marks a curve that one of the methods has optimised."
        heading = f"{_name_pair(table, contrasts[0])}, image by image"
        blocks[f"differences/{number}"] = TableBlock(
            Table(heads, rows, legend), Output.PAGE, heading=heading
        )
        sentences = "\n".join(_describe_extremes(table, name, contrasts, MAX_LISTED))
        blocks[f"differences/{number}/extremes"] = Text(sentences, Output.PAGE)
    if blocks:
        blocks["differences"] = TableBlock(_build_file_table(columns), Output.FILES)
    return blocks


def _build_file_table(columns: TableColumns) -> Table:
    """Build tables/differences, with one row for each method, metric and group."""
    aggregate, rows, records = columns.aggregate, [], []
    for table, contrasts in iter_methods(columns):
        for contrast in contrasts:
            names = [_name_pair(table, contrast), _name_column(table, contrast)]
            labels = _list_labels(table, contrast) | {"by": aggregate.options.by}
            for difference in (contrast.overall, *contrast.groups):
                group = difference.group or ALL_IMAGES
                rows.append([*names, group, str(difference.n), _format_difference(difference)])
                records.append(labels | _list_values(difference))
    heads = ["methods", "metric", aggregate.options.by or "", "images", "difference"]
    return Table(heads, rows, _describe_intervals(aggregate), records)


def list_extremes(columns: TableColumns) -> list[dict[str, Any]]:
    """Return the rows of extremes.parquet."""
    return [
        _list_labels(table, contrast)
        | {"kind": kind, "rank": rank, **describe_image(columns.aggregate, extreme)}
        | {"value": extreme.value, "against_value": extreme.reference_value}
        | {"difference": extreme.value - extreme.reference_value}
        for table, contrasts in iter_methods(columns)
        for contrast in contrasts
        for kind, extremes in (("win", contrast.wins), ("loss", contrast.losses))
        for rank, extreme in enumerate(extremes or (), start=1)
    ]


def describe_image(aggregate: TableAggregate, extreme: Extreme) -> dict[str, str]:
    """Return the data set, the shard and the key of an image."""
    rows = aggregate.stored_rows.rows
    return {name: rows[name][extreme.row].as_py() for name in IMAGE_COLUMNS}


def list_named_images(columns: TableColumns) -> list[tuple[str, ...]]:
    """Return the images that the report's sentences name, so that its gallery can show them."""
    return [
        tuple(describe_image(columns.aggregate, extreme).values())
        for _, contrasts in iter_methods(columns)
        for contrast in select_ranking_metric(columns.aggregate, contrasts)
        for extremes in (contrast.wins, contrast.losses)
        for extreme in (extremes or ())[:MAX_LISTED]
    ]


def _identify_metric(contrast: Contrast) -> tuple[str, str | None]:
    return contrast.column.metric, contrast.column.labels.judge


def _name_pair(table: MetricTable, contrast: Contrast) -> str:
    names = " minus ".join(map(table.name_method, (contrast.method, contrast.reference)))
    return f"{names} ({table.label})" if table.label else names


def _name_column(table: MetricTable, contrast: Contrast) -> str:
    title = table.titles[contrast.index] + ARROWS[contrast.column.sign]
    return title + f" {OPTIMISED_MARK}" * contrast.is_optimised


def _list_labels(table: MetricTable, contrast: Contrast) -> dict[str, Any]:
    return {
        "setup": table.label,
        "method": contrast.method.title,
        "against": contrast.reference.title,
        "metric": contrast.column.metric,
        "objective": contrast.column.objective or "",
        "column": contrast.column.record_name,
        "more_is_better": MORE_IS_BETTER[contrast.column.sign],
        "optimised": contrast.is_optimised,
    }


def _list_values(difference: Difference) -> dict[str, Any]:
    return {
        "group": difference.group,
        "n": difference.n,
        "difference": difference.mean,
        "difference_low": difference.low,
        "difference_high": difference.high,
        "verdict": difference.verdict,
    }


def _format_difference(difference: Difference) -> str:
    text = format_interval(_list_values(difference), "difference", "+.3f")
    return f"{text} {difference.verdict}" if difference.is_significant else text


def _lay_out(
    table: MetricTable, contrasts: Sequence[Contrast], n_groups: int
) -> tuple[list[str], list[list[str]]]:
    """Return the headings and the rows of a table of groups by columns."""
    by_group = [{x.group: x for x in (own.overall, *own.groups)} for own in contrasts]
    chosen = _choose_groups(contrasts, n_groups)
    rows = []
    for group in (None, *chosen):
        differences = [own.get(group) for own in by_group]
        name = ALL_IMAGES if group is None else _shorten(group)
        n_images = max(difference.n for difference in differences if difference)
        cells = [_format_difference(x) if x else "-" for x in differences]
        rows.append([name, f"{n_images:,}", *cells])
    if n_hidden := len(set[str | None]().union(*by_group)) - len(rows):
        rows.append([format_count(n_hidden, "more groups"), *[""] * (len(contrasts) + 1)])
    titles = (_name_column(table, contrast).replace(", ", ",\n") for contrast in contrasts)
    return [table.aggregate.options.by or "", "images", *titles], rows


def _choose_groups(contrasts: Sequence[Contrast], limit: int) -> list[str]:
    """Return all groups in their order, or else the clearest, from the best to the worst.

    Significant groups come first, and then those with the most images, because the means of small
    groups are the most extreme by chance.
    """
    priorities: dict[str, tuple[float, int]] = {}
    leads: dict[str, float] = {}
    for contrast in contrasts:
        for difference in contrast.groups:
            name = str(difference.group)
            margin = max(difference.low, -difference.high) if difference.is_significant else 0
            priorities[name] = max(priorities.get(name, (0, 0)), (margin, difference.n))
            leads.setdefault(name, contrast.column.sign * difference.mean)
    if len(leads) <= limit + 1:
        return list(leads)
    clearest = sorted(priorities, key=priorities.__getitem__, reverse=True)[:limit]
    return sorted(clearest, key=leads.__getitem__, reverse=True)


def _describe_further_columns(
    table: MetricTable, name: str, contrasts: Sequence[Contrast]
) -> list[str]:
    """Name the significant groups of the columns that the terminal does not show."""
    findings = []
    for contrast in contrasts:
        parts = []
        for verdict in ("better", "worse"):
            names = [str(x.group) for x in contrast.groups if x.verdict == verdict]
            n_groups = len(names)
            names = [f"{table.aggregate.options.by} {_shorten(group)}" for group in names]
            if n_groups > MAX_LISTED:
                names = [format_count(n_groups, "groups")]
            parts += [f"{verdict} for {join_words(names)}"] * bool(names)
        if parts:
            findings.append(f"In {table.titles[contrast.index]}, {name} is {' but '.join(parts)}.")
    return findings


def _describe_extremes(
    table: MetricTable, name: str, contrasts: Sequence[Contrast], limit: int
) -> list[str]:
    """List the images with the largest wins and losses."""

    def list_images(extremes: Iterable[Extreme]) -> str:
        texts = (
            f"{describe_image(table.aggregate, x)['key']} ({x.value - x.reference_value:+.3f})"
            for x in list(extremes)[:limit]
        )
        return ", ".join(texts) or "none"

    sentences = [
        f"The largest wins of {name} in {table.titles[contrast.index]}: "
        f"{list_images(contrast.wins or ())}. Losses: {list_images(contrast.losses or ())}."
        for contrast in select_ranking_metric(table.aggregate, contrasts)
    ]
    is_estimated = any(
        contrast.column.is_estimate for contrast in select_first_metric(table.aggregate, contrasts)
    )
    return sentences + [ESTIMATES_NOTE] * is_estimated


def _describe_intervals(aggregate: TableAggregate) -> str:
    """Say what the intervals cover."""
    differences = [x for contrast in aggregate.contrasts for x in contrast.groups]
    level = f"{aggregate.confidence * 100:g}%"
    text = f"The intervals of all images have {level} confidence for each metric."
    if differences:
        text += f" Those of the groups have {level} for all groups, methods and metrics together."
    has_untested = any(math.isnan(difference.low) for difference in differences)
    return (
        text
        + " A group without an interval has too few images on which the methods differ."
        * has_untested
    )


def _shorten(name: str) -> str:
    return name if len(name) <= MAX_NAME_LENGTH else f"{name[: MAX_NAME_LENGTH - 3]}..."


def build_edit_block(columns: TableColumns) -> Text:
    """Return a line for each edited method in each column."""
    lines = dict.fromkeys(  # Without a curve, both objectives give the same line.
        _describe_edit(edit, column)
        for column in columns
        for edit in columns.aggregate.edits
        if column.content.objective in (None, edit["objective"])
        if edit["fingerprint"] in column.content.fingerprints
    )
    outputs, heading = Output.SCREENS | Output.ANY_TRACKER, "Difference from the previous version"
    return Text("\n".join(lines), outputs, heading=heading, is_wrapped=False)


def _describe_edit(edit: Edit, column: TableColumn) -> str:
    interval = f" [{edit['low']:+.3f}, {edit['high']:+.3f}]" if math.isfinite(edit["low"]) else ""
    return (
        f"{column.name_method(edit['title'])}, {column.add_setup(column.title)}: "
        f"{edit['difference']:+.3f}{interval} on {format_count(edit['n'], 'images')}: "
        f"{edit['outcome']}"
    )
