"""Pixel Quorum: find the groups of pixels that carry a vision model's decisions.

Example:
    >>> from pixel_quorum import explain
    >>> explain("resnet18", "cat.jpg").show()

In a checkout, this package is the folder `pipeline/`, and its subpackages `jobs` and `conf` lie
beside that folder. `pyproject.toml` maps the three folders into one package.

Terms:
    player: One region of an image, such as a patch or a superpixel.
    coalition: A boolean vector over the players. True means that the player is visible.
    masking: The rule that fills in the players that are not visible.
    order: A ranking of the players, the most important player first.
    heatmap: An importance value for each pixel.
    metric: The way an order or a heatmap is scored. The setting `metrics` lists them.
    row: One line of a result table, such as one (image, method, objective).
    fingerprint: A hash of everything that determines the values of a row.

Suffixes of tensor names give the shape, as in `image_CHW` and `coalitions_CN`:
    B: The samples of a device batch.
    C: The coalitions of one query, or the colour channels where H and W follow.
    N: The players.
    H, W: The height and width in pixels.
    K: The classes of the model.
    T: The classes whose outputs are read.
    L, D: The tokens and the width of a token.
    G: The points of a curve.
    R: The bootstrap resamples.
"""

from importlib import import_module
from importlib.metadata import version
from typing import TYPE_CHECKING, Any

from .errors import RunError, UsageError

if TYPE_CHECKING:
    from .api import (
        audit,
        compare_methods,
        evaluate_heatmaps,
        explain,
        load_comparison,
        load_findings,
        load_repair,
        promote,
        reevaluate,
        repair,
        to_shapiq,
        value_function,
        write_table,
    )

    __version__: str

__all__ = [
    "RunError",
    "UsageError",
    "audit",
    "compare_methods",
    "evaluate_heatmaps",
    "explain",
    "load_comparison",
    "load_findings",
    "load_repair",
    "promote",
    "reevaluate",
    "repair",
    "to_shapiq",
    "value_function",
    "write_table",
]


def __getattr__(name: str) -> Any:
    """Import the Python API on first use, because importing PyTorch takes seconds."""
    if name == "__version__":
        return version("pixel-quorum")
    if name in __all__:
        return getattr(import_module(f"{__name__}.api"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*__all__, "__version__"]
