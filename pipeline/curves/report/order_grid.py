"""Draw a grid of images by methods, with the players coloured by their step (MoXI, Figs. 1 and 4).

A cell shows the players of an order up to its flip, and darkens the others.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from textwrap import fill, shorten
from typing import Any

import matplotlib
import numpy as np
from matplotlib.axes import Axes
from matplotlib.cm import ScalarMappable
from matplotlib.colors import Normalize
from matplotlib.figure import Figure

from ...analysis.report import GalleryEntry, figures
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.paper import PAPER_STYLE
from ...inference.game import OBJECTIVES
from .gallery_tiles import compute_row_heatmap, curve_follows_order

STEP_COLOURS = matplotlib.colormaps["plasma_r"]
STEP_OPACITY = 0.55
TITLE_LINE_LENGTH = 18
MARGIN_HEIGHT_INCHES = 0.85
"""The room for the titles of the columns and for the colour bar."""
Cell = Mapping[str, Any]


def build_cells(rows: Sequence[GalleryRow], reader: RunImageReader) -> Iterable[Cell]:
    """Yield each order of the reader's image, with the step of each pixel, or 0 after the flip.

    An order is drawn once for each curve along it. Without such a curve, it is drawn once, whole.
    """
    drawn_orders = set()
    for row in sorted(rows, key=lambda row: (not curve_follows_order(row), row["title"])):
        order_id = (row["order_fingerprint"] or row["fingerprint"], row["objective"])
        if order_id in drawn_orders and not curve_follows_order(row):
            continue
        drawn_orders.add(order_id)
        step_N = np.zeros(row["n_players"], int)
        step_N[row["order"]] = np.arange(1, len(row["order"]) + 1)
        step_N[compute_row_heatmap(row) == 0] = 0
        yield {
            "title": row["title"],
            "objective": row["objective"],
            "pixels_HWC": reader.pixels_HWC,
            "step_HW": step_N[reader.compute_regions(row)],
            "n_steps": int(np.count_nonzero(step_N)),
            "has_flip": curve_follows_order(row),
        }


def draw_order_grids(
    entries: Sequence[GalleryEntry], styles: MethodStyles, width_inches: float
) -> Iterator[tuple[str, Figure]]:
    """Yield the file name and the grid of each objective. The entries come from `build_cells`."""
    for objective in OBJECTIVES:
        lines = [
            (view.classes.get("target", entry.key), cells)
            for entry in entries
            for view in entry.views
            if (cells := _select_cells(view.items, objective))
        ]
        if lines:
            with matplotlib.rc_context(PAPER_STYLE):
                figure = _draw_grid(lines, objective, styles, width_inches)
            yield f"{objective}_grid", figure


def _select_cells(cells: Sequence[Cell], objective: str) -> dict[str, Cell]:
    """Return the cells of one objective by the title of their method."""
    return {cell["title"]: cell for cell in cells if cell["objective"] == objective}


def _draw_grid(
    lines: Sequence[tuple[str, Mapping[str, Cell]]],
    objective: str,
    styles: MethodStyles,
    width_inches: float,
) -> Figure:
    """Draw one line for each image, from its class and its cells by method.

    The method that needs the fewest steps comes first.
    """
    steps_by_title: dict[str, list[int]] = {}
    for _, cells in lines:
        for title, cell in cells.items():
            steps_by_title.setdefault(title, []).append(cell["n_steps"])
    titles = sorted(steps_by_title, key=lambda title: (np.mean(steps_by_title[title]), title))
    last_step = max(int(cell["step_HW"].max()) for _, cells in lines for cell in cells.values())
    scale = ScalarMappable(Normalize(1, max(2, last_step)), STEP_COLOURS)

    height_inches = len(lines) * width_inches / (1 + len(titles)) + MARGIN_HEIGHT_INCHES
    figure = Figure(figsize=(width_inches, height_inches), layout="constrained")
    all_axes = figure.subplots(len(lines), 1 + len(titles), squeeze=False)
    for (image_axes, *cell_axes), (class_name, cells) in zip(all_axes, lines, strict=True):
        image_axes.imshow(next(iter(cells.values()))["pixels_HWC"])
        image_axes.set_ylabel(figures.escape_math(shorten(class_name, 24, placeholder="...")))
        for axes, title in zip(cell_axes, titles, strict=True):
            if title in cells:
                _draw_cell(axes, cells[title], scale)
    for axes in all_axes.flat:
        axes.set(xticks=[], yticks=[], frame_on=False)
    for axes, title in zip(all_axes[0], ["input", *map(styles.format_title, titles)], strict=True):
        axes.set_title(figures.escape_math(fill(title, TITLE_LINE_LENGTH)))
    has_flips = all(cell["has_flip"] for _, cells in lines for cell in cells.values())
    label = f"step of {objective}" + ", until the prediction changes" * has_flips
    figure.colorbar(
        scale, ax=all_axes, location="bottom", shrink=0.5, pad=0.01, aspect=40, label=label
    )
    return figure


def _draw_cell(axes: Axes, cell: Cell, scale: ScalarMappable) -> None:
    """Tint the picked players by their step, darken the others, and write their number."""
    pixels_HWC, step_HW = cell["pixels_HWC"], cell["step_HW"]
    tinted_HWC = (1 - STEP_OPACITY) * pixels_HWC + STEP_OPACITY * scale.to_rgba(step_HW)[..., :3]
    axes.imshow(np.where(step_HW[..., None] > 0, tinted_HWC, 0.35 * pixels_HWC).clip(0, 1))
    if not cell["has_flip"]:
        return
    box = {"facecolor": "black", "edgecolor": "none", "pad": 1}
    position = {"transform": axes.transAxes, "ha": "right", "va": "bottom"}
    axes.text(0.98, 0.02, str(cell["n_steps"]), color="white", bbox=box, **position)
