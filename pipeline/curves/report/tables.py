"""Format the tables that accompany the main table, for the report and `<out>/tables`."""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import pyarrow.compute as pc

from ...analysis.report.document import AnyBlock, Output, TableBlock, Text
from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.tables import (
    Table,
    explain_radius,
    format_image_count,
    format_interval,
    format_number,
    format_summary_mean,
)
from ...core.system.counts import join_words
from ...studies.base.titles import LABEL_HEADINGS, find_varying_labels
from ..analysis.aggregate import CurvesAggregate
from ..analysis.comparisons import Row
from ..analysis.curve_readout import AREA_BUDGETS_PERCENT, SMALL_AREA_PERCENT
from ..analysis.curve_sums import AUC_NAMES, HIGHEST_COLUMNS, REMOVAL_COLUMNS
from ..analysis.magnitudes import build_magnitudes_note, mark_magnitudes
from ..analysis.scored_rows import GroupLabels
from ..analysis.summaries import Summary
from .best_method import format_more_images
from .paper_tables import PaperTableBlock, build_paper_tables
from .table_columns import TableColumns, name_metric

_BuildTable = Callable[[CurvesAggregate, Sequence[Summary]], Table | None]

MORE_IMAGES_NOTE = "The numbers of more images assume that the true difference is the measured one."


def build_further_blocks(aggregate: CurvesAggregate, taken: Iterable[str]) -> dict[str, AnyBlock]:
    """Build the remaining files of `<out>/tables`. A paper's table avoids the `taken` stems."""
    summaries = [group.summary for group in aggregate.groups]
    tables = {
        "highest_confidence": build_confidence_table(aggregate, summaries),
        "changes": build_changes_table(aggregate, summaries),
        "comparisons": build_comparison_table(aggregate),
    }
    blocks: dict[str, AnyBlock] = {
        x: TableBlock(table, Output.FILES) for x, table in tables.items() if table
    }
    paper_tables = build_paper_tables(aggregate)
    stems = slugify_distinctly(paper_tables, taken=[*taken, *blocks])
    for stem, (title, table) in zip(stems, paper_tables.items(), strict=True):
        blocks[stem] = PaperTableBlock(table, Output.FILES | Output.PAGE, heading=title)
    files = join_words([f"tables/{stem}.txt" for stem in stems]) if stems else ""
    sources = format_published_sources(summaries)
    lines = [
        files and f"The results in the layout of the paper are in {files}.",
        sources and f"published: {sources}",
    ]
    return blocks | {"published": Text("\n".join(filter(None, lines)), Output.TERMINAL)}


def _name_measure(summary: Summary) -> str:
    """Name the value of a row of summary.parquet, as in `AUC over patches`."""
    name = AUC_NAMES.get(summary["measure"]) or summary["measure"]
    return f"{name} over {over}" if (over := summary.get("scored_over")) else name


def list_marked_measures(aggregate: CurvesAggregate, summaries: Iterable[Summary]) -> str:
    """Build the note on those measures of some summaries that read magnitudes, if any do."""
    return build_magnitudes_note(aggregate.styles, ((_name_measure(x), x) for x in summaries))


def list_marked_curves(aggregate: CurvesAggregate) -> str:
    """Build the same note for the charts of mean curves."""
    drawn = (group.summary for group in aggregate.groups if any(group.iter_mean_curves()))
    return list_marked_measures(aggregate, drawn)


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
            published = (summary.get(f"published_{x}", math.nan) for x in HIGHEST_COLUMNS)
            cells = [format_number(value, ".4f") for value in published]
            rows.append([f"{summary['title']}, published", *cells, "-"])
    headings = ["method", *(f"within {budget} %" for budget in AREA_BUDGETS_PERCENT), "images"]
    title = "highest confidence within a fraction of the area"
    note = f"{explain_radius(aggregate.confidence)} {list_marked_measures(aggregate, summaries)}"
    return Table(headings, rows, title, note=note.strip())


def build_changes_table(aggregate: CurvesAggregate, summaries: Sequence[Summary]) -> Table | None:
    """Build the table of how far insertion restores an answer, and how soon deletion changes it.

    The answer is the model output that is explained, such as a class, a box or a mask. The table is
    None if the run explains only classes.
    """
    if not any(settings.stored.answer for settings in aggregate.settings.values()):
        return None
    by_fingerprint: dict[str, dict[str, Summary]] = {}
    for summary in summaries:
        by_fingerprint.setdefault(summary["fingerprint"], {})[summary["objective"]] = summary
    rows = []
    for by_objective in by_fingerprint.values():
        insertion = by_objective.get("insertion", {})
        deletion = by_objective.get("deletion", {})
        rows.append(
            [
                next(iter(by_objective.values()))["title"],
                format_summary_mean(insertion, "highest_100"),
                *(format_summary_mean(deletion, column) for column in REMOVAL_COLUMNS),
                str(deletion.get("n_removed", "-")),
            ]
        )
    small_area_heading = f"{SMALL_AREA_PERCENT} % is enough"
    headings = ["method", "highest value", "least area removed", small_area_heading, "images"]
    note = f"{explain_radius(aggregate.confidence)} {list_marked_curves(aggregate)}"
    return Table(headings, rows, title="what changes the answer", note=note.strip())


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
        named = {**first, "judge": aggregate.names[first["fingerprint"]].metric}
        labels = [str(named.get(column) or "-") for column in label_columns]
        labels += [first["objective"], first["measure"]]
        rows.append([first["against"], *labels, "reference", "-", "-", "-", "-", "-"])
        rows += [_format_comparison(comparison, labels) for comparison in group_comparisons]
    headings = ["method", *(LABEL_HEADINGS[column] for column in label_columns)]
    headings += ["objective", "measure", "verdict", "difference", "better/worse", "dz"]
    headings += ["more images", "images"]
    compared = {row[x] for row in comparisons for x in ("fingerprint", "against_fingerprint")}
    summaries = (x.summary for x in aggregate.groups if x.summary["fingerprint"] in compared)
    note = f"{MORE_IMAGES_NOTE} {list_marked_measures(aggregate, summaries)}".rstrip()
    return Table(headings, rows, title="image by image, against the reference", note=note)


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


def _format_comparison(comparison: Row, labels: Sequence[str]) -> list[str]:
    """Return the table cells for one row of comparisons.parquet, including its group's labels."""
    return [
        comparison["method"] + (" (own masking)" if comparison["own_masking"] else ""),
        *labels,
        comparison["verdict"],
        format_interval(comparison, "difference", "+.3f"),
        f"{comparison['better']}/{comparison['worse']}",
        format_number(comparison["cohens_dz"], "+.2f"),
        format_more_images(comparison),
        str(comparison["n"]),
    ]


def _format_highest(summary: Summary, budget: int) -> str:
    """Format the highest confidence within a budget, with the number of images that missed it."""
    text = format_summary_mean(summary, f"highest_{budget}")
    n_missed = summary[f"missed_{budget}"]
    return f"{text} ({n_missed} missed)" if n_missed else text
