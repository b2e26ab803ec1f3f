"""Read and check the setting `require`."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ...analysis.statistics.class_metrics import (
    METRIC_TITLES,
)
from ...errors import UsageError

REQUIRED_METRICS = tuple(
    name for name in METRIC_TITLES if name not in ("majority_accuracy", "calibration_error")
)
"""The metrics that have an interval, and of which more is better."""


@dataclass(frozen=True, kw_only=True)
class Minimum:
    """The lowest acceptable value of a metric.

    Attributes:
        scope: `all`, `classes` or `groups`.
        subject: One class, or the column whose values form the groups. None means every class, or
            every error slice.
    """

    setting: str
    scope: str
    subject: str | None
    metric: str
    value: float


class Requirements(NamedTuple):
    """The minima, and the names of the checks that must pass."""

    minima: Sequence[Minimum]
    checks: Sequence[str]


def read_requirements(node: Mapping[str, Any]) -> Requirements:
    """Parse the setting `require`. UsageError is raised for an unknown metric or a wrong value."""
    minima, checks = [], node.get("checks") or []
    for name, value in node.items():
        if name in ("classes", "groups") and isinstance(value, Mapping):
            minima += _read_scope(name, value)
        elif name != "checks":
            minima.append(_read_minimum("all", None, name, value))
    return Requirements(minima, [checks] if isinstance(checks, str) else list(map(str, checks)))


def _read_scope(scope: str, node: Mapping[str, Any]) -> Iterator[Minimum]:
    """Yield the minima for all classes or groups, and those below the name of one subject."""
    for name, value in node.items():
        if isinstance(value, Mapping):
            yield from (_read_minimum(scope, str(name), *entry) for entry in value.items())
        else:
            yield _read_minimum(scope, None, name, value)


def _read_minimum(scope: str, subject: str | None, metric: Any, value: Any) -> Minimum:
    parts = ("require", "" if scope == "all" else scope, subject, str(metric))
    setting = ".".join(filter(None, parts))
    if metric not in REQUIRED_METRICS:
        raise UsageError(
            f"{setting}: A requirement must end in a metric, as in require.accuracy=0.9 or "
            f"require.classes.recall=0.8. The metrics are {', '.join(REQUIRED_METRICS)}."
        )
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1:
        raise UsageError(
            f"{setting}={value}: The minimum must be at least 0 and below 1, such as 0.9 for 90%."
        )
    return Minimum(setting=setting, scope=scope, subject=subject, metric=metric, value=value)
