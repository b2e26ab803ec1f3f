"""Present a sweep as methods by cells, and as differences between its models."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.tables import (
    Record,
    Table,
    explain_radius,
    format_mean,
    format_number,
    format_wide_table,
    wrap_text,
)
from ...analysis.statistics.intervals import Estimate
from ...attribution.methods.pairs.details import SHARES
from ...core.system.counts import format_count, join_words
from ...runtime.sweep.definition import get_group_name
from ..analysis.aggregate import CurvesAggregate, TableAggregate
from ..analysis.cells import Cell, MethodPair, MetricRankings, Ranking
from ..analysis.curve_sums import AUC_NAMES
from ..analysis.magnitudes import describe_magnitudes, mark_magnitudes
from ..analysis.marks import Mark
from ..analysis.model_differences import ModelComparison
from ..analysis.summaries import Summary
from .column_titles import build_column_titles

MAX_LISTED = 3
MAX_WIDE_CELLS = 5
"""With more cells, a paper's table has each interval below its mean."""
CONTROL_ROW = "best control"
TEXT_MARKS = {"best": "*", "tie": "~", None: ""}
OPTIMISED_MARK = "†"
OPTIMISED_NOTE = f"{OPTIMISED_MARK} marks a curve that the method's search has optimised."
UNRANKED_NOTE = "Its column has no best method."
MIXED_RULES_NOTE = "A column that mixes earlier and present rules has no best method."
ARROWS = {1: " ↑", -1: " ↓", 0: ""}
QUANTITY_STYLES = {
    "lead": ("lead over random", "z.3f"),
    "needed": ("patches needed", "z.1f"),
    "insertion_saving": ("patches saved in insertion", "z.1f"),
    "deletion_saving": ("patches saved in deletion", "z.1f"),
    **{name: (title, "z.0%") for name, title in SHARES.items()},
}


class SweepView(NamedTuple):
    """A table, which may have no rows, and the paragraphs that say what it shows.

    Attributes:
        n_label_columns: The columns that name a row. They are repeated if the table is too wide
            for the terminal.
        fingerprints: The rows behind the table.
    """

    heading: str
    table: Table
    paragraphs: Sequence[str]
    n_label_columns: int = 2
    fingerprints: Collection[str] = ()


def number_stems[Item](stem: str, items: Iterable[Item]) -> dict[str, Item]:
    """Return numbered file names without extensions, such as `results` and `results_2`."""
    return {stem if i == 1 else f"{stem}_{i}": item for i, item in enumerate(items, start=1)}


def combine_marks(marks: Iterable[Mark | None]) -> Mark | None:
    """Return the mark of a line that stands for several controls, so that it hides no tie."""
    found = set(marks)
    return "best" if "best" in found else "tie" if "tie" in found else None


def explain_marks(marks: Collection[Mark | None], *, is_text: bool) -> list[str]:
    """Return the legend of those marks that a table has."""
    if "tie" not in marks:
        return ["* is the best." if is_text else "The best is bold."] * ("best" in marks)
    if is_text:
        return ["* is the best, and ~ cannot be told from it."]
    return ["The best is bold, and underlined methods cannot be told from it."]


def has_one_ranking(aggregate: TableAggregate) -> bool:
    """Check whether all cells share one ranking, because a sweep changes only the methods."""
    options = (name for cell in aggregate.cell_index.fingerprints for name, _ in cell)
    return all(get_group_name(name) == "methods" for name in options)


def build_cell_views(aggregate: CurvesAggregate) -> dict[str, SweepView]:
    """Build the methods by cells for each metric, by file stem. Without a sweep, there are none."""
    metrics = aggregate.metric_rankings
    stems = ["cells", *slugify_distinctly(f"cells {x.metric}" for x in metrics[1:])]
    views: dict[str, SweepView] = {}
    for stem, metric in zip(stems, metrics, strict=False):
        view = _build_cell_view(aggregate, metric)
        table = view.table
        if not views and aggregate.cells:  # Programs read the first metric of every cell here.
            table = replace(table, records=_list_records(aggregate.cell_rankings))
        if all(table.note not in earlier.table.title for earlier in views.values()):
            # A page or a terminal shows only the titles, and needs each note once.
            table = replace(table, title=f"{table.title} {table.note}".strip(), note="")
        views[stem] = view._replace(table=table)
    return views


def list_cell_records(aggregate: CurvesAggregate) -> list[Record]:
    """Return the unformatted values of the methods by cells, for all metrics."""
    return [
        {"metric": metric.metric, **record}
        for metric in aggregate.metric_rankings
        for record in _list_records(metric.rankings, has_curve=metric.has_curve)
    ]


def build_model_views(aggregate: CurvesAggregate) -> dict[str, SweepView]:
    """Build the differences between the models of a sweep, by file stem."""
    views = {}
    for stem, comparison in number_stems("models", aggregate.model_comparisons).items():
        metric_title = name_metric(aggregate, comparison.fingerprints)
        views[stem] = SweepView(
            f"Differences from {comparison.cells[0]}",
            _build_model_table(aggregate, comparison, metric_title),
            _describe_gaps(comparison, metric_title),
            fingerprints=comparison.fingerprints,
        )
    return views


def format_sweep(views: Iterable[SweepView]) -> list[str]:
    """Format the views of a sweep as paragraphs that fit into `TEXT_WIDTH` columns."""
    paragraphs = []
    for view in views:
        if view.table.rows:
            paragraphs.append(format_wide_table(view.table, view.n_label_columns))
        if view.paragraphs:
            paragraphs.append("\n".join(map(wrap_text, view.paragraphs)))
    return paragraphs


def _build_cell_view(aggregate: CurvesAggregate, metric: MetricRankings) -> SweepView:
    fingerprints = set().union(*(cell.fingerprints for cell in metric.cells))
    title = name_metric(aggregate, fingerprints)
    return SweepView(
        "Methods by cells" + f": {title}" * (len(aggregate.metric_rankings) > 1),
        _build_cell_table(aggregate, metric, title),
        _describe_cells(aggregate, metric),
        n_label_columns=1 + metric.has_curve,
        fingerprints=fingerprints,
    )


def _build_cell_table(aggregate: CurvesAggregate, metric: MetricRankings, title: str) -> Table:
    """Build a row for each curve and method. The marks compare only within a cell."""
    text = _lay_out_cells(aggregate, metric, title, is_text=True)
    paper = _lay_out_cells(aggregate, metric, title.replace('"', ""), is_text=False)
    records = _list_records(metric.rankings, has_curve=metric.has_curve)
    return replace(text, records=records, for_paper=paper)


def _lay_out_cells(
    aggregate: CurvesAggregate, metric: MetricRankings, title: str, *, is_text: bool
) -> Table:
    """Format all cells. Plain text has signs for the marks that a paper sets."""
    cells, format_title = metric.cells, aggregate.styles.format_title
    arrows = {ranking.objective: _choose_arrow(cells, ranking) for ranking in metric.rankings}
    is_folded = any(grid.controls for grid in aggregate.metric_grids)
    has_mean_rank = any(ranking.mean_ranks for ranking in metric.rankings)
    separator = " " if is_text or len(cells) <= MAX_WIDE_CELLS else "\n"
    optimised = {
        (fingerprint, column.labels.objective)
        for column in metric.columns
        for cell in column.cells.values()
        for fingerprint in cell.fingerprints
        if cell.is_optimised
    }
    rows, marks, ruled_rows = [], {}, []
    for ranking in metric.rankings:
        curve = [ranking.objective + arrows[ranking.objective]] * metric.has_curve
        folded = [method for method in ranking.methods if is_folded and method in ranking.controls]
        lines = [(format_title(x), [x]) for x in ranking.methods if x not in folded]
        for name, methods in lines + [(CONTROL_ROW, folded)] * bool(folded):
            row = [name, *curve]
            for cell in cells:
                results = ranking.results.get(cell.name, {})
                best = min(filter(results.get, methods), key=lambda x: results[x].rank, default="")
                if not best:
                    row.append("-")
                    continue
                mark = combine_marks(results[x].mark for x in methods if x in results)
                marks[len(rows), len(row)] = mark
                result = results[best]
                is_optimised = (result.fingerprints[0], ranking.objective) in optimised
                template = "{}" + TEXT_MARKS[mark] * is_text + OPTIMISED_MARK * is_optimised
                text = format_mean(result.mean, result.low, result.high, template, separator)
                row.append(f"{text}{separator}{format_title(best)}" if best in folded else text)
            mean_rank = (
                math.nan if methods is folded else ranking.mean_ranks.get(methods[0], math.nan)
            )
            rows.append([*row, *[format_number(mean_rank, ".2f")] * has_mean_rank])
        ruled_rows.append(len(rows))
    counts = [_format_image_counts(metric, cell) for cell in cells]
    rows.append(["images", *[""] * metric.has_curve, *counts, *[""] * has_mean_rank])

    arrow = "" if metric.has_curve else "".join(arrows.values())
    sentences = [
        f"Mean of each method in each cell, for {title}{arrow}.",
        explain_radius(aggregate.confidence),
        *_describe_unswept_settings(metric),
    ]
    if any(0 < len(ranking.mean_ranks) < len(ranking.methods) for ranking in metric.rankings):
        sentences.append("The mean rank compares only the methods that every cell has.")
    sentences += ["The ranks count all controls."] * (is_folded and has_mean_rank)
    sentences += explain_marks(marks.values(), is_text=is_text)
    sentences += [OPTIMISED_NOTE] * bool(optimised)
    if not all(group.is_ranked for cell in cells for group in cell.groups.values()):
        sentences.append(UNRANKED_NOTE if optimised else MIXED_RULES_NOTE)
    headings, summaries = ["method", *["curve"] * metric.has_curve], []
    for cell in cells:
        own = cell.fingerprints
        own_summaries = [x.summary for x in aggregate.groups if x.summary["fingerprint"] in own]
        name = cell.name if is_text else cell.name.replace(", ", "\n")
        headings.append(name + mark_magnitudes(own_summaries))
        summaries += own_summaries
    return Table(
        [*headings, *["mean rank"] * has_mean_rank],
        rows,
        " ".join(sentences),
        bold_cells={position for position, mark in marks.items() if mark == "best"},
        underlined_cells={position for position, mark in marks.items() if mark == "tie"},
        is_wide=True,
        ruled_rows=ruled_rows,
        note=describe_magnitudes(aggregate.styles, summaries),
    )


def _describe_unswept_settings(metric: MetricRankings) -> Iterator[str]:
    """Name the settings in which the cells differ although their headings do not show it."""
    swept = {get_group_name(option) for cell in metric.cells for option in cell.options}
    for label in ("dataset", "players", "masking"):
        cells_by_value: dict[str, list[str]] = {}
        for cell in metric.cells:
            cells_by_value.setdefault(str(cell.scored_rows.keys[0][label]), []).append(cell.name)
        if len(cells_by_value) > 1 and label not in swept:
            values = [f"{x} for {_list_cells(names)}" for x, names in cells_by_value.items()]
            yield f"The setting {label} is {join_words(values)}."


def _choose_arrow(cells: Sequence[Cell], ranking: Ranking) -> str:
    """Return the arrow towards better values, or nothing if the cells' metrics disagree on it."""
    objective = ranking.objective
    return ARROWS[sum({x.groups[objective].sign for x in cells if objective in x.groups})]


def _list_records(rankings: Sequence[Ranking], *, has_curve: bool = True) -> list[Record]:
    """Return the unformatted values, with one record for each objective and method."""
    records = []
    for ranking in rankings:
        for method in ranking.methods:
            record: Record = {
                "method": method,
                "objective": ranking.objective if has_curve else None,
            }
            for cell, results in ranking.results.items():
                if result := results.get(method):
                    numbers = {"value": result.mean, "low": result.low, "high": result.high}
                    numbers |= {"rank": result.rank, "n": result.n}
                    record |= {f"{name}/{cell}": number for name, number in numbers.items()}
            records.append(record | {"mean_rank": ranking.mean_ranks.get(method)})
    return records


def _format_image_counts(metric: MetricRankings, cell: Cell) -> str:
    results = (ranking.results.get(cell.name, {}) for ranking in metric.rankings)
    return format_count_range([result.n for by_method in results for result in by_method.values()])


def format_count_range(counts: Sequence[int]) -> str:
    """Return "16 to 24", or "24" if all counts are equal."""
    return " to ".join(map(str, sorted({min(counts), max(counts)})))


def name_metric(aggregate: CurvesAggregate, fingerprints: Collection[str]) -> str:
    """Quote the title that the main tables give the metric of some rows, without its curve."""
    names = []
    for grid in aggregate.metric_grids:
        # Among the columns of one cell, a title says nothing that the name of the cell says.
        parts = aggregate.cell_index.fingerprints.values()
        for own in (
            parts if aggregate.cell_index.find_cells(grid.fingerprints) else [grid.fingerprints]
        ):
            rows = [own.intersection(x.fingerprints) for x in grid.columns]
            columns = [(x, found) for x, found in zip(grid.columns, rows, strict=True) if found]
            titles = build_column_titles([column for column, _ in columns])
            for (column, found), title in zip(columns, titles, strict=True):
                if not found.isdisjoint(fingerprints):
                    names.append(title.replace(f"{column.objective} ", "", 1))
    return join_words([f'"{name}"' for name in dict.fromkeys(names)], "or")


def name_measure(summary: Summary) -> str:
    """Name the value of a row of summary.parquet, as in `AUC over patches`."""
    name = AUC_NAMES.get(summary["measure"]) or summary["measure"]
    return f"{name} over {over}" if (over := summary.get("scored_over")) else name


def _describe_cells(aggregate: CurvesAggregate, metric: MetricRankings) -> list[str]:
    """Say for each curve whether the ranking holds, and which cells cannot be told apart."""
    paragraphs = [
        _describe_ranking(metric, ranking, aggregate.styles.format_title)
        for ranking in metric.rankings
        if ranking.pairs
    ]
    sharing = [x for x in aggregate.metric_rankings if any(cell.is_shared for cell in x.cells)]
    if sharing and metric is sharing[0]:
        text = "Cells that are joined by + share their rows"
        if any(get_group_name(name) == "dataset" for x in metric.cells for name in x.options):
            text += ", so their column covers all their images. To separate them, repeat the sweep"
        paragraphs.append(f"{text}.")
    return paragraphs


def _describe_ranking(
    metric: MetricRankings, ranking: Ranking, format_title: Callable[[str], str]
) -> str:
    """Say whether the methods have the same order in all cells, and how certain that is."""
    subject = f"For {ranking.objective}, the ranking" if metric.has_curve else "The ranking"
    if reversed_pairs := [pair for pair in ranking.pairs if pair.is_reversed]:
        reversed_pairs.sort(
            key=lambda pair: (
                {pair.first, pair.second} <= {*ranking.controls},
                not pair.is_significantly_reversed,
            )
        )
        sentences = [_describe_reversal(pair, format_title) for pair in reversed_pairs[:MAX_LISTED]]
        if n_more := len(reversed_pairs[MAX_LISTED:]):
            sentences.append(f"The order also changes for {format_count(n_more, 'other pairs')}.")
        return " ".join([f"{subject} differs between the cells.", *sentences])
    n_gaps = sum(len(pair.leads) for pair in ranking.pairs)
    n_significant = sum(len(pair.significant) for pair in ranking.pairs)
    is_complete = n_gaps == len(metric.cells) * math.comb(len(ranking.methods), 2)
    extent = "in all cells" if is_complete else "as far as the cells have the same methods"
    count = "All" if n_significant == n_gaps else f"{n_significant or 'None'} of the"
    verb = "is" if n_significant <= 1 else "are"
    return (
        f"{subject} holds {extent}. {count} {n_gaps} gaps between two methods {verb} significant."
    )


def _describe_reversal(pair: MethodPair, format_title: Callable[[str], str]) -> str:
    ahead, behind = (_list_cells(pair.list_cells(sign)) for sign in (1, -1))
    certainty = "is significant" if pair.is_significantly_reversed else "may be chance"
    return (
        f"{format_title(pair.first)} is ahead of {format_title(pair.second)} in {ahead}, but "
        f"behind in {behind}. This reversal {certainty}."
    )


def _list_cells(names: Sequence[str]) -> str:
    if len(names) > MAX_LISTED:
        return f"{len(names)} cells"
    return join_words([f"({name})" if ", " in name else name for name in names])


def _build_model_table(
    aggregate: CurvesAggregate, comparison: ModelComparison, metric_title: str
) -> Table:
    """Build a row for each quantity and method, and a record for each difference."""
    reference, *others = comparison.cells
    rows, records = [], []
    for entry in comparison.differences:
        title, spec = QUANTITY_STYLES[entry.quantity]
        method = aggregate.styles.format_title(entry.method)
        differences = [_format_difference(entry.differences.get(name), spec) for name in others]
        rows.append([method, title, str(entry.n), format(entry.reference, spec), *differences])
        records += [
            {
                "method": entry.method,
                "quantity": entry.quantity,
                "cell": name,
                "reference": reference,
                "reference_value": entry.reference,
                "difference": estimate.mean,
                "difference_low": estimate.low,
                "difference_high": estimate.high,
                "n": entry.n,
            }
            for name, estimate in entry.differences.items()
        ]
    caption = (
        f"Values in {_list_cells([reference])}, and the paired differences of the other cells with "
        f"{100 * aggregate.confidence:g}% confidence intervals, on the {comparison.n_alike} of "
        f"{format_count(comparison.n_images, 'images')} that all models predict alike."
    )
    if cells := aggregate.cell_index.name_part(comparison.fingerprints):
        caption += f" The table compares {cells}."
    if any(entry.quantity == "lead" for entry in comparison.differences):
        caption += f" The lead over a random order is measured in {metric_title}."
    headings = ["method", "quantity", "images", *comparison.cells]
    return Table(headings, rows, caption, records=records)


def _format_difference(estimate: Estimate | None, spec: str) -> str:
    if estimate is None:
        return "-"
    interval = f" [{estimate.low:+{spec}}, {estimate.high:+{spec}}]"
    return f"{estimate.mean:+{spec}}{'' if math.isnan(estimate.low) else interval}"


def _describe_gaps(comparison: ModelComparison, metric_title: str) -> list[str]:
    """Say why any paired differences are missing."""
    sentences = [
        f"The paired differences leave out {name}, which lacks too many images."
        for name in comparison.left_out
    ]
    has_lead = any(entry.quantity == "lead" for entry in comparison.differences)
    if not comparison.n_alike:
        sentences.append(
            f"No image is predicted alike in {_list_cells(comparison.cells)}, so there are no "
            "paired differences."
        )
    elif len(comparison.cells) > 1 and not has_lead:
        sentences.append(
            "To compare the models by a method's lead over a random order, random_0 and another "
            f"method need values in the first metric, {metric_title}."
        )
    return sentences
