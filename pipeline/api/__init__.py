"""Audit models, explain images and evaluate heatmaps from Python.

- `audit` says how good a model is, where it fails and why.
- `repair` refits the last layer of an audited model.
- `reevaluate` checks a new checkpoint against an audit. Only these three use Ray.
- `explain` ranks the regions of an image by their importance for the model's decision.
- `judge`, also called `evaluate_heatmaps`, scores heatmaps from any source, such as captum.
- `value_function` returns the game of one image as a plain function, for packages such as shapiq.
- `load_findings` reads the shortcuts and concepts that a run has found.
- `load_repair` reads the outcome of a repair.

Example:
    >>> from pixel_quorum import explain, judge
    >>> result = explain("resnet18", "cat.jpg")
    >>> print(result.order, result.auc)
    >>> result.show()
    >>> judge(result.heatmaps_BHW, "resnet18", "cat.jpg").auc
"""

from .audits import AuditResult, audit
from .curve import Curve
from .explanation import evaluate_heatmaps, explain, judge
from .findings import load_findings
from .image_game import ValueFunction, value_function
from .reevaluations import reevaluate
from .repairs import Repaired, load_repair, repair
from .results import Explained

__all__ = [
    "AuditResult",
    "Curve",
    "Explained",
    "Repaired",
    "ValueFunction",
    "audit",
    "evaluate_heatmaps",
    "explain",
    "judge",
    "load_findings",
    "load_repair",
    "reevaluate",
    "repair",
    "value_function",
]
