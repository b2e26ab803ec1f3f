"""Compare attribution methods, audit models and explain images from Python.

- `compare_methods` runs the main job on a data set, and `load_comparison` reads its results.
- `write_table` lays out a table for a paper from stored results.
- `audit` says how good a model is, where it fails and why.
- `repair` refits the last layer of an audited model.
- `reevaluate` checks a new checkpoint against a baseline. Only these four jobs use Ray.
- `promote` makes a checkpoint a named baseline.
- `explain` ranks the regions of an image by their importance for the model's decision.
- `evaluate_heatmaps` scores heatmaps from any source, such as captum.
- `value_function` returns the game of one image as a plain function, for packages such as shapiq.
- `to_shapiq` converts the interactions of `banzhaf_pairs` to shapiq's format.
- `load_findings` reads the shortcuts and concepts that a run has found.
- `load_repair` reads the outcome of a repair.

Example:
    >>> from pixel_quorum import evaluate_heatmaps, explain
    >>> result = explain("resnet18", "cat.jpg")
    >>> print(result.order, result.auc)
    >>> result.show()
    >>> evaluate_heatmaps(result.heatmaps_BHW, "resnet18", "cat.jpg").auc
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .audits import AuditResult, audit
    from .comparisons import MethodComparison, compare_methods, load_comparison
    from .curve import Curve
    from .explanation import evaluate_heatmaps, explain
    from .findings import load_findings
    from .image_game import ValueFunction, value_function
    from .reevaluations import promote, reevaluate
    from .repairs import Repaired, load_repair, repair
    from .results import Explained
    from .shapiq_values import to_shapiq
    from .tables import WrittenTable, write_table

__all__ = [
    "AuditResult",
    "Curve",
    "Explained",
    "MethodComparison",
    "Repaired",
    "ValueFunction",
    "WrittenTable",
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
_NAMES_BY_MODULE = {
    "audits": ["AuditResult", "audit"],
    "comparisons": ["MethodComparison", "compare_methods", "load_comparison"],
    "curve": ["Curve"],
    "explanation": ["evaluate_heatmaps", "explain"],
    "findings": ["load_findings"],
    "image_game": ["ValueFunction", "value_function"],
    "reevaluations": ["promote", "reevaluate"],
    "repairs": ["Repaired", "load_repair", "repair"],
    "results": ["Explained"],
    "shapiq_values": ["to_shapiq"],
    "tables": ["WrittenTable", "write_table"],
}


def __getattr__(name: str) -> Any:
    """Import a module on first use, so that neither job loads the other."""
    for module_name, names in _NAMES_BY_MODULE.items():
        if name in names:
            return getattr(import_module(f".{module_name}", __name__), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return list(__all__)
