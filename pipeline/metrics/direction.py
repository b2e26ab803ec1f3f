"""Is more of a measure better? Each judge declares it, and everything else asks here.

A judge declares `more_is_better`, a mapping of measures to true or false, whatever the objective.
What it does not name there is an area under a curve, most important players first: of insertion
more is better, of deletion less, and the other way round where its name ends in `_least_first`.
"""

import importlib
import pkgutil
from collections.abc import Mapping
from functools import cache
from typing import Any

Directions = Mapping[str, bool]


def get_declared_directions(judge: Any) -> dict[str, bool]:
    """What a judge, or its class, says."""
    return dict(getattr(judge, "more_is_better", {}))


def get_measure_name(judge: Any) -> str:
    """What it measures, before there are rows: by its own word `measure`, else as it declares."""
    own = [measure for measure in get_declared_directions(judge) if not measure.startswith("auc_")]
    return getattr(judge, "measure", None) or next(iter(own), "auc_probability")


def get_direction_sign(
    measure: str, objective: str, directions: Directions | None = None, quantity: str = "value"
) -> int:
    """+1 where more is better, -1 where less is; `said` by the judge, or what ours say of it.
    `quantity`: of a row whose judge measures `measure`, its value or an area of its curve."""
    directions = collect_builtin_directions().get(measure, {}) if directions is None else directions
    # what is said of one area of a curve holds for the others
    known = quantity if quantity in directions else "auc_probability"
    asked = measure if quantity == "value" else known
    if asked in directions:
        return 1 if directions[asked] else -1
    return 1 if (objective == "insertion") != measure.endswith("least_first") else -1


def is_most_important_first(
    measure: str, objective: str, directions: Directions | None = None
) -> bool:
    """Whether a row's curve takes the most important players first, as its order does."""
    forwards = 1 if objective == "insertion" else -1
    return get_direction_sign(measure, objective, directions, "auc_probability") == forwards


@cache
def collect_builtin_directions() -> dict[str, dict[str, bool]]:
    """What the judges of this folder declare, by each measure that is theirs alone."""
    found = {}
    package = __name__.rpartition(".")[0]
    for module in pkgutil.iter_modules(importlib.import_module(package).__path__):
        for kind in vars(importlib.import_module(f"{package}.{module.name}")).values():
            if isinstance(kind, type) and hasattr(kind, "judge"):
                said = get_declared_directions(kind)
                found |= {measure: said for measure in said if not measure.startswith("auc_")}
    return found
