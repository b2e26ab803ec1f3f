"""Format the statistics of a run as tables for the terminal, the report and `<out>/tables`.

The headings of these files are released in every format, because users' scripts may read them.
"""

import math
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple

import pyarrow.compute as pc

from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.tables import Table, format_image_count, format_interval, format_number
from ...analysis.statistics.intervals import Interval
from ...inference.game import OBJECTIVES
from ...studies.base.titles import LABEL_HEADINGS, find_varying_labels
from ..analysis.aggregate import CurvesAggregate
from ..analysis.comparison_groups import GroupLabels
from ..analysis.comparisons import Row
from ..analysis.curve_readout import AREA_BUDGETS_PERCENT, SMALL_AREA_PERCENT
from ..analysis.curve_sums import AUC_NAMES, DEFAULT_MEASURE, HIGHEST_COLUMNS, REMOVAL_COLUMNS
from ..analysis.magnitudes import build_magnitudes_note, describe_magnitudes, mark_magnitudes
from ..analysis.metric_grid import GridCell
from ..analysis.summaries import Summary
from .cells import format_sweep, name_measure
from .details import describe_added_passes
from .edits import format_edits
from .metric_table import ARROWS, PARTIAL_MEANS_NOTE, MetricTable
from .table_columns import TableColumn, TableColumns, name_metric
from .views import ResultViews

_BuildTable = Callable[[CurvesAggregate, Sequence[Summary]], Table | None]


class _Line(NamedTuple):
    """One table row: a method's results under one metric, by objective (None without curves)."""

    method: str
    metric: str
    cells: dict[str | None, GridCell]


def build_all_tables(views: ResultViews) -> dict[str, Table]:
    """Build every table that is printed and written to `<out>/tables`, by its file stem."""
    aggregate = views.aggregate
    columns = TableColumns(aggregate, views.metric_tables.values())
    tables = {
        measure: _build_measure_files(views, columns, summaries)
        for measure, summaries in group_by_measure(aggregate).items()
    }
    all_summaries = [group.summary for group in aggregate.groups]
    optional_tables = {
        "highest_confidence": build_confidence_table(aggregate, all_summaries),
        "changes": build_changes_table(aggregate, all_summaries),
        "comparisons": build_comparison_table(aggregate),
        "two_phase": build_two_phase_table(aggregate),
    }
    tables |= {name: table for name, table in optional_tables.items() if table}
    tables |= views.masking_tables
    titles_without_source = (table.title.partition(";")[0] for table in aggregate.paper_tables)
    names = slugify_distinctly(titles_without_source, taken=tables)
    return tables | dict(zip(names, aggregate.paper_tables, strict=True))


def group_by_measure(aggregate: CurvesAggregate) -> dict[str, list[Summary]]:
    """Return the summaries of all groups by the quantity that they measure."""
    summaries_by_measure: dict[str, list[Summary]] = {}
    for group in aggregate.groups:
        summaries_by_measure.setdefault(group.summary["measure"], []).append(group.summary)
    return summaries_by_measure


def list_leading_tables(tables: Collection[MetricTable]) -> list[str]:
    """Return the first paragraphs of `format_terminal_text`, which need no curve."""
    # A single table among several would pass for the whole result.
    has_conflicts = any(table.list_conflicts() for table in tables)
    return [
        table.format_text()
        for table in tables
        if table.grid.has_several_metrics or table.grid.controls or has_conflicts
    ]


def format_terminal_text(views: ResultViews, tables: Mapping[str, Table]) -> str:
    """Format the tables, the best methods and the sources of published numbers as paragraphs."""
    aggregate = views.aggregate
    if not any(settings.metric.names for settings in aggregate.settings.values()):
        # Scripts may read the released text for `judge=`, which always has both objectives.
        by_measure = group_by_measure(aggregate)
        tables = {**tables, **{name: build_measure_table(x) for name, x in by_measure.items()}}
    paragraphs = list_leading_tables(views.metric_tables.values())
    paragraphs += format_sweep(views.sweeps.values())
    paragraphs += [table.to_text() for table in tables.values()]
    if note := list_marked_measures(aggregate, (group.summary for group in aggregate.groups)):
        paragraphs.append(note)
    if aggregate.edits:
        paragraphs.append(format_edits(aggregate.edits, views.metric_tables.values()))
    if aggregate.verdicts:
        paragraphs.append("\n".join(verdict.text for verdict in aggregate.verdicts))
    paragraphs += views.leads
    if aggregate.interactions:
        paragraphs.append(
            "\n".join(f"{summary.name.title}: {summary.text}" for summary in aggregate.interactions)
        )
    if sources := format_published_sources([group.summary for group in aggregate.groups]):
        paragraphs.append(f"published: {sources}")
    return "\n\n".join(paragraphs)


def list_marked_measures(aggregate: CurvesAggregate, summaries: Iterable[Summary]) -> str:
    """Build the note on those measures of some summaries that read magnitudes, if any do."""
    return build_magnitudes_note(aggregate.styles, ((name_measure(x), x) for x in summaries))


def list_marked_curves(aggregate: CurvesAggregate) -> str:
    """Build the same note for the charts of mean curves."""
    drawn = (group.summary for group in aggregate.groups if any(group.iter_mean_curves()))
    return list_marked_measures(aggregate, drawn)


def _build_measure_files(
    views: ResultViews, columns: TableColumns, summaries: Sequence[Summary]
) -> Table:
    """Build a measure's table, whose records have both objectives even if it has no curve."""
    table, repeated = build_measure_table(summaries), views.aggregate.repeated_groups
    shown = [row for row in summaries if (row["fingerprint"], row["objective"]) not in repeated]
    if len(shown) < len(summaries) and all(row["objective"] == "insertion" for row in shown):
        once = build_measure_table(shown, ["insertion"])
        heads = [heading.removeprefix("insertion ") for heading in once.heads]
        table = replace(once, heads=heads, records=table.records)
    measure = summaries[0]["measure"]
    subject = views.aggregate.subjects[measure].text
    note = list_marked_measures(views.aggregate, summaries)
    paper = _build_paper_layout(views, columns, measure)
    return replace(table, for_paper=paper, subject=subject, note=note)


def build_measure_table(
    summaries: Sequence[Summary], objectives: Sequence[str] = OBJECTIVES
) -> Table:
    """Build a table with one row per method, and insertion and deletion side by side.

    All summaries must have the same measure. The text splits a cost by objective, and the CSV file
    has the total.
    """
    measure = summaries[0]["measure"]
    measure_name = AUC_NAMES.get(measure, measure)
    published_objectives = {
        summary["objective"] for summary in summaries if _has_published_auc([summary])
    }
    headings = ["method"]
    for objective in objectives:
        headings.append(f"{objective} {measure_name}")
        if objective in published_objectives:
            headings.append("published")

    headings += ["forwards/image", "images"]

    rows = []
    records = []
    for by_objective in _pair_objectives(summaries):
        first = next(iter(by_objective.values()))
        cells = [first["title"]]
        for objective in objectives:
            summary = by_objective.get(objective)
            cells.append(format_interval(summary, "value") if summary else "-")
            if objective in published_objectives:
                cells.append(_format_published(summary, "auc_probability") if summary else "-")
        total_cost = format_number(first["evaluations_total"], ",.0f")
        rows.append([*cells, _format_split_cost(by_objective), format_image_count(first)])
        records.append(dict(zip(headings, rows[-1], strict=True)) | {"forwards/image": total_cost})
    is_over_players = measure != DEFAULT_MEASURE and summaries[0].get("scored_over")
    title = name_measure(summaries[0]) if is_over_players else ""
    return Table(headings, rows, title, records=records)


def _build_paper_layout(views: ResultViews, all_columns: TableColumns, measure: str) -> Table:
    """Build the Markdown and LaTeX table of one measure, with a block of rows for each metric."""
    aggregate = views.aggregate
    metrics = [
        own
        for metric in all_columns.group_by_metric()
        if (own := [column for column in metric if column.content.labels.measure == measure])
    ]
    blocks = [_collect_lines(aggregate, metric) for metric in metrics]
    lines = [line for block in blocks for line in block]
    objectives = [name for name in (*OBJECTIVES, None) if any(name in x.cells for x in lines)]
    columns = [("method", [x.method + f": {x.metric}" * (len(blocks) > 1) for x in lines])]
    bold_cells = set()
    for objective in objectives:
        cells = [line.cells.get(objective, GridCell()) for line in lines]
        summaries = [cell.summary for cell in cells]
        if aggregate.quantity == "value":  # Otherwise, the marks refer to another number.
            bold_cells |= {(row, len(columns)) for row, x in enumerate(cells) if x.mark == "best"}
        arrow = ARROWS[sum({aggregate.get_sign(summary) for summary in summaries if summary})]
        heading = " ".join(filter(None, [objective, AUC_NAMES.get(measure, measure)]))
        heading += arrow + mark_magnitudes(summaries)
        columns.append((heading, [_format_optional_interval(x, "value") for x in summaries]))
        if objective and _has_published_auc(summaries):
            columns.append(
                ("published", [_format_published(x, DEFAULT_MEASURE) for x in summaries])
            )
    firsts = [next(iter(line.cells.values())).summary for line in lines]
    columns += [
        ("forwards/image", [format_number(x["evaluations_total"], ",.0f") for x in firsts]),
        ("images", list(map(format_image_count, firsts))),
    ]
    marking = f"The best mean{' of each block' * (len(blocks) > 1)} is bold." if bold_cells else ""
    return Table(
        [heading for heading, _ in columns],
        [list(row) for row in zip(*(texts for _, texts in columns), strict=True)],
        _format_caption(views, metrics, lines, marking),
        bold_cells=bold_cells,
        ruled_rows=list(accumulate(map(len, blocks[:-1]))),
    )


def _collect_lines(aggregate: CurvesAggregate, metric: Sequence[TableColumn]) -> list[_Line]:
    """Return one table row for each method under a metric, sorted from best to worst."""
    title = metric[0].add_setup(name_metric(metric))
    lines: dict[str, _Line] = {}
    for column in metric:
        for name, _, cell in column.rows:
            line = lines.setdefault(cell.summary["fingerprint"], _Line(name, title, {}))
            line.cells[column.content.objective] = cell

    def get_sort_key(line: _Line) -> tuple[bool, bool, float]:
        """Put methods without insertion after the others, and failed methods last."""
        summary = line.cells.get("insertion", next(iter(line.cells.values()))).summary
        signed_value = aggregate.get_sign(summary) * summary["value"]
        return math.isnan(signed_value), "insertion" not in line.cells, -signed_value

    return sorted(lines.values(), key=get_sort_key)


def _format_caption(
    views: ResultViews,
    metrics: Sequence[Sequence[TableColumn]],
    lines: Sequence[_Line],
    marking: str,
) -> str:
    """Describe the metric, the marks and the cost in the table of one measure."""
    cells = [cell for line in lines for cell in line.cells.values()]
    summaries = [cell.summary for cell in cells]
    measure, tables = summaries[0]["measure"], views.metric_tables.values()
    titles = (re.sub(", (.*)", r" (\1)", name_metric(metric)) for metric in metrics)
    sentences = [
        f"Mean {' or '.join(dict.fromkeys(titles))} with "
        f"{100 * views.aggregate.confidence:g}% confidence intervals.",
        marking,
        describe_magnitudes(views.aggregate.styles, summaries),
        "Only a method that beats all controls can be bold." * any(x.is_weak for x in cells),
        "The forward passes are those of the explanation, without its scoring.",
        describe_added_passes(views.aggregate.styles, summaries),
        PARTIAL_MEANS_NOTE * any(cell.n_failed for cell in cells),
        *(note for table in tables for note in table.list_conflicts(measure)),
    ]
    return " ".join(filter(None, sentences))


def _format_split_cost(by_objective: Mapping[str, Summary]) -> str:
    """Format the passes of a method's first order, followed by those of a separate second order."""
    first, *others = by_objective.values()
    text = format_number(first["evaluations"], ",.0f")
    if others and first["evaluations_total"] > first["evaluations"]:
        text += f" (+{others[0]['evaluations']:,.0f} for {others[0]['objective']})"
    return text


def split_by_metric(
    aggregate: CurvesAggregate, columns: TableColumns, build: _BuildTable
) -> list[Table]:
    """Build a table once for each metric that has values in it, with the metric as its title."""
    tables = []
    for metric in columns.group_by_metric():
        summaries = [x.summary | {"title": name} for y in metric for name, _, x in y.rows]
        if any(column.content.objective for column in metric) and (
            table := build(aggregate, summaries)
        ):
            rows = [row for row in table.rows if set(row[1:-1]) != {"-"}]
            title = metric[0].add_setup(name_metric(metric)) + mark_magnitudes(summaries)
            tables += [replace(table, rows=rows, title=title, note="")] * bool(rows)
    return tables


def build_confidence_table(
    aggregate: CurvesAggregate, summaries: Sequence[Summary]
) -> Table | None:
    """Build the table of the highest confidence within each area budget.

    It is None unless the run explains classes other than the prediction, or only wrong predictions.
    """
    summaries = [summary for summary in summaries if "highest_100" in summary]
    index = aggregate.stored_rows.rows
    explains_other_class = pc.any(pc.not_equal(index["target"], index["prediction"])).as_py()
    has_only_mistakes = any(summary["subset"] == "wrong" for summary in summaries)
    if not summaries or not (explains_other_class or has_only_mistakes):
        return None
    rows = []
    for summary in summaries:
        cells = [_format_highest(summary, budget) for budget in AREA_BUDGETS_PERCENT]
        rows.append([summary["title"], *cells, format_image_count(summary)])
        if any(f"published_{column}" in summary for column in HIGHEST_COLUMNS):
            cells = [_format_published(summary, column) for column in HIGHEST_COLUMNS]
            rows.append([f"{summary['title']}, published", *cells, "-"])
    headings = ["method", *(f"within {budget} %" for budget in AREA_BUDGETS_PERCENT), "images"]
    title = "highest confidence within a fraction of the area"
    return Table(headings, rows, title, note=list_marked_measures(aggregate, summaries))


def build_changes_table(aggregate: CurvesAggregate, summaries: Sequence[Summary]) -> Table | None:
    """Build the table of how far insertion restores an answer, and how soon deletion changes it.

    The answer is the model output that is explained, such as a class, a box or a mask. The table is
    None if the run explains only classes.
    """
    if not any(settings.stored.answer for settings in aggregate.settings.values()):
        return None
    rows = []
    for by_objective in _pair_objectives(summaries):
        insertion = by_objective.get("insertion", {})
        deletion = by_objective.get("deletion", {})
        rows.append(
            [
                next(iter(by_objective.values()))["title"],
                _format_optional_interval(insertion, "highest_100"),
                *(_format_optional_interval(deletion, column) for column in REMOVAL_COLUMNS),
                str(deletion.get("n_removed", "-")),
            ]
        )
    small_area_heading = f"{SMALL_AREA_PERCENT} % is enough"
    headings = ["method", "highest value", "least area removed", small_area_heading, "images"]
    return Table(
        headings, rows, title="what changes the answer", note=list_marked_curves(aggregate)
    )


def build_comparison_table(aggregate: CurvesAggregate) -> Table | None:
    """Build the table of paired differences between each method and a reference.

    The reference is the method of the option `against`, or else the best method. The table is None
    if no methods can be compared.
    """
    all_comparisons = aggregate.comparisons.comparisons
    comparisons = [row for row in all_comparisons if not row["chosen"]] or all_comparisons
    if not comparisons:
        return None
    label_columns = find_varying_labels(comparisons)
    comparisons_by_group: dict[GroupLabels, list[Row]] = {}
    for comparison in comparisons:
        comparisons_by_group.setdefault(GroupLabels.from_row(comparison), []).append(comparison)

    rows = []
    for group_comparisons in comparisons_by_group.values():
        first = group_comparisons[0]
        row_ids = {(row["fingerprint"], row["objective"]) for row in group_comparisons}
        if (
            row_ids | {(first["against_fingerprint"], first["objective"])}
            <= aggregate.repeated_groups
        ):
            continue
        labels = [str(first.get(column) or "-") for column in label_columns]
        labels += [first["objective"], first["measure"]]
        rows.append([first["against"], *labels, "reference", "-", "-", "-", "-", "-"])
        rows += [_format_comparison(comparison, labels) for comparison in group_comparisons]
    headings = ["method", *(LABEL_HEADINGS[column] for column in label_columns)]
    headings += ["objective", "measure", "verdict", "difference", "better/worse", "dz"]
    headings += ["more images", "images"]
    compared = {row[x] for row in comparisons for x in ("fingerprint", "against_fingerprint")}
    summaries = (x.summary for x in aggregate.groups if x.summary["fingerprint"] in compared)
    note = list_marked_measures(aggregate, summaries)
    return Table(headings, rows, title="image by image, against the reference", note=note)


def build_two_phase_table(aggregate: CurvesAggregate) -> Table | None:
    """Build the table of the estimates that the options `cheap` and `exact` request, if any."""
    rows = []
    for estimate in aggregate.comparisons.two_phase:
        title = estimate["exact"]
        if estimate["against"] is not None:
            title += f" - {estimate['against']}"
        mean = Interval(estimate["mean"], estimate["low"], estimate["high"]).to_columns("mean")
        rows.append(
            [
                title,
                estimate["cheap"],
                estimate["objective"],
                estimate["measure"],
                format_interval(mean, "mean"),
                format_interval(estimate, "alone"),
                str(estimate["n"]),
                str(estimate["n"] + estimate["others"]),
            ]
        )
    headings = ["exact", "cheap", "objective", "measure", "of all images", "of its own alone"]
    headings += ["exact on", "images"]
    measures = {estimate["measure"] for estimate in aggregate.comparisons.two_phase}
    summaries = (x.summary for x in aggregate.groups if x.summary["measure"] in measures)
    note = list_marked_measures(aggregate, summaries)
    return Table(headings, rows, title="two-phase estimate", note=note) if rows else None


def build_two_phase_view(aggregate: CurvesAggregate, columns: TableColumns) -> Table | None:
    """Give the two-phase estimates the names and the headings of the report."""
    if not (table := build_two_phase_table(aggregate)):
        return None
    rows = []
    for estimate, row in zip(aggregate.comparisons.two_phase, table.rows, strict=True):
        column = columns.find(estimate)
        names = map(column.name_method, filter(None, [estimate["exact"], estimate["against"]]))
        labels = [" minus ".join(names), column.name_method(estimate["cheap"])]
        rows.append([column.add_setup(column.title), *labels, *row[4:]])
    headings = ["metric", "exact method", "cheap method", "estimate for all images"]
    headings += ["mean of its own images", "its own images", "all images"]
    return replace(table, heads=headings, rows=rows)


def format_published_sources(summaries: Sequence[Summary]) -> str:
    """Cite the sources of the published numbers, with their methods if there are several."""
    titles_by_source: dict[str, list[str]] = {}
    for summary in summaries:
        if source := summary.get("published_source"):
            titles_by_source.setdefault(source, []).append(summary["title"])
    if len(titles_by_source) <= 1:
        return next(iter(titles_by_source), "")
    return "; ".join(
        f"{source} ({', '.join(dict.fromkeys(titles))})"
        for source, titles in titles_by_source.items()
    )


def _pair_objectives(summaries: Sequence[Summary]) -> list[dict[str, Summary]]:
    """Return for each fingerprint its summaries by objective."""
    by_fingerprint: dict[str, dict[str, Summary]] = {}
    for summary in summaries:
        by_fingerprint.setdefault(summary["fingerprint"], {})[summary["objective"]] = summary
    return list(by_fingerprint.values())


def _format_comparison(comparison: Row, labels: Sequence[str]) -> list[str]:
    """Return the table cells for one row of comparisons.parquet, including its group's labels."""
    more_images = comparison["more_images"]
    return [
        comparison["method"] + (" (own masking)" if comparison["own_masking"] else ""),
        *labels,
        comparison["verdict"],
        format_interval(comparison, "difference", "+.3f"),
        f"{comparison['better']}/{comparison['worse']}",
        format_number(comparison["cohens_dz"], "+.2f"),
        "-" if more_images is None else f"{more_images:,}",
        str(comparison["n"]),
    ]


def _format_highest(summary: Summary, budget: int) -> str:
    """Format the highest confidence within a budget, with the number of images that missed it."""
    text = format_interval(summary, f"highest_{budget}")
    n_missed = summary[f"missed_{budget}"]
    return f"{text} ({n_missed} missed)" if n_missed else text


def _format_optional_interval(summary: Summary, column: str) -> str:
    """Format a mean with its interval, or return a dash if the summary lacks the column."""
    return format_interval(summary, column) if column in summary else "-"


def _has_published_auc(summaries: Sequence[Summary]) -> bool:
    """Return whether any of the summaries has a published AUC."""
    return any("published_auc_probability" in summary for summary in summaries)


def _format_published(summary: Summary, column: str) -> str:
    """Format the published value of a column with four decimals as papers do, or as a dash."""
    return format_number(summary.get(f"published_{column}", math.nan), ".4f")
