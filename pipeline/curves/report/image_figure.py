"""Draw orders over their images: a figure with curves for one image, and examples for trackers."""

import math
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, zip_longest
from textwrap import wrap
from typing import Any

import numpy as np
from matplotlib.figure import Figure, SubFigure
from PIL import Image

from ...analysis.report import GalleryEntry, GroupName, figures
from ...analysis.report.gallery import Gallery
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table
from ...analysis.statistics import IMAGE_COLUMNS
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.methods.interaction import StepGains, split_step_gains
from ...errors import UsageError
from ..rows import hide_sampled_curves, restore_method_orders
from ..stored_gains import find_gaining_players
from .gallery_tiles import compute_row_heatmap, format_caption, sort_rows
from .pair_links import LINKS_LEGEND, describe_pairs, draw_links, iter_pair_rows

MIN_PANELS_PER_ROW = 4
MAX_ORDERS_PER_ROW = 5
PANEL_SIZE_INCHES = 2.4
TITLE_HEIGHT_INCHES = 0.7
CURVES_HEIGHT_INCHES = 2.6
LINKS_HEIGHT_INCHES = 4.5
TITLE_LINE_LENGTH = 42
CAPTION_LINE_LENGTH = 140
PANELS_CAPTION = (
    "The bright regions are those that an order inserts or deletes until the prediction changes, "
    "the first brightest. A panel that names no such step shows the gains of a search, or else "
    "the whole order. Patches are numbered row by row from 0."
)

TRACKED_COLUMNS = (
    "key",
    "objective",
    "prediction",
    "target",
    "label",
    "auc_probability",
    "flip",
    "value",
)
"""The columns that are copied unchanged into a tracker's table of examples."""
THUMBNAIL_PIXELS = 160
MAX_LISTED_PLAYERS = 12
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
            "picture_HWC": figures.highlight_image(reader.pixels_HWC, heatmap_HW),
            "row": row,
        }
    for row, details in iter_pair_rows(sort_rows(rows)):
        yield {
            "title": row["title"],
            "caption": describe_pairs(details),
            "picture_HWC": draw_links(reader.pixels_HWC, reader.compute_regions(row), details),
            "pair_details": details,
        }


def list_link_panels(entry: GalleryEntry) -> list[Panel]:
    """Return the panels that show an image's confirmed pairs."""
    return [panel for view in entry.views for panel in view.items if "pair_details" in panel]


def draw_image_figure(entry: GalleryEntry, styles: MethodStyles) -> Figure:
    """Draw one image with a row of panels for each objective, its curves, gains and pairs.

    `entry` must have been built with `build_panels`.
    """
    grid = [row for view in entry.views for row in _arrange_panels(view.items)]
    rows = [panel["row"] for view in entry.views for panel in view.items if "row" in panel]
    curve_rows = [row for row in rows if row["probability"] and row.get("stride") is None]
    gain_rows = select_gain_rows(rows)
    link_panels = list_link_panels(entry)
    heights = [
        (PANEL_SIZE_INCHES + TITLE_HEIGHT_INCHES) * len(grid),
        *[CURVES_HEIGHT_INCHES] * bool(curve_rows),
        *[CURVES_HEIGHT_INCHES * math.ceil(len(gain_rows) / 2)] * bool(gain_rows),
        *[LINKS_HEIGHT_INCHES * math.ceil(len(link_panels) / 2)] * bool(link_panels),
    ]
    width = max(MIN_PANELS_PER_ROW, *map(len, grid)) * PANEL_SIZE_INCHES
    figure = Figure(figsize=(width, sum(heights)), layout="constrained")
    parts = figure.subfigures(len(heights), 1, height_ratios=heights, squeeze=False).flat
    _draw_panels(next(parts), grid, styles)
    if curve_rows:
        _draw_curves(next(parts), curve_rows, styles)
    if gain_rows:
        _draw_gains(next(parts), gain_rows, styles)
    if link_panels:
        _draw_link_panels(next(parts), link_panels, styles)
    return figure


def select_gain_rows(rows: Sequence[GalleryRow]) -> list[GalleryRow]:
    """Return one row for each order whose gains can be split into own values and interactions."""
    rows_by_order: dict[tuple[str, str], GalleryRow] = {}
    for row in rows:
        if row["own_value"] is not None and row["order"]:
            rows_by_order.setdefault((row["order_fingerprint"], row["objective"]), row)
    return list(rows_by_order.values())


def build_gains_table(row: GalleryRow, styles: MethodStyles) -> Table:
    """List the gain, the own value and the interaction of the first steps of a row's order."""
    own_S, interaction_S = _get_first_gains(row)
    cells = [
        [str(step), str(player), *(f"{value:+z.2f}" for value in (own + rest, own, rest))]
        for step, (player, own, rest) in enumerate(
            zip(row["order"], own_S, interaction_S, strict=False), start=1
        )
    ]
    headings = ["step", "region", "gain", "own value", "interaction"]
    return Table(headings, cells, title=_format_gains_title(row, styles))


def build_tracker_samples(
    stored_rows: StoredRows, names: Mapping[str, GroupName], plugins: Sequence[str], limit: int
) -> Iterator[dict[str, np.ndarray | str | float | None]]:
    """Yield a thumbnail, the order and the results for each row of the first `limit` images.

    Only the fingerprints in `names` are included. An image that cannot be read is skipped, because
    the report gives the cause.
    """
    drawer = ThumbnailDrawer(Gallery(stored_rows.run, names, plugins))
    for row in _read_first_image_rows(stored_rows, limit):
        order = row["order"]
        if row["fingerprint"] not in names or not order:
            continue
        if not (thumbnails := drawer.draw(row)):
            continue
        ellipsis = ", ..." if len(order) > MAX_LISTED_PLAYERS else ""
        yield {
            **thumbnails,
            "method": names[row["fingerprint"]].title,
            **{column: row[column] for column in TRACKED_COLUMNS},
            "order": ", ".join(map(str, order[:MAX_LISTED_PLAYERS])) + ellipsis,
        }


def read_segmented_image(gallery: Gallery, row: GalleryRow) -> tuple[np.ndarray, np.ndarray] | None:
    """Return the pixels and the regions of a row's image, or None if they cannot be read."""
    reader = gallery.get_image_reader(row)
    try:
        reader.read(row["shard"], row["key"])
        return reader.pixels_HWC, reader.compute_regions(row)
    except UsageError:
        raise
    except ValueError, OSError:
        return None


class ThumbnailDrawer:
    """Draws each photograph and each order once, however many metrics have a row for it."""

    def __init__(self, gallery: Gallery):
        self._gallery = gallery
        self._photographs: dict[tuple[Hashable, ...], np.ndarray] = {}
        self._orders: dict[tuple[Hashable, ...], np.ndarray] = {}

    def draw(self, row: GalleryRow) -> dict[str, np.ndarray]:
        """Return small pictures of a row's image and its order, or nothing if it is unreadable."""
        reader = self._gallery.get_image_reader(row)
        image = (reader, *_get_image_name(row))
        if (heat_N := find_gaining_players(row, reader.build_method)) is None:
            heat_N = np.zeros(row["n_players"], np.float32)
            heat_N[row["order"]] = np.linspace(1, 0, len(row["order"]), endpoint=False)
        order = (*image, row["order_fingerprint"] or row["fingerprint"], heat_N.tobytes())
        if order not in self._orders:
            if not (segmented := read_segmented_image(self._gallery, row)):
                return {}
            if image not in self._photographs:
                self._photographs[image] = _make_thumbnail(segmented[0])
            self._orders[order] = _highlight(self._photographs[image], heat_N[segmented[1]])
        return {"photograph": self._photographs[image], "order drawn": self._orders[order]}


def _arrange_panels(panels: Sequence[Panel]) -> list[list[Panel | None]]:
    """Lay out the panels of one view so that no line of the grid mixes two objectives.

    The first column holds only the plain image.
    """
    if not panels:
        return []
    image_panel, order_panels = panels[0], [panel for panel in panels if "row" in panel]
    grid: list[list[Panel | None]] = []
    for _, group in groupby(order_panels, key=lambda panel: panel["row"]["objective"]):
        of_objective = list(group)
        starts = range(0, len(of_objective), MAX_ORDERS_PER_ROW)
        grid += [[None, *of_objective[start : start + MAX_ORDERS_PER_ROW]] for start in starts]
    grid = grid or [[None]]
    grid[0][0] = image_panel
    return grid


def _draw_panels(
    figure: SubFigure, grid: Sequence[Sequence[Panel | None]], styles: MethodStyles
) -> None:
    """Draw the panels with their titles and captions into a subfigure."""
    all_axes = figure.subplots(len(grid), max(MIN_PANELS_PER_ROW, *map(len, grid)), squeeze=False)
    for line_axes, panels in zip(all_axes, grid, strict=True):
        for axes, panel in zip_longest(line_axes, panels):
            axes.axis("off")
            if panel is None:
                continue
            axes.imshow(panel["picture_HWC"])
            axes.set_anchor("N")  # The layout leaves too little room above a centred picture.
            title = styles.format_title(panel["title"]) if "row" in panel else panel["title"]
            lines = wrap(title, TITLE_LINE_LENGTH) + wrap(panel["caption"], TITLE_LINE_LENGTH)
            axes.set_title(figures.escape_math("\n".join(lines)), fontsize=7, loc="left")
    _add_caption(figure, PANELS_CAPTION)


def _draw_link_panels(figure: SubFigure, panels: Sequence[Panel], styles: MethodStyles) -> None:
    """Draw the pictures of confirmed pairs into a subfigure, two to a line."""
    for number, panel in enumerate(panels, start=1):
        axes = figure.add_subplot(math.ceil(len(panels) / 2), min(2, len(panels)), number)
        axes.axis("off")
        axes.imshow(panel["picture_HWC"])
        lines = [styles.format_title(panel["title"]), *wrap(panel["caption"])]
        axes.set_title(figures.escape_math("\n".join(lines)), fontsize=8)
    _add_caption(figure, LINKS_LEGEND)


def _add_caption(figure: SubFigure, text: str) -> None:
    """Write a caption below a subfigure, in lines that fit the narrowest figure."""
    figure.supxlabel("\n".join(wrap(text, CAPTION_LINE_LENGTH)), fontsize=7)


def _draw_curves(figure: SubFigure, rows: Sequence[GalleryRow], styles: MethodStyles) -> None:
    """Plot the probability curves of rows into a subfigure, with one chart per objective."""
    names = {
        row["title"]: GroupName(
            method=row["method"], variant=row["title"].removeprefix(row["method"]), model=""
        )
        for row in rows
    }
    style_by_title = dict(zip(names, styles.assign_line_styles(list(names.values())), strict=True))
    objectives = list(dict.fromkeys(row["objective"] for row in rows))
    all_axes = figure.subplots(1, len(objectives), squeeze=False, sharey=True)[0]
    for axes, objective in zip(all_axes, objectives, strict=True):
        for row in rows:
            if row["objective"] == objective:
                label = figures.escape_math(styles.format_title(row["title"]))
                style = style_by_title[row["title"]]
                axes.plot(row["fraction"], row["probability"], label=label, **style)
        axes.set(title=objective, xlim=(0, 1), ylim=(-0.02, 1.02), xlabel="fraction of pixels")
        axes.grid(alpha=0.25)
        axes.legend(fontsize=7, frameon=False, loc="center left", bbox_to_anchor=(1, 0.5))
    all_axes[0].set_ylabel("probability of the target")


def _draw_gains(figure: SubFigure, rows: Sequence[GalleryRow], styles: MethodStyles) -> None:
    """Draw the gains of the first steps of each row into a subfigure, two charts to a line."""
    all_axes = figure.subplots(math.ceil(len(rows) / 2), 2, squeeze=False).flat
    for axes, row in zip_longest(all_axes, rows):
        if row is None:
            axes.axis("off")
            continue
        figures.plot_step_gains(axes, *_get_first_gains(row), row["order"])
        axes.set_title(figures.escape_math(_format_gains_title(row, styles)), fontsize=9)


def _get_first_gains(row: GalleryRow) -> StepGains:
    """Return the gains of the first steps of a row's order."""
    gains = split_step_gains(row["order"], row["objective"], row["own_value"], row["interaction"])
    return StepGains(*(part_S[: figures.SHOWN_STEPS] for part_S in gains))


def _format_gains_title(row: GalleryRow, styles: MethodStyles) -> str:
    """Return the title of the chart and the table of gains: the method and the objective."""
    change = "rise" if row["objective"] == "insertion" else "fall"
    return (
        f"{styles.format_title(row['title'])}, {row['objective']}: the {change} in its first steps"
    )


def _read_first_image_rows(stored_rows: StoredRows, limit: int) -> list[GalleryRow]:
    """Read the successful rows of the first `limit` images, in the order of their names."""
    row_n = np.flatnonzero(stored_rows.ok_N)
    position_n = (np.diff(stored_rows.image_N[row_n], prepend=-1) != 0).cumsum()
    other_columns = ("status", "fingerprint", "method", "regions", "stride")
    other_columns += ("order", "method_order")
    other_columns += ("order_fingerprint", "n_players", "scores", "own_value", "interaction")
    columns = list(dict.fromkeys((*IMAGE_COLUMNS, *TRACKED_COLUMNS, *other_columns)))
    rows = hide_sampled_curves(stored_rows.read_columns(columns, row_n[position_n <= limit]))
    rows = restore_method_orders(rows)
    sort_columns = (*IMAGE_COLUMNS, "method", "objective")
    return sorted(rows.to_pylist(), key=lambda row: [str(row[column]) for column in sort_columns])


def _get_image_name(row: GalleryRow) -> tuple[str, ...]:
    """Return the dataset, shard and key of a row."""
    return tuple(row[column] for column in IMAGE_COLUMNS)


def _highlight(thumbnail_hwC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """Darken a thumbnail where a float32 heatmap from 0 to 1 is low."""
    height, width, _ = thumbnail_hwC.shape
    heat = Image.fromarray(heat_HW).resize((width, height), Image.Resampling.NEAREST)
    picture_hwC = figures.highlight_image(thumbnail_hwC / np.float32(255), np.asarray(heat))
    return (255 * picture_hwC).clip(0, 255).astype(np.uint8)


def _make_thumbnail(pixels_HWC: np.ndarray) -> np.ndarray:
    """Convert pixels from 0 to 1 to a uint8 image with at most `THUMBNAIL_PIXELS` per side."""
    image = Image.fromarray((pixels_HWC * 255).clip(0, 255).astype(np.uint8))
    image.thumbnail((THUMBNAIL_PIXELS, THUMBNAIL_PIXELS))
    return np.asarray(image)
