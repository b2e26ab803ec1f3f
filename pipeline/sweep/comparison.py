"""Compare the cells of a sweep: a table with one row per cell, and maps over two options."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from markupsafe import Markup
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Rectangle

from pipeline.report import Section, figures
from pipeline.report.tables import Table, choose_number_format, format_number, render_template
from pipeline.studies import CellScore
from pipeline.sweep import CellRecord, format_options

VALUES = 12
"""Of an option, up to which there is a map of it."""
PANELS = 24
COLUMNS = 3


@dataclass(frozen=True, kw_only=True)
class CellScores:
    """A cell with its scores, by what tables call them."""

    options: Mapping[str, str]
    scores: Mapping[str, CellScore]


def match_scores_to_cells(
    cells: Sequence[CellRecord], scores: Sequence[CellScore]
) -> list[CellScores]:
    """Cells whose rows are scored. A score is called by its name, and by its method where cells
    have several."""
    several = any(len(cell.fingerprints) > 1 for cell in cells)
    by_print: dict[str, list[CellScore]] = {}
    for score in scores:
        by_print.setdefault(score.fingerprint, []).append(score)
    found = []
    for cell in cells:
        mine = {
            f"{method} {score.name}" if several else score.name: score
            for method, fingerprint in cell.fingerprints.items()
            for score in by_print.get(fingerprint, ())
        }
        if mine:
            found.append(CellScores(options=cell.options, scores=mine))
    for one in [*found]:  # may be what is left of another, since some of its rows were replaced
        twins = [other.scores.items() for other in found if other.options == one.options]
        if any(one.scores.items() < scores for scores in twins):
            found.remove(one)
    return found


def build_sweep_table(found: Sequence[CellScores]) -> Table:
    """A row a cell, the best of each column marked; `records` hold the numbers."""
    options = _options(found)
    titles = list(dict.fromkeys(title for line in found for title in line.scores))
    best = {title: _best([line.scores.get(title) for line in found]) for title in titles}
    rows, records = [], []
    for place, line in enumerate(found):
        values = {title: _value(line, title) for title in titles}
        cells = [line.options.get(option, "-") for option in options]
        for title, value in values.items():
            mark = " *" if best[title] == place else ""
            cells.append(format_number(value, choose_number_format([value], ".4f")) + mark)
        images = max(score.n for score in line.scores.values())
        rows.append([*cells, f"{images}"])
        own = {option: line.options.get(option) for option in options}
        records.append({**own, **values, "images": images})
    heads = [*options, *titles, "images"]
    return Table(heads, rows, title="cells of the sweep; * the best of a column", records=records)


def add_sweep_columns(
    summary: Sequence[Mapping[str, Any]], cells: Sequence[CellRecord]
) -> list[dict[str, Any]]:
    """Rows of a summary with what was swept, as sweep.<option>; several values where cells share
    a row."""
    options = list(dict.fromkeys(option for cell in cells for option in cell.options))
    found = []
    for row in summary:
        mine = [c.options for c in cells if row["fingerprint"] in c.fingerprints.values()]
        said = {o: dict.fromkeys(one[o] for one in mine if o in one) for o in options}
        found.append(dict(row) | {f"sweep.{o}": ", ".join(v) or None for o, v in said.items()})
    return found


def build_sweep_section(found: Sequence[CellScores]) -> Section:
    """Table and maps for the report."""
    html = render_template(
        Path(__file__).with_name("section.html"), table=build_sweep_table(found), maps=_maps(found)
    )
    return Section(html=html, models=[], datasets=[])


def _maps(found: Sequence[CellScores]) -> Markup | None:
    """Each score over two options, a panel for every combination of the others; None where there
    are no two options of a few values."""
    values: dict[str, list[str]] = {option: [] for option in _options(found)}
    for line in found:
        for option, value in line.options.items():
            values[option] += [] if value in values[option] else [value]
    some = [option for option, mine in values.items() if 1 < len(mine) <= VALUES]
    some.sort(key=lambda option: option == "methods")  # whose values are panels where others vary
    if len(some) < 2:
        return None
    down, across = some[:2]
    panels: dict[tuple[str, str], list[CellScores]] = {}
    for line in found:
        if {down, across} <= line.options.keys():
            rest = {o: v for o, v in line.options.items() if o in some[2:]}
            for title in line.scores:
                panels.setdefault((title, format_options(rest)), []).append(line)
    shown = list(panels.items())[:PANELS]
    columns = min(COLUMNS, len(shown))
    height = -(-len(shown) // columns)
    size = (figures.FIGURE_WIDTH_INCHES, height * (1.2 + 0.45 * len(values[down])))
    figure = Figure(figsize=size, layout="constrained")
    axes = figure.subplots(height, columns, squeeze=False).ravel()
    for panel, ((title, rest), mine) in zip(axes, shown, strict=False):
        _map(panel, mine, title, (down, values[down]), (across, values[across]))
        panel.set_title(f"{title}\n{rest}" if rest else title, fontsize=9)
    for panel in axes[len(shown) :]:
        panel.set_axis_off()
    return figures.render_svg(figure, "sweep", "scores over two swept options")


def _map(
    panel: Axes,
    found: Sequence[CellScores],
    title: str,
    down: tuple[str, Sequence[str]],
    across: tuple[str, Sequence[str]],
) -> None:
    """A score over two options, the best cell framed."""
    place = [
        (down[1].index(line.options[down[0]]), across[1].index(line.options[across[0]]))
        for line in found
    ]
    score_YX = np.full((len(down[1]), len(across[1])), np.nan)
    for (y, x), line in zip(place, found, strict=True):
        score_YX[y, x] = _value(line, title)
    picture = panel.imshow(score_YX, cmap="viridis", aspect="auto")
    for (y, x), value in np.ndenumerate(score_YX):
        if not math.isnan(value):
            light = float(picture.norm(value)) > 0.6  # type: ignore[arg-type]
            colour = "black" if light else "white"
            panel.text(x, y, f"{value:.3f}", ha="center", va="center", color=colour, fontsize=8)
    best = _best([line.scores.get(title) for line in found])
    if best is not None:
        y, x = place[best]
        frame = {"fill": False, "edgecolor": "#d23105", "linewidth": 2}
        panel.add_patch(Rectangle((x - 0.48, y - 0.48), 0.96, 0.96, **frame))
    panel.set_xticks(range(len(across[1])), across[1], fontsize=8)
    panel.set_yticks(range(len(down[1])), down[1], fontsize=8)
    panel.set_xlabel(across[0], fontsize=8)
    panel.set_ylabel(down[0], fontsize=8)


def _best(scores: Sequence[CellScore | None]) -> int | None:
    """Which is best, the first of several; None of none."""
    known = [(i, s) for i, s in enumerate(scores) if s is not None and not math.isnan(s.value)]
    if not known:
        return None
    sign = 1 if known[0][1].more_is_better else -1
    return max(known, key=lambda one: sign * one[1].value)[0]


def _value(line: CellScores, title: str) -> float:
    return line.scores[title].value if title in line.scores else float("nan")


def _options(found: Sequence[CellScores]) -> list[str]:
    return list(dict.fromkeys(option for line in found for option in line.options))
