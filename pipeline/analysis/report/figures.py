"""Draw grids of pictures and plots, as figures with a paper's font size or as HTML."""

import io
import math
import warnings
from collections.abc import Sequence
from itertools import zip_longest
from textwrap import fill
from typing import Any

import matplotlib
from markupsafe import Markup, escape
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.cm import ScalarMappable
from matplotlib.colors import Normalize
from matplotlib.figure import Figure, SubFigure
from matplotlib.rcsetup import cycler
from matplotlib.ticker import MaxNLocator

from .grid import Cell, Grid, Picture, Plot, Series
from .method_styles import COLOURS
from .plots import TICK_FONT_SIZE, draw_plot, escape_math

FONT_SIZE, MIN_FONT_SIZE = 8, 5
STYLE: dict[Any, Any] = {
    "font.size": FONT_SIZE,
    "axes.labelsize": FONT_SIZE,
    "figure.titlesize": FONT_SIZE + 1,
    "legend.fontsize": TICK_FONT_SIZE,
    "legend.frameon": False,
    "axes.prop_cycle": cycler(color=COLOURS),
    "axes.linewidth": 0.6,
    "pdf.fonttype": 42,  # Embed TrueType fonts, because conferences reject Type 3 fonts.
    "svg.fonttype": "none",
}
METADATA_WITHOUT_DATE = {
    "pdf": {"CreationDate": None},
    "svg": {"Date": None},
    "png": {"Software": None},
    "jpg": None,
    "jpeg": None,
}
CHARACTERS_PER_INCH = 15
LINE_INCHES = 0.135
PICTURE_PAD_INCHES = 0.015
ROW_TITLES_INCHES = 0.3
COLOUR_BAR_INCHES = 0.5
LEGEND_SAMPLE_CHARACTERS = 7
PAGE_PLOT_INCHES = 3
"""On a phone, the report enlarges a plot of this width, whose smallest text has 9 pixels."""


def draw_figure(grids: Sequence[Grid], width_inches: float) -> Figure:
    """Draw grids below each other. The figure is not registered with pyplot."""
    with matplotlib.rc_context(STYLE):
        figure = Figure(layout="constrained")
        if not any(grid.plots for grid in grids):
            pads = dict.fromkeys(("w_pad", "h_pad"), PICTURE_PAD_INCHES)
            figure.set_layout_engine("constrained", wspace=0, hspace=0, **pads)
        places = figure.add_gridspec(len(grids), 1)
        heights = [
            _draw_grid(figure.add_subfigure(places[i]) if grids[1:] else figure, x, width_inches)
            for i, x in enumerate(grids)
        ]
    places.set_height_ratios(heights)
    figure.set_size_inches(width_inches, sum(heights))
    return figure


def render_figure(figure: Figure, extension: str, dpi: int = 100, salt: str = "") -> bytes:
    """Return a reproducible file. `salt` keeps the IDs in an SVG apart from those of others."""
    buffer = io.BytesIO()
    with matplotlib.rc_context({**STYLE, "svg.hashsalt": salt}), warnings.catch_warnings():
        # A character that the font lacks is drawn as a box, which needs no further warning.
        warnings.filterwarnings("ignore", "Glyph .* missing")
        figure.savefig(buffer, format=extension, dpi=dpi, metadata=METADATA_WITHOUT_DATE[extension])
    return buffer.getvalue()


def render_svg(figure: Figure, description: str) -> Markup:
    """Render a figure as an `<svg>` element, which screen readers announce as `description`."""
    content = render_figure(figure, "svg", salt=description).decode().partition("<svg ")[2]
    return Markup(f'<svg role="img" aria-label="{escape(description)}" {content}')


def render_page_plot(plot: Plot, context: str) -> Markup:
    """Render a plot with its own legend, so that a narrow screen can stack the plots of a grid."""
    description = ", ".join(filter(None, [plot.title, plot.x_label, context]))
    return render_svg(draw_figure([Grid([[plot]])], PAGE_PLOT_INCHES), description)


def _draw_grid(figure: Figure | SubFigure, grid: Grid, width_inches: float) -> float:
    """Fill a figure, and return the height that it needs in inches."""
    side_inches = (width_inches - ROW_TITLES_INCHES * bool(grid.row_titles)) / grid.n_columns
    longest = max((len(word) for title in grid.column_titles for word in title.split()), default=1)
    fitting_size = FONT_SIZE * CHARACTERS_PER_INCH * side_inches / (longest + 1)
    font_size = min(FONT_SIZE, max(MIN_FONT_SIZE, fitting_size))
    sharing = "row" if grid.shares_y else False
    all_axes = figure.subplots(len(grid.rows), grid.n_columns, squeeze=False, sharey=sharing)
    entries, heights, n_lines = [], [], 0.0
    for index, (row_axes, row) in enumerate(zip(all_axes, grid.rows, strict=True)):
        titles = [cell.title if cell else "" for cell in row]
        if grid.column_titles and not index:
            pairs = zip_longest(grid.column_titles, titles, fillvalue="")
            titles = ["\n".join(filter(None, pair)) for pair in pairs]
        titles = [_wrap(title, side_inches, font_size) for title in titles]
        for axes, cell, title in zip_longest(row_axes, row, titles):
            entries += _draw_cell(axes, cell, font_size, has_legend=not grid.shares_legend)
            axes.set_title(title or "", size=font_size, pad=3)
        heights.append(max(_choose_height(cell, side_inches) for cell in row))
        n_lines += max(len(title.splitlines()) for title in titles) * font_size / FONT_SIZE
    all_axes[0, 0].get_gridspec().set_height_ratios(heights)
    for axes, title, inches in zip(all_axes[:, 0], grid.row_titles, heights, strict=False):
        axes.set_ylabel(_wrap(title, inches, font_size, max_lines=3), size=font_size, labelpad=2)
    if grid.title:
        n_lines += len(figure.suptitle(_wrap(grid.title, width_inches)).get_text().split("\n")) + 1
    if entries:
        n_lines += _add_legend(figure, entries, width_inches)
    elif grid.caption:
        caption = figure.supxlabel(_wrap(grid.caption, width_inches), size=FONT_SIZE)
        n_lines += len(caption.get_text().split("\n"))
    if bar := grid.colour_bar:
        scale = ScalarMappable(Normalize(1, bar.last), bar.colormap)
        place = {"location": "bottom", "shrink": 0.5, "aspect": 40, "pad": 0.01}
        ticks, label = MaxNLocator(nbins=6, integer=True), _wrap(bar.label, width_inches)
        figure.colorbar(scale, ax=all_axes, ticks=ticks, label=label, **place)
    return sum(heights) + n_lines * LINE_INCHES + COLOUR_BAR_INCHES * bool(grid.colour_bar)


def _draw_cell(
    axes: Axes, cell: Cell, font_size: float, *, has_legend: bool
) -> list[tuple[Series, Artist]]:
    """Draw a cell without its title, and return the entries that it leaves to a shared legend."""
    if isinstance(cell, Plot):
        entries = draw_plot(axes, cell)
        if has_legend and entries:
            axes.legend([x for _, x in entries], [escape_math(x.name) for x, _ in entries])
        return [] if has_legend else entries
    axes.set(xticks=[], yticks=[], frame_on=False, anchor="N")
    if cell:
        axes.imshow(cell.pixels_HWC.clip(0, 1))
    if cell and cell.badge:
        box = {"facecolor": "black", "edgecolor": "none", "pad": 1}
        position = {"transform": axes.transAxes, "ha": "right", "va": "bottom"}
        axes.text(0.96, 0.04, cell.badge, color="white", size=font_size, bbox=box, **position)
    return []


def _choose_height(cell: Cell, side_inches: float) -> float:
    """Return the height of a cell without its title. A plot needs room for its labels."""
    if isinstance(cell, Picture):
        return side_inches * cell.pixels_HWC.shape[0] / cell.pixels_HWC.shape[1]
    return min(0.8 + 0.42 * side_inches, 2.4) if cell else LINE_INCHES


def _add_legend(
    figure: Figure | SubFigure, entries: Sequence[tuple[Series, Artist]], width_inches: float
) -> float:
    """Add a legend below all plots with as many columns as fit, and return its number of lines."""
    by_name = {series.name: artist for series, artist in entries}
    marks = {series.name: series.mark for series, _ in entries if series.mark}
    text_inches = width_inches - LEGEND_SAMPLE_CHARACTERS / CHARACTERS_PER_INCH
    labels = [_wrap(name + marks.get(name, ""), text_inches) for name in by_name]
    column_width = max(map(len, labels)) + LEGEND_SAMPLE_CHARACTERS
    n_columns = max(1, int(width_inches * CHARACTERS_PER_INCH / column_width))
    figure.legend(list(by_name.values()), labels, loc="outside lower center", ncols=n_columns)
    return 0.5 + 1.1 * math.ceil(sum(len(label.splitlines()) for label in labels) / n_columns)


def _wrap(text: str, inches: float, font_size: float = FONT_SIZE, **options: Any) -> str:
    """Break each line of a user's text to fit a width. An arrow stays with its word."""
    length = max(4, math.floor(inches * CHARACTERS_PER_INCH * FONT_SIZE / font_size))
    for arrow in "↑↓":
        text = text.replace(f" {arrow}", f"\N{NO-BREAK SPACE}{arrow}")
    options |= {"break_on_hyphens": False, "placeholder": "..."}
    return escape_math("\n".join(fill(line, length, **options) for line in text.splitlines()))
