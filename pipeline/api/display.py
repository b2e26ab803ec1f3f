"""Show a figure in a notebook, in an image viewer or, if neither exists, as a file."""

import io
import os
import sys
import tempfile
from typing import Any

from PIL import Image, ImageShow

_LAST_SHOWN: list[int] = []
"""The `id` of the object that a notebook showed last, and the execution count of its cell."""


def find_notebook_shell() -> Any:
    """Return the running IPython shell, or None if there is none or it runs in a terminal."""
    get_ipython = getattr(sys.modules.get("IPython"), "get_ipython", None)
    shell = get_ipython() if get_ipython else None
    return None if "Terminal" in type(shell).__name__ else shell


def show_in_notebook(png: bytes, owner: object) -> None:
    """Display an image in the output of the current notebook cell.

    `is_shown_in_current_cell` then recognises `owner`, the object that the image shows.
    """
    from IPython.display import Image as NotebookImage  # type: ignore[import-not-found]
    from IPython.display import display  # type: ignore[import-not-found]

    display(NotebookImage(png))
    _LAST_SHOWN[:] = [id(owner), find_notebook_shell().execution_count]


def is_shown_in_current_cell(owner: object) -> bool:
    """Check whether the current notebook cell has just displayed an object.

    A notebook also displays the last value of a cell, so `result.show()` would otherwise draw the
    same figure twice.
    """
    shell = find_notebook_shell()
    return shell is not None and [id(owner), shell.execution_count] == _LAST_SHOWN


def open_in_viewer(png: bytes) -> None:
    """Open an image in the system's viewer. Without one, save it and print the path."""
    # A Linux machine may have a viewer but no display.
    has_display = sys.platform != "linux" or {"DISPLAY", "WAYLAND_DISPLAY"} & os.environ.keys()
    if ImageShow._viewers and has_display:
        Image.open(io.BytesIO(png)).show()
        return
    with tempfile.NamedTemporaryFile(suffix=".png", delete=False) as file:
        file.write(png)
    print(
        f"No image viewer is available, so the figure was saved as {file.name}. To choose the "
        'path, call .figure().savefig("explanation.png").'
    )
