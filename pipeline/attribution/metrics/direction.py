"""Determine whether a higher value of a measure is better. All other code uses this module.

A metric declares each direction in its `measures`. `Measure.more_is_better` is True or False for
both objectives, or None for the rule of a curve that takes the most important players first: more
is better for insertion, and less is better for deletion. That rule is also the default for an area
such as `auc_probability`, and is swapped if the name ends in `_least_first`. Any other measure has
no direction until its metric declares one.
"""

import re
from typing import Any

from ...errors import UsageError
from .measures import Directions, find_builtin_metrics, get_declared_measures

CURVE_QUANTITIES = ("probability", "log_odds", "logit", "top1", "accuracy", "output")
MORE_IS_BETTER = {1: True, -1: False, 0: None}
"""The value of a column `more_is_better` for each result of `get_direction_sign`."""
AREA_PREFIXES = tuple(
    f"{area}_{quantity}" for area in ("auc", "mean") for quantity in CURVE_QUANTITIES
)
ESTIMATE_PREFIX = "estimated_"
"""It begins the name of a measure under `curve_points`, and does not change the direction."""


def is_estimated_measure(measure: str) -> bool:
    """Check whether a measure's name is that of an area estimated from a few points of a curve."""
    areas = f"srg|({'|'.join(AREA_PREFIXES)})(_least_first)?"
    return re.fullmatch(f"{ESTIMATE_PREFIX}({areas})", measure) is not None


def get_declared_directions(metric: Any) -> dict[str, bool | None]:
    """Return the directions that a metric or its class declares, which are none by default."""
    if hasattr(metric, "more_is_better"):  # Ignoring it could reverse a ranking.
        metric_class = metric if isinstance(metric, type) else type(metric)
        raise UsageError(
            f"metrics: {metric_class.__name__} has an attribute more_is_better, which is not read. "
            "Remove it, and declare each direction in the attribute measures, as in "
            'measures = {"my_measure": Measure(more_is_better=True)}.'
        )
    return {
        name: measure.more_is_better
        for name, measure in get_declared_measures(metric).items()
        if measure.more_is_better != "unknown"
    }


def get_measure_name(metric: Any) -> str:
    """Return the value that a metric will write to the column `measure`, before any row exists.

    This is the metric's attribute `measure`, or else its first declared measure that is not an AUC,
    or else `auc_probability`.
    """
    if measure := getattr(metric, "measure", None):
        return measure
    declared = (*get_declared_directions(metric), *get_declared_measures(metric))
    return next((name for name in declared if not name.startswith("auc_")), "auc_probability")


def get_direction_sign(
    measure: str, objective: str, directions: Directions | None = None, quantity: str = "value"
) -> int:
    """Return +1 if more is better in a column of a row, -1 if less is, and 0 if that is unknown.

    `quantity` names the column: `value`, or an AUC of the row's curve. `directions` is the
    declaration of the row's metric. None looks up the built-in metric that has this measure.
    """
    if is_estimated_measure(measure):
        measure = measure.removeprefix(ESTIMATE_PREFIX)
    if directions is None:
        directions = get_declared_directions(find_builtin_metrics().get(measure))
    if quantity == "value":
        name = measure
    elif quantity in directions:
        name = quantity
    else:
        name = "auc_probability"  # All AUCs of one curve have the same direction.
    if not (name in directions or name.startswith(AREA_PREFIXES) or name in find_builtin_metrics()):
        return 0
    if (more_is_better := directions.get(name)) is None:
        more_is_better = (objective == "insertion") != measure.endswith("least_first")
    return 1 if more_is_better else -1


def is_most_important_first(
    measure: str, objective: str, directions: Directions | None = None
) -> bool:
    """Check whether a row's curve follows its order, and not the reversed order."""
    usual_sign = 1 if objective == "insertion" else -1
    return get_direction_sign(measure, objective, directions, "auc_probability") == usual_sign
