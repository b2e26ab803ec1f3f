"""Determine whether a higher value of a measure is better. All other code uses this module.

A metric declares `more_is_better`, which maps the names of its measures to True or False for both
objectives. A measure that is not declared is treated as the AUC of a curve that takes the most
important players first: more is better for insertion, and less is better for deletion. If its name
ends in `_least_first`, the directions are swapped.
"""

import pkgutil
import re
from collections.abc import Iterator, Mapping
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

Directions = Mapping[str, bool]
"""Whether more is better, by the name of the measure."""
ESTIMATE_PREFIX = "estimated_"
"""It begins the name of a measure under `curve_points`, and does not change the direction."""


def is_estimated_measure(measure: str) -> bool:
    """Check whether a measure's name is that of an area estimated from a few points of a curve."""
    areas = "srg|(auc|mean)_(probability|log_odds|logit|top1|accuracy|output)(_least_first)?"
    return re.fullmatch(f"{ESTIMATE_PREFIX}({areas})", measure) is not None


def get_declared_directions(metric: Any) -> dict[str, bool]:
    """Return a copy of `more_is_better` of a metric or its class, which is empty by default."""
    return dict(getattr(metric, "more_is_better", {}))


def get_measure_name(metric: Any) -> str:
    """Return the value that a metric will write to the column `measure`, before any row exists.

    This is the metric's attribute `measure`, or else its first declared measure that is not an AUC,
    or else `auc_probability`.
    """
    declared = [name for name in get_declared_directions(metric) if not name.startswith("auc_")]
    return getattr(metric, "measure", None) or next(iter(declared), "auc_probability")


def get_direction_sign(
    measure: str, objective: str, directions: Directions | None = None, quantity: str = "value"
) -> int:
    """Return +1 if more is better in a column of a row, and -1 if less is better.

    `quantity` names the column: `value`, or an AUC of the row's curve. `directions` is the
    declaration of the row's metric. None looks up the built-in metric that has this measure.
    """
    if is_estimated_measure(measure):
        measure = measure.removeprefix(ESTIMATE_PREFIX)
    if directions is None:
        directions = collect_builtin_directions().get(measure, {})
    if quantity == "value":
        name = measure
    elif quantity in directions:
        name = quantity
    else:
        name = "auc_probability"  # All AUCs of one curve have the same direction.
    if name in directions:
        more_is_better = directions[name]
    else:
        more_is_better = (objective == "insertion") != measure.endswith("least_first")
    return 1 if more_is_better else -1


def is_most_important_first(
    measure: str, objective: str, directions: Directions | None = None
) -> bool:
    """Check whether a row's curve follows its order, and not the reversed order."""
    usual_sign = 1 if objective == "insertion" else -1
    return get_direction_sign(measure, objective, directions, "auc_probability") == usual_sign


@cache
def collect_builtin_directions() -> dict[str, dict[str, bool]]:
    """Map each built-in measure that is not an AUC to the whole declaration of its metric.

    The result is cached and shared, so do not change it.
    """
    by_measure = {}
    for metric_class in _iter_builtin_metric_classes():
        directions = get_declared_directions(metric_class)
        by_measure |= {name: directions for name in directions if not name.startswith("auc_")}
    return by_measure


def _iter_builtin_metric_classes() -> Iterator[type]:
    """Import every module of this package, and yield the classes with fixed directions."""
    for module_info in pkgutil.iter_modules([str(Path(__file__).parent)]):
        module = import_module(f".{module_info.name}", __package__)
        for value in vars(module).values():
            is_declared = isinstance(getattr(value, "more_is_better", None), Mapping)
            if isinstance(value, type) and is_declared:
                yield value
