"""Present a sweep as methods by cells, with notes and files, and say whether the ranking holds."""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence

from ...analysis.report.document import AnyBlock, Output, TableBlock, Text
from ...analysis.report.file_names import number_stems, slugify_distinctly
from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...analysis.report.tables import (
    Record,
    Table,
    explain_radius,
    format_count_range,
    format_number,
)
from ...core.system.counts import format_count, join_words
from ...runtime.sweep.definition import get_group_name
from ..analysis.aggregate import CurvesAggregate
from ..analysis.cell_index import CellIndex, CellOptions
from ..analysis.cell_rankings import CellRanking, MethodPair
from ..analysis.cells import Cell, MetricRankings
from ..analysis.columns import GridCell
from ..analysis.magnitudes import describe_magnitudes, mark_magnitudes
from .best_method import DOES_NOT_BEAT_CONTROLS
from .column_titles import build_column_titles
from .marks import (
    ACROSS_COLUMNS_NOTE,
    ARROWS,
    CONTROL_ROW,
    IMAGES_ROW,
    WEAK_NOTE,
    explain_missing_marks,
    format_best_control,
    format_cell,
)
from .metric_table import MetricTable, describe_empty_heatmaps, describe_gap, shows_main_table
from .table_columns import TableColumns

MAX_LISTED = 3
MAX_WIDE_CELLS = 5
"""With more cells, a paper's table has each interval below its mean."""
MEAN_RANK_COLUMN = Label("mean rank")
Cells = frozenset[CellOptions]
_Note = tuple[str, str, str]
"""A method, the title of a column, and a sentence. The title may be empty."""


def name_cell_tables(aggregate: CurvesAggregate) -> dict[str, MetricRankings]:
    """Return the methods by cells of each metric, by file stem. Without a sweep, there are none."""
    metrics = aggregate.metric_rankings
    stems = ["cells", *slugify_distinctly(f"cells {x.metric}" for x in metrics[1:])]
    return dict(zip(stems, metrics, strict=False))


def build_cell_blocks(aggregate: CurvesAggregate) -> dict[str, AnyBlock]:
    """Build the table of each metric, with its conclusion and the reversals of its ranking.

    The terminal shows the first metric that ranks the methods, unless it has the main table.
    """
    metrics, blocks = aggregate.metric_rankings, {}
    shown = next((x for x in metrics if any(y.ranked_cells for y in x.rankings)), None)
    for stem, metric in name_cell_tables(aggregate).items():
        outputs = Output.PAGE | Output.TRACKER
        if metric is (shown or metrics[0]) and not aggregate.cell_index.has_one_ranking:
            outputs |= Output.TERMINAL
        title = name_metric(aggregate, metric)
        blocks[stem] = TableBlock(
            _build_table(aggregate, metric, title),
            outputs | Output.FILES,
            heading="Methods by cells" + f": {title}" * (len(metrics) > 1),
            may_continue=True,
        )
        conclusions = "\n".join(iter_ranking_verdicts(metric))
        blocks[f"{stem}/verdict"] = Text(conclusions, outputs, style="verdict")
        reversals = (_describe_reversals(x, aggregate.styles.format_title) for x in metric.rankings)
        text = "\n".join(filter(None, reversals))
        blocks[f"{stem}/reversals"] = Text(text, Output.PAGE | Output.TRACKER)
    return blocks


def list_cell_records(metric: MetricRankings) -> list[Record]:
    """Return the unformatted values, with one record for each objective and method."""
    records = []
    for ranking in metric.rankings:
        marked = {cell.name: _find_marked_results(cell, ranking) for cell in metric.cells}
        for method in ranking.methods:
            record: Record = {"method": method, "objective": ranking.objective}
            for cell, results in marked.items():
                if result := results.get(method):
                    numbers: Record = {"value": result.mean, "low": result.low, "high": result.high}
                    numbers |= {"rank": ranking.get_rank(cell, method), "n": result.n}
                    numbers["mark"] = result.mark
                    record |= {f"{name}/{cell}": number for name, number in numbers.items()}
            records.append(record | {"mean_rank": ranking.mean_ranks.get(method)})
    return records


def name_metric(aggregate: CurvesAggregate, metric: MetricRankings) -> str:
    """Quote the title of a metric without its curve, or each title if the sweep varies it."""
    columns = list(metric.rankings[0].columns.values())
    titles = list(dict.fromkeys(build_column_titles([column])[0] for column in columns))
    if len(titles) == 1:  # The other metrics may need more words to be told from it.
        others = (
            x.rankings[0].columns.values() for x in aggregate.metric_rankings if x is not metric
        )
        titles = build_column_titles([columns[0], *(next(iter(own)) for own in others)])[:1]
    curve = f"{columns[0].objective} "
    return join_words([f'"{title.replace(curve, "", 1)}"' for title in titles], "or")


def _build_table(aggregate: CurvesAggregate, metric: MetricRankings, title: str) -> Table:
    """Build a row for each curve and method. Each mean has the marks of its main table."""
    is_folded = any(grid.controls for grid in aggregate.metric_grids)
    has_mean_rank = any(ranking.mean_ranks for ranking in metric.rankings)
    columns = {
        cell.name: [x.columns[cell.name] for x in metric.rankings if cell.name in x.columns]
        for cell in metric.cells
    }
    headings = {
        name: Label(name, signs=mark_magnitudes(x for column in own for x in column.summaries))
        for name, own in columns.items()
    }
    scores = []
    for ranking in metric.rankings:
        curve = Label(str(ranking.objective), signs=_choose_arrow(ranking))
        for name, values, mean_rank in _iter_lines(aggregate, metric, ranking, is_folded=is_folded):
            line = dict(zip(headings.values(), values, strict=True))
            if has_mean_rank:
                line[MEAN_RANK_COLUMN] = MarkedValue(format_number(mean_rank, ".2f"))
            scores += [
                Score({"method": name, "curve": curve, "cell": heading}, value, block=curve.text)
                for heading, value in line.items()
            ]
    counts = {
        headings[name]: format_count_range([x.n for column in own for x in column.scored_cells])
        for name, own in columns.items()
    }
    for heading, count in (counts | {MEAN_RANK_COLUMN: ""} if has_mean_rank else counts).items():
        scores.append(Score({"method": IMAGES_ROW, "cell": heading}, MarkedValue(count)))

    arrow = "" if metric.has_curve else _choose_arrow(metric.rankings[0])
    legend = [f"Means of {title}{arrow}.", explain_radius(aggregate.confidence)]
    legend += _describe_unswept_settings(metric)
    if any(0 < len(ranking.mean_ranks) < len(ranking.methods) for ranking in metric.rankings):
        legend.append("The mean rank compares only the methods that every cell has.")
    legend += ["The ranks count all controls."] * (is_folded and has_mean_rank)
    legend += [WEAK_NOTE] * is_folded
    tested = [y for x in metric.rankings for c in metric.cells if (y := c.find_column(x.objective))]
    ranked = [column for column in tested if column.ranking.marks]
    caveats = [ACROSS_COLUMNS_NOTE] * (len(set(ranked)) < len(ranked))
    summaries = (x for own in columns.values() for column in own for x in column.summaries)
    layout = Layout(rows=["method", *["curve"] * metric.has_curve], columns=["cell"])
    return ScoreTable(scores, layout).build(
        legend,
        [*caveats, *explain_missing_marks(tested)],
        is_narrow=len(metric.cells) > MAX_WIDE_CELLS,
        records=list_cell_records(metric),
        note=describe_magnitudes(aggregate.styles, summaries),
    )


def _iter_lines(
    aggregate: CurvesAggregate, metric: MetricRankings, ranking: CellRanking, *, is_folded: bool
) -> Iterator[tuple[Label, list[MarkedValue], float]]:
    """Yield the name, the value in each cell and the mean rank of each line of one curve."""
    format_title, gap = aggregate.styles.format_title, MarkedValue("-")
    results = [_find_marked_results(cell, ranking) for cell in metric.cells]
    for method in ranking.methods:
        if not (is_folded and method in ranking.controls):
            values = [format_cell(own[method]) if method in own else gap for own in results]
            name = Label(format_title(method), key=method)
            yield name, values, ranking.mean_ranks.get(method, math.nan)
    if is_folded and ranking.controls:
        values = []
        for cell, own in zip(metric.cells, results, strict=True):
            controls = [result for result in own.values() if result.is_control]
            best = ranking.columns[cell.name].find_best(controls) if controls else None
            name = format_title(best.name.method) if best else ""
            values.append(format_best_control(best, controls, name) if best else gap)
        yield Label(CONTROL_ROW), values, math.nan


def _find_marked_results(cell: Cell, ranking: CellRanking) -> dict[str, GridCell]:
    """Return a cell's results by their labels, as the main table has marked them."""
    whole, results = cell.find_column(ranking.objective), ranking.results.get(cell.name, {})
    return {label: whole.cells[x.method] for label, x in results.items()} if whole else {}


def _describe_unswept_settings(metric: MetricRankings) -> Iterator[str]:
    """Name the settings in which the cells differ although their headings do not show it."""
    swept = {get_group_name(option) for cell in metric.cells for option in cell.options}
    for label in ("dataset", "players", "masking"):
        cells_by_value: dict[str, list[str]] = {}
        for cell in metric.cells:
            cells_by_value.setdefault(str(cell.groups[0].key[label]), []).append(cell.name)
        if len(cells_by_value) > 1 and label not in swept:
            values = [f"{x} for {list_cells(names)}" for x, names in cells_by_value.items()]
            yield f"The setting {label} is {join_words(values)}."


def _choose_arrow(ranking: CellRanking) -> str:
    """Return the arrow towards better values, or nothing if the cells' metrics disagree on it."""
    signs = {column.sign for column in ranking.columns.values()}
    return ARROWS[signs.pop()] if len(signs) == 1 else ""


def iter_ranking_verdicts(metric: MetricRankings) -> Iterator[str]:
    """Say for each curve whether the ranking holds, and which cells cannot be told apart."""
    for ranking in metric.rankings:
        subject = f"For {ranking.objective}, the" if ranking.objective else "The"
        if ranking.pairs:
            yield f"{subject} ranking {_judge_ranking(metric, ranking)}."
        elif ranking.has_one_measurement:
            yield f"{subject} cells repeat one measurement, which the swept settings do not change."
    if any(cell.is_shared for cell in metric.cells):
        text = "Cells that are joined by + share their rows"
        if any(get_group_name(name) == "dataset" for x in metric.cells for name in x.options):
            text += ", so their column covers all their images. To separate them, repeat the sweep"
        yield f"{text}."


def _judge_ranking(metric: MetricRankings, ranking: CellRanking) -> str:
    """Say whether the methods have the same order in all cells, and how certain that is."""
    if any(pair.is_reversed_significantly for pair in ranking.pairs):
        return "differs significantly between the cells"
    if any(pair.is_reversed for pair in ranking.pairs):
        return "differs between the cells, but that may be chance"
    sizes = [len(ranking.results[cell]) for cell in ranking.ranked_cells]
    is_complete = sizes == [len(ranking.methods)] * len(metric.cells)
    extent = "in all cells" if is_complete else "as far as the cells rank the same methods"
    if all(len(pair.significant) == len(pair.leads) for pair in ranking.pairs):
        return f"holds {extent}, and every gap is significant"
    quantifier = "not every" if any(pair.significant for pair in ranking.pairs) else "no"
    return f"holds {extent}, but {quantifier} gap is significant"


def _describe_reversals(ranking: CellRanking, format_title: Callable[[str], str]) -> str:
    """Name the clearest pairs of methods whose order differs between the cells, if any do."""
    pairs = [pair for pair in ranking.pairs if pair.is_reversed]
    pairs.sort(
        key=lambda x: ({x.first, x.second} <= ranking.controls, not x.is_reversed_significantly)
    )
    sentences = [_describe_reversal(pair, format_title) for pair in pairs[:MAX_LISTED]]
    if n_more := len(pairs[MAX_LISTED:]):
        sentences.append(f"The order also changes for {format_count(n_more, 'other pairs')}.")
    text = " ".join(sentences)
    return f"For {ranking.objective}, {text}" if text and ranking.objective else text


def _describe_reversal(pair: MethodPair, format_title: Callable[[str], str]) -> str:
    ahead, behind = (list_cells(pair.list_cells(sign)) for sign in (1, -1))
    certainty = "is significant" if pair.is_reversed_significantly else "may be chance"
    return (
        f"{format_title(pair.first)} is ahead of {format_title(pair.second)} in {ahead}, but "
        f"behind in {behind}. This reversal {certainty}."
    )


def list_cells(names: Sequence[str]) -> str:
    """Name a few cells in a sentence, or count many."""
    if len(names) > MAX_LISTED:
        return f"{len(names)} cells"
    return join_words([f"({name})" if ", " in name else name for name in names])


def list_cell_notes(columns: TableColumns) -> list[str]:
    """Say each note of a sweep's main tables once, with all its methods, metrics and cells."""
    index = columns.aggregate.cell_index
    cells_by_note: dict[_Note, Cells] = {}
    tables = (table for table in columns.tables.values() if not shows_main_table(table))
    for note, cells in (entry for table in tables for entry in _iter_table_notes(table)):
        if cells:
            cells_by_note[note] = cells_by_note.get(note, cells) | cells
    titles_by_note: dict[tuple[str, str, Cells], list[str]] = {}
    for (method, title, text), cells in cells_by_note.items():
        titles_by_note.setdefault((method, text, cells), []).append(title)
    methods_by_note: dict[tuple[tuple[str, ...], str, Cells], list[str]] = {}
    for (method, text, cells), titles in titles_by_note.items():
        methods_by_note.setdefault((tuple(titles), text, cells), []).append(method)
    return [
        f"{_name_subject(methods, titles, index.name_cells(cells))}: {text}"
        for (titles, text, cells), methods in methods_by_note.items()
    ]


def _name_subject(methods: Sequence[str], titles: Sequence[str], cells: str) -> str:
    metrics = join_words([f'"{title}"' for title in titles if title])
    return f"{join_words(methods)}{f', for {metrics}' * bool(metrics)} ({cells})"


def _iter_table_notes(table: MetricTable) -> Iterator[tuple[_Note, Cells]]:
    """Yield what the marks and the notes of a table say about each method, with its cells."""
    grid, index = table.grid, table.aggregate.cell_index
    for method in grid.methods:
        name = table.aggregate.styles.format_title(method.title.partition(", ")[0])
        # A method without any rows, or a metric without any, concerns all cells of the table.
        method_cells = _locate(index, method.cells) or index.find_cells(grid.fingerprints)
        if method.n_empty:
            yield (name, "", describe_empty_heatmaps(method)), method_cells
        for column, title, cell in zip(grid.columns, table.titles, method.cells, strict=True):
            column_cells = index.find_cells(column.fingerprints) or method_cells
            cells = _locate(index, [cell]) or method_cells & column_cells
            is_folded = method.is_control and bool(grid.controls)
            sentences = [] if is_folded and not cell.summary else [describe_gap(grid, cell)]
            sentences += _list_caveats(cell, is_control=method.is_control)
            for sentence in filter(None, sentences):
                yield (name, title, sentence), cells


def _locate(index: CellIndex, results: Iterable[GridCell]) -> Cells:
    return index.find_cells(name for result in results for name in result.fingerprints)


def _list_caveats(cell: GridCell, *, is_control: bool) -> list[str]:
    """Return a sentence for each warning that the main table shows only as a mark or a legend."""
    sentences = []
    if cell.is_weak and cell.n and not is_control:
        sentences.append(
            "There are too few images for a test against the controls."
            if cell.beats_controls is None
            else f"The method {DOES_NOT_BEAT_CONTROLS}."
        )
    if cell.outdated_rules:
        sentences.append(
            f"Some values follow {cell.outdated_rules}. To score the stored orders again, repeat "
            "the command that computed them."
        )
    return sentences


def build_file_block(aggregate: CurvesAggregate, columns: TableColumns) -> TableBlock:
    """List the files of a sweep's tables, with their cells."""
    models = number_stems("models", aggregate.model_comparisons)
    files = {
        "methods by metrics": {stem: table.grid for stem, table in columns.tables.items()},
        "methods by cells": name_cell_tables(aggregate),
        "differences between models": {stem: x for stem, x in models.items() if x.differences},
        "methods by masking": number_stems("maskings", aggregate.masking_comparisons),
    }
    records = []
    for content, tables in files.items():
        for stem, table in tables.items():
            cells = aggregate.cell_index.find_cells(table.fingerprints)
            name = aggregate.cell_index.name_cells(cells) if cells else "no cell of the sweep"
            label = columns.tables[stem].label if stem in columns.tables else ""
            records.append({"file": stem, "table": content, "cells": label or name})
    caption = "Files in the folder tables/. Each exists as .txt, .csv, .md and .tex."
    rows = [list(record.values()) for record in records]
    table = Table(["file", "table", "results of"], rows, caption, records=records)
    return TableBlock(
        table, Output.FILES | Output.PAGE | Output.TRACKER, heading="Files of the cells"
    )
