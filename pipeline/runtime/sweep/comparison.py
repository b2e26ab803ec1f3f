"""Compare the cells of a sweep in a table, and in charts over two options."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from ...analysis.report import Section
from ...analysis.report.tables import Table, choose_number_format, format_number
from ...analysis.report.templates import render_template
from ...studies.base import CellScore
from .cell_records import CellRecord
from .definition import Axis, format_options, get_group_name

MAX_CHART_VALUES = 12
"""An option with more values than this is not used as an axis of a chart."""
MAX_PANELS = 24
QUESTION_SETTINGS = ("model", "dataset", "target", "answer")
"""These settings change what is explained, so a higher score is no better explanation."""


@dataclass(frozen=True, kw_only=True)
class CellScores:
    """The results of one cell.

    Attributes:
        scores: The cell's scores by column title.
    """

    options: Mapping[str, str]
    scores: Mapping[str, CellScore]


class Heatmap(NamedTuple):
    """One score over two swept settings.

    Attributes:
        fields: The text and the shade of each cell, by its values on the y axis and the x axis.
            The shade runs from 0 for the worst score to 1 for the best.
    """

    title: str
    y_axis: Axis
    x_axis: Axis
    fields: Mapping[tuple[str, str], tuple[str, float]]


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


def build_sweep_table(cells: Sequence[CellScores]) -> Table:
    """Build a table with one row per cell, in which `*` marks the best of comparable values."""
    options = _list_options(cells)
    titles = list(dict.fromkeys(title for cell in cells for title in cell.scores))
    headings = _build_column_headings(cells)
    marks_by_title = {title: _mark_cells(cells, title) for title in headings}
    rows = []
    records = []
    for index, cell in enumerate(cells):
        values = {title: _get_score(cell, title) for title in titles}
        n_images = max(score.n for score in cell.scores.values())
        row = [cell.options.get(option, "-") for option in options]
        for title in headings:
            value = values[title]
            text = format_number(value, choose_number_format([value], ".4f"))
            row.append(f"{text} {marks_by_title[title].get(index, '')}".rstrip())
        rows.append([*row, f"{n_images}"])
        option_values = {option: cell.options.get(option) for option in options}
        records.append({**option_values, **values, "images": n_images})
    rule = "* marks the best value among cells that are scored in the same way"
    if any(score.is_weak for cell in cells for score in cell.scores.values()):
        rule += ", if it beats all controls"
    rule += ", and ~ a value that is not shown to be worse"
    caption = f"Cells of the sweep ({rule})"
    return Table([*options, *headings.values(), "images"], rows, title=caption, records=records)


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


def build_sweep_section(cells: Sequence[CellScores]) -> Section:
    """Render the sweep's table and charts for the HTML report."""
    template = Path(__file__).with_name("section.html")
    html = render_template(
        template,
        headings=[*_list_options(cells), *_name_columns(cells).values(), "images"],
        rows=build_sweep_table(cells).rows,
        has_best=any(_mark_cells(cells, title) for title in _build_column_headings(cells)),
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
    heatmaps = []
    for (title, subtitle), own in list(cells_by_panel.items())[:MAX_PANELS]:
        fields = {
            (own[index].options[y_axis.option], own[index].options[x_axis.option]): field
            for index, field in _shade_scores(own, title).items()
        }
        heatmaps.append(Heatmap(f"{headings[title]} {subtitle}".strip(), y_axis, x_axis, fields))
    return heatmaps


def _shade_scores(cells: Sequence[CellScores], title: str) -> dict[int, tuple[str, float]]:
    """Return the marked text and the shade of each cell that has a score, by its index."""
    marks = _mark_cells(cells, title)
    values = {i: x for i, cell in enumerate(cells) if math.isfinite(x := _get_score(cell, title))}
    worst, best = min(values.values(), default=0), max(values.values(), default=0)
    if cells[0].scores[title].more_is_better is False:
        worst, best = best, worst
    return {
        index: (
            f"{value:.3f} {marks.get(index, '')}".rstrip(),
            (value - worst) / (best - worst or 1),
        )
        for index, value in values.items()
    }


def _mark_cells(cells: Sequence[CellScores], title: str) -> dict[int, str]:
    """Mark the best cell and its ties, by index, in each set of cells with comparable scores."""
    rivals_by_setup: dict[Any, dict[int, CellScore]] = {}
    for index, cell in enumerate(cells):
        if not math.isnan(_get_score(cell, title)):
            score = cell.scores[title]
            question = [
                x for x in cell.options.items() if get_group_name(x[0]) in QUESTION_SETTINGS
            ]
            rivals_by_setup.setdefault((score.setup, frozenset(question)), {})[index] = score
    marks = {}
    for rivals in rivals_by_setup.values():
        index = max(rivals, key=lambda i: rivals[i].value * (1 if rivals[i].more_is_better else -1))
        best, values_differ = rivals[index], len({score.value for score in rivals.values()}) > 1
        if values_differ and best.is_ranked and not best.is_weak:
            marks |= {i: "~" for i, score in rivals.items() if score.fingerprint not in best.beats}
            marks[index] = "*"
    return marks


def _get_score(cell: CellScores, title: str) -> float:
    """Return the value of a cell's score, or NaN if the cell has no such score."""
    return cell.scores[title].value if title in cell.scores else float("nan")


def _list_options(cells: Sequence[CellScores | CellRecord]) -> list[str]:
    """Return the swept settings of all runs, in the order of their first appearance."""
    return list(dict.fromkeys(option for cell in cells for option in cell.options))


def _list_values(cells: Sequence[CellScores | CellRecord], option: str) -> list[str]:
    """Return the distinct values of one swept setting, in the order of their first appearance."""
    return list(dict.fromkeys(cell.options[option] for cell in cells if option in cell.options))
