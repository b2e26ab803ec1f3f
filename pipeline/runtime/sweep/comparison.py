"""Compare the cells of a sweep in a table, and in charts over two options."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from ...analysis.report import Section
from ...analysis.report.document import Output, TableBlock
from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...analysis.report.tables import Table
from ...analysis.report.templates import render_template
from ...studies.base import CellScore
from .cell_records import CellRecord
from .definition import Axis, format_options, format_value

MAX_CHART_VALUES = 12
"""An option with more values than this is not used as an axis of a chart."""
MAX_PANELS = 24
SCORE_AXIS = "<score>"


@dataclass(frozen=True, kw_only=True)
class CellScores:
    """The results of one cell.

    Attributes:
        scores: The cell's scores by column title.
    """

    options: Mapping[str, str]
    scores: Mapping[str, CellScore]


@dataclass(frozen=True, kw_only=True)
class ShadedScore(Score):
    """A field of a heatmap. Its shade runs from 0 for the worst score to 1 for the best."""

    shade: float


class Heatmap(NamedTuple):
    """One score over two swept settings."""

    title: str
    table: ScoreTable[ShadedScore]


def match_scores_to_cells(
    cells: Sequence[CellRecord], scores: Sequence[CellScore]
) -> list[CellScores]:
    """Assign the scores of a run directory to the cells of its sweeps, by fingerprint.

    A score's title is its name, preceded by the method if any cell has several methods.

    A cell is left out if it has no score, or if another cell with the same options has all its
    scores and more.
    """
    has_several_methods = any(len(cell.fingerprints) > 1 for cell in cells)
    scores_by_fingerprint: dict[str, list[CellScore]] = {}
    for score in scores:
        scores_by_fingerprint.setdefault(score.fingerprint, []).append(score)
    scored_cells = []
    for cell in cells:
        scores_by_title = {
            f"{method} {score.name}" if has_several_methods else score.name: score
            for method, fingerprint in cell.fingerprints.items()
            for score in scores_by_fingerprint.get(fingerprint, ())
        }
        if scores_by_title:
            scored_cells.append(CellScores(options=cell.options, scores=scores_by_title))
    return [cell for cell in scored_cells if not _is_superseded(cell, scored_cells)]


def build_sweep_table(cells: Sequence[CellScores], legend: str = "") -> Table:
    """Build a table with one row per cell. Each mean has the marks of its study's own table."""
    options = _list_options(cells)
    titles = list(dict.fromkeys(title for cell in cells for title in cell.scores))
    headings, scores, records = _name_columns(cells), [], []
    for index, cell in enumerate(cells):
        # Two sweeps may have cells with the same options.
        labels = {x: Label(format_value(cell.options.get(x, "-")), str(index)) for x in options}
        n_images = max(score.n for score in cell.scores.values())
        for title, heading in headings.items():
            shown = cell.scores[title].shown if title in cell.scores else MarkedValue("-")
            scores.append(Score(labels | {SCORE_AXIS: Label(heading, title)}, shown))
        scores.append(Score(labels | {SCORE_AXIS: Label("images")}, MarkedValue(str(n_images))))
        values = {title: _get_score(cell, title) for title in titles}
        option_values = {option: cell.options.get(option) for option in options}
        records.append({**option_values, **values, "images": n_images})
    table = ScoreTable(scores, Layout(rows=options, columns=[SCORE_AXIS]))
    return table.build(["Cells of the sweep."], [legend], records=records)


def add_sweep_columns(
    summary: Sequence[Mapping[str, Any]], cells: Sequence[CellRecord]
) -> list[dict[str, Any]]:
    """Return copies of a summary's rows with a column `sweep.<option>` for each swept setting.

    If several cells share a row, their values are joined with commas. If no cell with that option
    has the row, the value is None.
    """
    options = _list_options(cells)
    extended_rows = []
    for row in summary:
        matching = [cell for cell in cells if row["fingerprint"] in cell.fingerprints.values()]
        extended = dict(row)
        for option in options:
            extended[f"sweep.{option}"] = ", ".join(_list_values(matching, option)) or None
        extended_rows.append(extended)
    return extended_rows


def build_sweep_section(cells: Sequence[CellScores], table: Table) -> Section:
    """Render the sweep's table and charts for the HTML report."""
    html = render_template(
        Path(__file__).with_name("section.html"),
        block=TableBlock(table, Output.PAGE | Output.FILES),
        # The methods by cells have already shown these values.
        is_repeated=all(x.display_name for cell in cells for x in cell.scores.values()),
        heatmaps=build_heatmaps(cells),
    )
    return Section(html=html, models=[], datasets=[])


def _build_column_headings(cells: Sequence[CellScores]) -> dict[str, str]:
    """Return column headings by score title, merging equal insertion and deletion columns."""
    title_by_heading: dict[str, str] = {}
    for title in dict.fromkeys(title for cell in cells for title in cell.scores):
        scores = [cell.scores[title] for cell in cells if title in cell.scores]
        heading = title
        if all(score.shared_name for score in scores):
            heading = title.removesuffix(scores[0].name) + scores[0].shared_name
        title_by_heading.setdefault(heading, title)
    return {title: heading for heading, title in title_by_heading.items()}


def _name_columns(cells: Sequence[CellScores]) -> dict[str, str]:
    """Return the headings for people by score title, if they tell all columns apart."""
    headings, names = _build_column_headings(cells), {}
    for title, heading in headings.items():
        first, *others = {cell.scores[title].display_name for cell in cells if title in cell.scores}
        names[title] = heading if others else first or heading
    return names if len(set(names.values())) == len(names) else headings


def _is_superseded(cell: CellScores, cells: Sequence[CellScores]) -> bool:
    """Return whether a cell with the same options has all scores of this cell and more.

    That happens to an old record of a cell after some of its rows have been replaced.
    """
    return any(
        other.options == cell.options and cell.scores.items() < other.scores.items()
        for other in cells
    )


def build_heatmaps(cells: Sequence[CellScores]) -> list[Heatmap]:
    """Lay out each score over two options, once for each combination of the others.

    There are none unless at least two options have from 2 to `MAX_CHART_VALUES` values, and at
    most `MAX_PANELS`.
    """
    axes = [Axis(option=name, values=_list_values(cells, name)) for name in _list_options(cells)]
    axes = [axis for axis in axes if 1 < len(axis.values) <= MAX_CHART_VALUES]
    axes.sort(key=lambda axis: axis.option == "methods")  # Methods get separate panels if possible.
    if len(axes) < 2:
        return []
    y_axis, x_axis, *panel_axes = axes
    panel_options = {axis.option for axis in panel_axes}
    headings = _name_columns(cells)
    cells_by_panel: dict[tuple[str, str], list[CellScores]] = {}
    for cell in cells:
        if y_axis.option in cell.options and x_axis.option in cell.options:
            fixed = {name: value for name, value in cell.options.items() if name in panel_options}
            for title in filter(headings.get, cell.scores):
                cells_by_panel.setdefault((title, format_options(fixed)), []).append(cell)
    return [
        _build_heatmap(f"{headings[title]} {subtitle}".strip(), own, title, y_axis, x_axis)
        for (title, subtitle), own in list(cells_by_panel.items())[:MAX_PANELS]
    ]


def _build_heatmap(
    heading: str, cells: Sequence[CellScores], title: str, y_axis: Axis, x_axis: Axis
) -> Heatmap:
    values = [x for cell in cells if math.isfinite(x := _get_score(cell, title))]
    worst, best = min(values, default=0), max(values, default=0)
    if cells[0].scores[title].more_is_better is False:
        worst, best = best, worst
    scores = [
        ShadedScore(
            {x.option: Label(format_value(cell.options[x.option])) for x in (y_axis, x_axis)},
            cell.scores[title].shown._replace(interval=""),
            shade=abs((value - worst) / (best - worst or 1)),
        )
        for cell in cells
        if math.isfinite(value := _get_score(cell, title))
    ]
    layout = Layout(rows=[y_axis.option], columns=[x_axis.option], is_sorted=True)
    return Heatmap(heading, ScoreTable(scores, layout))


def _get_score(cell: CellScores, title: str) -> float:
    """Return the value of a cell's score, or NaN if the cell has no such score."""
    return cell.scores[title].value if title in cell.scores else float("nan")


def _list_options(cells: Sequence[CellScores | CellRecord]) -> list[str]:
    """Return the swept settings of all runs, in the order of their first appearance."""
    return list(dict.fromkeys(option for cell in cells for option in cell.options))


def _list_values(cells: Sequence[CellScores | CellRecord], option: str) -> list[str]:
    """Return the distinct values of one swept setting, in the order of their first appearance."""
    return list(dict.fromkeys(cell.options[option] for cell in cells if option in cell.options))
