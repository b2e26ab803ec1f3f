"""Pixel Quorum: find the groups of pixels that carry a vision model's decisions.

Example:
    >>> from pixel_quorum import explain
    >>> explain("resnet18", "cat.jpg").show()

The submodules of this package live in the folder `pipeline/`, and those of `pixel_quorum.jobs` in
the folder `jobs/`.
"""

from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Any

__path__.append(str(Path(__file__).resolve().parent.parent / "pipeline"))

from pixel_quorum.core.compat.imports import OLD_MODULES, install_finder
from pixel_quorum.errors import RunError, UsageError

if TYPE_CHECKING:
    from pipeline.api import (
        audit,
        compare_methods,
        evaluate_heatmaps,
        explain,
        judge,
        load_comparison,
        load_findings,
        load_repair,
        reevaluate,
        repair,
        to_shapiq,
        value_function,
    )

    __version__: str

__all__ = [
    "RunError",
    "UsageError",
    "audit",
    "compare_methods",
    "evaluate_heatmaps",
    "explain",
    "judge",
    "load_comparison",
    "load_findings",
    "load_repair",
    "reevaluate",
    "repair",
    "to_shapiq",
    "value_function",
]


def __getattr__(name: str) -> Any:
    """Import the Python API on first use, because importing PyTorch takes seconds."""
    if name == "__version__":
        return version("pixel-quorum")
    # The package `repair` can be called like the function of that name.
    if name in (*OLD_MODULES, "reevaluation"):
        return import_module(f"{__name__}.{name}")
    if name in __all__:
        return getattr(import_module(f"{__name__}.api"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*__all__, "__version__"]


install_finder()
