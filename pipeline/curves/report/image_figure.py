"""Draw the orders of one image over that image, with their curves, gains and pairs."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched, groupby
from typing import Any

from matplotlib.figure import Figure

from ...analysis.report import GalleryEntry, GroupName, figures, overlays
from ...analysis.report.grid import Cell, Grid, Picture, Plot, Series
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table
from ...attribution.methods.interaction import StepGains, split_step_gains
from .gallery_tiles import compute_row_heatmap, format_caption, sort_rows
from .pair_links import LINKS_LEGEND, build_pairs_table, describe_pairs, draw_links, iter_pair_rows
from .step_gains import plot_gains, tabulate_gains

MIN_PANELS_PER_ROW = 4
MAX_ORDERS_PER_ROW = 5
PANEL_SIZE_INCHES = 2.4
PANELS_CAPTION = (
    "The bright regions are those that an order inserts or deletes until the prediction changes, "
    "the first brightest. A panel that names no such step shows the gains of a search, or else "
    "the whole order. Patches are numbered row by row from 0."
)
Panel = Mapping[str, Any]
"""One picture of a figure, as `build_panels` yields it."""


def build_panels(rows: Sequence[GalleryRow], reader: RunImageReader) -> Iterable[Panel]:
    """Render an image and each of its orders as the panels of a figure.

    Yields:
        First the plain image, then one panel per row. Each has a `title`, a `caption` and the
        pixels as `picture_HWC`. The panel of a row also has that `row`. The last panels show
        confirmed pairs as links, and have their `pair_details`.
    """
    classes = reader.format_row_classes(rows[0])
    caption = ", ".join(f"{role} {class_name}" for role, class_name in classes.items())
    yield {"title": rows[0]["key"], "caption": caption, "picture_HWC": reader.pixels_HWC}
    for row in sort_rows(rows):
        heatmap_HW = compute_row_heatmap(row, reader)[reader.compute_regions(row)]
        yield {
            "title": f"{row['title']}, {row['objective']}",
            "caption": format_caption(row),
            "picture_HWC": overlays.highlight_image(reader.pixels_HWC, heatmap_HW),
            "row": row,
        }
    for row, details in iter_pair_rows(sort_rows(rows)):
        yield {
            "title": row["title"],
            "caption": describe_pairs(details),
            "picture_HWC": draw_links(reader.pixels_HWC, reader.compute_regions(row), details),
            "pair_details": details,
        }


def draw_image_figure(entry: GalleryEntry, styles: MethodStyles) -> Figure:
    """Draw an entry of `build_panels`: a row of panels for each objective, and then the rest."""
    lines = [line for view in entry.views for line in _arrange_orders(view.items, styles)]
    n_columns = max(MIN_PANELS_PER_ROW, *map(len, lines))
    padded = [[*line, *[None] * (n_columns - len(line))] for line in lines]
    gains = [plot_gains(*arguments) for arguments in _iter_gains(entry, styles)]
    links = [_to_picture(panel, styles) for panel in _select_panels(entry, "pair_details")]
    grids = [
        Grid(padded, caption=PANELS_CAPTION),
        Grid(list(batched(_plot_curves(entry, styles), 2, strict=False)), shares_y=True),
        Grid(list(batched(gains, 2, strict=False))),
        Grid([[*pair, None][:2] for pair in batched(links, 2, strict=False)], caption=LINKS_LEGEND),
    ]
    return figures.draw_figure([x for x in grids if x.rows], n_columns * PANEL_SIZE_INCHES)


def build_image_tables(entry: GalleryEntry, styles: MethodStyles) -> list[Table]:
    """List the gains and the pairs that the figure of an entry shows."""
    return [tabulate_gains(*arguments) for arguments in _iter_gains(entry, styles)] + [
        build_pairs_table(panel["pair_details"], styles.format_title(panel["title"]))
        for panel in _select_panels(entry, "pair_details")
    ]


def _select_panels(entry: GalleryEntry, key: str) -> list[Panel]:
    return [panel for view in entry.views for panel in view.items if key in panel]


def _to_picture(panel: Panel, styles: MethodStyles) -> Picture:
    return Picture(
        panel["picture_HWC"], f"{styles.format_title(panel['title'])}\n{panel['caption']}"
    )


def _arrange_orders(panels: Sequence[Panel], styles: MethodStyles) -> list[list[Cell]]:
    """Lay out one view so that no line mixes two objectives, beside a column for the image."""
    if not panels:
        return []
    by_objective = groupby((x for x in panels if "row" in x), key=lambda x: x["row"]["objective"])
    lines: list[list[Cell]] = [
        [None, *(_to_picture(panel, styles) for panel in line)]
        for _, own in by_objective
        for line in batched(own, MAX_ORDERS_PER_ROW, strict=False)
    ] or [[None]]
    lines[0][0] = Picture(panels[0]["picture_HWC"], "{title}\n{caption}".format(**panels[0]))
    return lines


def _plot_curves(entry: GalleryEntry, styles: MethodStyles) -> Iterator[Plot]:
    """Yield a plot of the whole probability curves for each objective."""
    rows = [panel["row"] for panel in _select_panels(entry, "row")]
    rows = [row for row in rows if row["probability"] and row.get("stride") is None]
    names = [
        GroupName(method=row["method"], variant=row["title"].removeprefix(row["method"]), model="")
        for row in rows
    ]
    series: dict[str, list[Series]] = {}
    for row, style in zip(rows, styles.assign_line_styles(names), strict=True):
        name = styles.format_title(row["title"])
        line = Series(name, row["fraction"], row["probability"], style=style)
        series.setdefault(row["objective"], []).append(line)
    for objective, lines in series.items():
        labels = "fraction of pixels", "probability of the target"
        yield Plot(objective, lines, *labels, x_range=(0, 1), y_range=(-0.02, 1.02))


def _iter_gains(
    entry: GalleryEntry, styles: MethodStyles
) -> Iterator[tuple[str, StepGains, list[int]]]:
    """Yield the title, the gains and the players of each order that has own values."""
    rows_by_order: dict[tuple[str, str], GalleryRow] = {}
    for row in (panel["row"] for panel in _select_panels(entry, "row")):
        if row["own_value"] is not None and row["order"]:
            rows_by_order.setdefault((row["order_fingerprint"], row["objective"]), row)
    for (_, objective), row in rows_by_order.items():
        change = "rise" if objective == "insertion" else "fall"
        title = f"{styles.format_title(row['title'])}, {objective}: the {change} in its first steps"
        gains = split_step_gains(
            row["order"], row["objective"], row["own_value"], row["interaction"]
        )
        yield title, gains, row["order"]
