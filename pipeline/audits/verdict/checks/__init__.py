"""The checks of a verdict. Each module holds a check with its rule, its problems and its wording.

No output knows a check by its name. To add a built-in check, write its module and list it in
`decision`. docs/extending.md shows how a plugin adds a check.
"""

from ..statements import Statement
from .base import (
    Check,
    CheckResult,
    Example,
    Gallery,
    Picture,
    Problem,
    needs_descriptions,
    needs_labels,
    needs_scores,
    needs_several_classes,
)

__all__ = [
    "Check",
    "CheckResult",
    "Example",
    "Gallery",
    "Picture",
    "Problem",
    "Statement",
    "needs_descriptions",
    "needs_labels",
    "needs_scores",
    "needs_several_classes",
]
