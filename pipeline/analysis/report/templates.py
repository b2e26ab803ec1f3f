"""Render the Jinja templates of the page and its sections."""

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from markupsafe import Markup

from .document import Document
from .encoding import encode_rgb_image
from .grid import Grid

if TYPE_CHECKING:
    import jinja2

MAX_TABLE_ROWS = 200
"""The page shows only this many rows of a table that has files."""
MAX_PICTURES = 24


def render_document(document: Document, headline: str = "") -> Markup:
    """Render all blocks that the page shows, for a section that needs no template of its own."""
    template = Path(__file__).with_name("document.html")
    return render_template(template, document=document, headline=headline)


def render_grid(grid: Grid) -> Markup:
    """Render a grid of plots as SVG elements, or a grid of pictures as a table."""
    from .figures import render_page_plot  # Workers must not import Matplotlib.

    plots = [render_page_plot(plot, grid.title) for plot in grid.plots]
    template = Path(__file__).with_name("grid.html")
    return render_template(template, grid=grid, plots=plots, encode=encode_rgb_image)


def render_template(template: Path, **values: Any) -> Markup:
    """Render a Jinja template with HTML escaping.

    It may import the report's `macros.html`. Using a variable that is not given is an error.
    """
    return Markup(_build_environment(template.parent).get_template(template.name).render(**values))


@cache  # An environment compiles a template once, and again only if its file changes.
def _build_environment(folder: Path) -> jinja2.Environment:
    import jinja2  # Workers import this module too, but they never render a page.

    loader = jinja2.FileSystemLoader([folder, Path(__file__).parent])
    environment = jinja2.Environment(
        loader=loader, autoescape=True, undefined=jinja2.StrictUndefined, trim_blocks=True
    )
    limits = {"MAX_TABLE_ROWS": MAX_TABLE_ROWS, "MAX_PICTURES": MAX_PICTURES}
    environment.globals.update(limits, render_grid=render_grid, encode_picture=_encode_picture)
    return environment


def _encode_picture(value: object) -> str:
    """Return the data URI of a value in a row of `Pictures`, or "" if it is no picture."""
    if isinstance(value, np.ndarray):
        return encode_rgb_image(value / 255)
    return value if isinstance(value, str) and value.startswith("data:image/") else ""
