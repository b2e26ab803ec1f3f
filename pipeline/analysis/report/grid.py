"""The content of every figure: a grid of pictures and plots, as plain values.

`figures` draws a grid for a file, a notebook or the report. P is the number of points of a series.
"""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal, NamedTuple

import numpy as np

type Numbers = Sequence[float] | np.ndarray


class Picture(NamedTuple):
    """Pixels from 0 to 1, with a text about them, and a short `badge` in their corner."""

    pixels_HWC: np.ndarray
    title: str = ""
    badge: str = ""


@dataclass(frozen=True)
class Series:
    """Values with their optional intervals. A series without a name has no entry in the legend.

    Attributes:
        kind: A line has its intervals as a band, and points have them as error bars. A rule is a
            vertical line at its only x, and its interval lies along the x axis.
        style: The arguments for Matplotlib's `plot` or `bar`, such as the colour.
        mark: A sign such as †, which follows the name.
    """

    name: str
    x_P: Numbers
    y_P: Numbers = ()
    low_P: Numbers = ()
    high_P: Numbers = ()
    _: KW_ONLY
    kind: Literal["line", "points", "bars", "rule"] = "line"
    style: Mapping[str, Any] = field(default_factory=dict)
    mark: str = ""


@dataclass(frozen=True)
class Plot:
    """Series on common axes.

    Attributes:
        x_names: The name of each position on the x axis, if the positions are no quantity.
        y_linear_limit: The magnitude beyond which the y axis is logarithmic.
    """

    title: str
    series: Sequence[Series]
    x_label: str = ""
    y_label: str = ""
    _: KW_ONLY
    x_range: tuple[float, float] | None = None
    y_range: tuple[float, float] | None = None
    x_names: Mapping[int, str] = field(default_factory=dict)
    y_linear_limit: float | None = None


type Cell = Picture | Plot | None


class ColourBar(NamedTuple):
    """The legend of a Matplotlib colour map that stands for the whole numbers from 1 to `last`."""

    colormap: str
    last: int
    label: str


@dataclass(frozen=True)
class Grid:
    """Rows of pictures and plots. A cell may be None, and a row may end early.

    Attributes:
        shares_legend: Whether one legend below the grid serves all plots.
        shares_y: Whether the plots of a row have the same y axis.
    """

    rows: Sequence[Sequence[Cell]]
    _: KW_ONLY
    title: str = ""
    caption: str = ""
    column_titles: Sequence[str] = ()
    row_titles: Sequence[str] = ()
    colour_bar: ColourBar | None = None
    shares_legend: bool = True
    shares_y: bool = False

    @property
    def n_columns(self) -> int:
        """The length of the longest row."""
        return max(map(len, self.rows))

    @property
    def plots(self) -> list[Plot]:
        """The cells that are plots, row by row."""
        return [cell for row in self.rows for cell in row if isinstance(cell, Plot)]
