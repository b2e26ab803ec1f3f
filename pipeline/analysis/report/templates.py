"""Render the Jinja templates of the page and its sections."""

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from markupsafe import Markup

if TYPE_CHECKING:
    import jinja2


def render_template(template: Path, **values: Any) -> Markup:
    """Render a Jinja template with HTML escaping.

    It may import the report's `macros.html`. Using a variable that is not given is an error.
    """
    return Markup(_build_environment(template.parent).get_template(template.name).render(**values))


@cache  # An environment compiles a template once, and again only if its file changes.
def _build_environment(folder: Path) -> jinja2.Environment:
    import jinja2  # Workers import this module too, but they never render a page.

    loader = jinja2.FileSystemLoader([folder, Path(__file__).parent])
    return jinja2.Environment(
        loader=loader, autoescape=True, undefined=jinja2.StrictUndefined, trim_blocks=True
    )
