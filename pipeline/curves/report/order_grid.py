"""Draw grids of images by methods for a paper.

In the grid of an objective, the players of an order are coloured by their step up to its flip, and
the others are dark (MoXI, Figs. 1 and 4). The grid of heatmaps has the pictures of the report.
A grid fits on a page: its pictures shrink to a limit, and further images go to a further file.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched
from typing import Any, NamedTuple

import numpy as np
from matplotlib.figure import Figure

from ...analysis.report import GalleryEntry, figures, overlays
from ...analysis.report.content import ImageView
from ...analysis.report.grid import ColourBar, Grid, Picture
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.method_styles import MethodStyles
from ...core.components.metric_settings import DEFAULT_METRIC
from ...inference.game import OBJECTIVES
from ...runtime.sweep.cell_names import name_cells
from .gallery_tiles import OrderGallery, compute_step_heatmap, curve_follows_order, get_flip
from .method_pictures import CLASS_INDEX, describe_mistake, draw_heatmap

STEP_COLORMAP = "plasma_r"
STEP_OPACITY = 0.55
PAGE_HEIGHT_INCHES = 8.5
"""The height of the text on a page of a paper, without a caption."""
PICTURES_HEIGHT_INCHES = 7.4
"""The part of that height that the headings and the colour bar leave."""
MIN_IMAGES_PER_PAGE = 10


class Line(NamedTuple):
    """One image as one model sees it. `note` stands above the image, and `cells` have titles."""

    title: str
    note: str
    cells: Mapping[str, GalleryRow]


def select_drawn_rows(rows: Sequence[GalleryRow], gallery: OrderGallery) -> list[GalleryRow]:
    """Keep one of an image's rows for each order, however many metrics have scored that order.

    A whole curve along the order comes first, and then the run's masking and the default metric.
    """
    candidates: dict[tuple[str, ...], list[tuple[Any, ...]]] = {}
    for index, row in enumerate(map(gallery.add_display_columns, rows)):
        merits = (
            row["status"] == "ok",
            curve_follows_order(row),
            row["curve_masking"] == row["masking"],
            row["metric"].name == DEFAULT_METRIC,
        )
        order = row["order_fingerprint"] or row["fingerprint"]
        column = order, row["objective"], row["model"], row["masking"]
        candidates.setdefault(column, []).append((merits, row["title"], index))
    return [rows[max(own)[-1]] for own in candidates.values()]


def build_cells(rows: Sequence[GalleryRow], reader: RunImageReader) -> Iterable[GalleryRow]:
    """Yield each row of the reader's image, with the step of each pixel, or 0 after the flip.

    Without a curve along it, an order is drawn whole.
    """
    for row in rows:
        step_N = np.zeros(row["n_players"], int)
        step_N[row["order"]] = np.arange(1, len(row["order"]) + 1)
        step_N[compute_step_heatmap(row) == 0] = 0
        yield row | {
            "pixels_HWC": reader.pixels_HWC,
            "heatmap_HWC": draw_heatmap(row, reader),
            "step_HW": step_N[reader.compute_regions(row)],
            "n_steps": int(np.count_nonzero(step_N)),
        }


def draw_order_grids(
    entries: Sequence[GalleryEntry],
    styles: MethodStyles,
    width_inches: float,
    methods: Sequence[str] = (),
) -> Iterator[tuple[str, Figure]]:
    """Yield the file name and the figure of each grid.

    The entries come from `build_cells`. `methods` replaces the usual order of the columns. If the
    entries have several models, each line names its own.
    """
    models = list(dict.fromkeys(view.model for entry in entries for view in entry.views))
    model_names = dict(zip(models, name_cells([{"model": x} for x in models]), strict=True))
    for kind in (*OBJECTIVES, "heatmap"):
        lines = [
            _build_line(entry, view, cells, model_names[view.model] if models[1:] else "")
            for entry in entries
            for view in entry.views
            if (cells := _select_cells(view.items, kind))
        ]
        titles = _sort_titles(lines, kind, methods)
        n_fitting = math.floor(PICTURES_HEIGHT_INCHES * (1 + len(titles)) / width_inches)
        pages = batched(lines, max(MIN_IMAGES_PER_PAGE, n_fitting), strict=False)
        for number, page in enumerate(pages, start=1):
            grid = _build_grid(page, titles, kind, styles)
            fitting_inches = PICTURES_HEIGHT_INCHES * grid.n_columns / len(page)
            figure = figures.draw_figure([grid], min(width_inches, fitting_inches))
            figure.set_figheight(min(figure.get_figheight(), PAGE_HEIGHT_INCHES))
            yield f"{kind}_grid" + f"_{number}" * (number > 1), figure


def _build_line(
    entry: GalleryEntry, view: ImageView, cells: Mapping[str, GalleryRow], model: str
) -> Line:
    target = CLASS_INDEX.sub("", view.classes.get("target", entry.key))
    mistake = describe_mistake(next(iter(cells.values())), view.classes)
    if not model:
        return Line(target, mistake, cells)
    return Line(model, "\n".join(filter(None, [target, mistake])), cells)


def _select_cells(cells: Sequence[Any], kind: str) -> dict[str, GalleryRow]:
    """Pick one image's cells for the insertion, deletion or heatmap grid, by column title."""
    if kind != "heatmap":
        return {cell["title"]: cell for cell in cells if cell["objective"] == kind}
    insertion_last = sorted(cells, key=lambda cell: cell["objective"] == "insertion")
    chosen = {x["order_fingerprint"] or x["fingerprint"]: x for x in insertion_last}.values()
    # A title may also name a masking, on which only some heatmaps depend.
    counts = Counter(cell["method"] for cell in chosen)
    return {cell["method" if counts[cell["method"]] == 1 else "title"]: cell for cell in chosen}


def _sort_titles(lines: Sequence[Line], kind: str, methods: Sequence[str]) -> list[str]:
    """Order the columns as `methods`, and else by the steps that they need.

    Among heatmaps, the controls come last, which make no forward pass. The variants of a method
    stand together, in the order of their numbers.
    """
    all_cells = [cell for line in lines for cell in line.cells.values()]
    method_by_title = {title: x["method"] for line in lines for title, x in line.cells.items()}

    def rank(title: str) -> tuple[int, float, str, list[float], str]:
        method = method_by_title[title]
        cells = [cell for cell in all_cells if cell["method"] == method]
        usual = np.mean(
            [not x["evaluations"] if kind == "heatmap" else x["n_steps"] for x in cells]
        )
        numbers = list(map(float, re.findall(r"(?<==)-?\d+(?:\.\d+)?", title)))
        return methods.index(method) if methods else 0, float(usual), method, numbers, title

    return sorted(method_by_title, key=rank)


def _build_grid(
    lines: Sequence[Line], titles: Sequence[str], kind: str, styles: MethodStyles
) -> Grid:
    """Put each image before its heatmaps, or before its steps for an objective."""
    all_cells = [cell for line in lines for cell in line.cells.values()]
    last_step = max(2, *(int(cell["step_HW"].max()) for cell in all_cells))
    label = f"step of {kind}"
    if all(map(curve_follows_order, all_cells)):
        label += ", until the prediction changes"

    def draw(cell: GalleryRow) -> Picture:
        return Picture(cell["heatmap_HWC"]) if kind == "heatmap" else _draw_steps(cell, last_step)

    rows = [
        [Picture(next(iter(cells.values()))["pixels_HWC"], note)]
        + [draw(cells[title]) if title in cells else None for title in titles]
        for _, note, cells in lines
    ]
    return Grid(
        rows,
        column_titles=["input", *map(styles.format_title, titles)],
        row_titles=[line.title for line in lines],
        colour_bar=None if kind == "heatmap" else ColourBar(STEP_COLORMAP, last_step, label),
    )


def _draw_steps(cell: GalleryRow, last_step: int) -> Picture:
    """Tint the picked players by their step, darken the others, and write their number."""
    pixels_HWC, step_HW = cell["pixels_HWC"], cell["step_HW"]
    colours_HWC = overlays.colour_map((step_HW - 1) / (last_step - 1), STEP_COLORMAP)
    tinted_HWC = (1 - STEP_OPACITY) * pixels_HWC + STEP_OPACITY * colours_HWC
    count = "never" if get_flip(cell) is None else str(cell["n_steps"])
    return Picture(
        np.where(step_HW[..., None] > 0, tinted_HWC, 0.35 * pixels_HWC),
        badge=count if curve_follows_order(cell) else "",
    )
