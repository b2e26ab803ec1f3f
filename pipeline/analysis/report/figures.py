"""Matplotlib helpers for the report: consistent line styles, legends, and inline SVG.

Matplotlib is imported on first use, because workers and audits need only `highlight_image`.
"""

import io
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
from markupsafe import Markup, escape

from ..statistics import Band
from .content import GroupName
from .document import Chart

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

COLOURS = (
    *("#0072b2", "#009e73", "#e69f00", "#cc79a7", "#b2182b", "#56b4e9", "#6a3d9a"),
    *("#4b4b4b", "#7f5539", "#e7298a"),
)
"""Colours of Okabe and Ito, which colour-blind readers can distinguish, and a few darker ones."""
HEAT_COLORMAP = "viridis"
"""A perceptually uniform colour map that also works for colour-blind readers."""
SIGNED_COLORMAP = "RdBu_r"
"""A colour map from -1 (blue) over 0 (white) to 1 (red)."""
DASHES = ("-", "--", ":", "-.")
MARKERS = ("", "o", "s", "^", "D", "v", "P", "X")
FIGURE_WIDTH_INCHES = 9.5
SHOWN_STEPS = 12
"""The number of first steps of an order whose gains a figure shows."""


def assign_line_styles(names: Sequence[GroupName]) -> list[dict[str, Any]]:
    """Choose line styles so that methods differ by colour, and variants by dashes and marker.

    Each style holds keyword arguments for `Axes.plot`.
    """
    methods = list(dict.fromkeys(name.method for name in names))
    variants = list(dict.fromkeys(name.variant for name in names))
    styles = []
    for name in names:
        marker_index, dash_index = divmod(variants.index(name.variant), len(DASHES))
        styles.append(
            {
                "color": COLOURS[methods.index(name.method) % len(COLOURS)],
                "linestyle": DASHES[dash_index],
                "marker": MARKERS[marker_index % len(MARKERS)],
                "markevery": 0.1,
                "markersize": 4,
            }
        )
    return styles


def create_panels(titles: Sequence[str]) -> tuple[Figure, Sequence[Axes]]:
    """Create a figure of the report's width with a row of empty panels."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(FIGURE_WIDTH_INCHES, 3.6), layout="constrained")
    (panels,) = figure.subplots(1, len(titles), squeeze=False)
    for panel, title in zip(panels, titles, strict=True):
        panel.set_title(title)
        panel.grid(alpha=0.25)
    return figure, panels


def plot_band(panel: Axes, x_G: Any, band: Band, style: Mapping[str, Any], label: str) -> None:
    """Plot a mean as a line and its confidence interval as a shaded area."""
    panel.plot(x_G, band.mean_G, lw=1.8, label=label, **style)
    panel.fill_between(x_G, band.low_G, band.high_G, color=style["color"], alpha=0.15, lw=0)


def draw_chart(chart: Chart) -> Markup:
    """Draw a chart of a document as an `<svg>` element that fits a phone."""
    from matplotlib.figure import Figure

    from .paper import add_legend

    figure = Figure(figsize=(5.2, 3.4), layout="constrained")
    axes, title = figure.subplots(), chart.title or chart.name
    axes.set(title=escape_math(title), xlabel=chart.axis, ylabel=chart.quantity)
    axes.grid(alpha=0.25)
    names = [GroupName(method=name, variant="", model="") for name in chart.lines]
    for (name, band), style in zip(chart.lines.items(), assign_line_styles(names), strict=True):
        plot_band(axes, chart.x_G, band, style, escape_math(chart.legend.get(name, name)))
    add_legend(figure, axes.get_legend_handles_labels()[0])
    return render_svg(figure, chart.key, title)


def render_svg(figure: Figure, salt: str, title: str) -> Markup:
    """Render a figure as an `<svg>` element. The same figure always gives the same text.

    `salt` keeps its IDs distinct from those of other figures, and `title` is for screen readers.
    """
    import matplotlib

    buffer = io.StringIO()
    with matplotlib.rc_context({"svg.hashsalt": salt}):
        figure.savefig(buffer, format="svg", metadata={"Date": None})
    document = buffer.getvalue()
    after_tag_name = document[document.index("<svg") + len("<svg ") :]
    return Markup(f'<svg role="img" aria-label="{escape(title)}" {after_tag_name}')


def escape_math(text: str) -> str:
    """Keep Matplotlib from reading the dollar signs in a user's text as a formula."""
    return text.replace("$", r"\$")


def plot_step_gains(
    axes: Axes, own_S: np.ndarray, interaction_S: np.ndarray, players: Sequence[int]
) -> None:
    """Draw the gain of each step of an order as a dot, and its two parts as bars."""
    step_S = np.arange(len(own_S))
    axes.bar(step_S - 0.2, own_S, 0.4, color="#8a93a1", label="own value")
    axes.bar(step_S + 0.2, interaction_S, 0.4, color=COLOURS[4], label="interaction")
    axes.plot(step_S, own_S + interaction_S, "k.", label="gain")
    axes.axhline(0, color="black", lw=0.6)
    axes.set_xticks(step_S, list(map(str, players[: len(own_S)])), fontsize=7)
    axes.set(xlabel="region, in the order of the steps", ylabel="log-odds")
    axes.legend(fontsize=7, frameon=False)


def highlight_image(pixels_HWC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """Darken an image where its heatmap is low, so that the important pixels stand out.

    All values lie between 0 and 1. A pixel becomes dark grey at 0, and is unchanged at 1.
    """
    dark_HWC = 0.16 * _average_channels(pixels_HWC) + 0.09
    visibility_HW = np.where(heat_HW > 0, 0.4 + 0.6 * heat_HW, 0)
    return dark_HWC + (pixels_HWC - dark_HWC) * visibility_HW[..., None]


def tint_image(pixels_HWC: np.ndarray, share_HW: np.ndarray) -> np.ndarray:
    """Lay a map over a grey copy of an image, from dark blue at 0 to yellow at 1."""
    from matplotlib import colormaps

    colours_HWC = colormaps["viridis"](share_HW)[..., :3]
    return 0.7 * colours_HWC + 0.3 * _average_channels(pixels_HWC)


def _average_channels(pixels_HWC: np.ndarray) -> np.ndarray:
    """Return the grey image (H, W, 1). `mean` is slow along such a short axis."""
    return np.einsum("hwc->hw", pixels_HWC)[..., None] / pixels_HWC.shape[2]
