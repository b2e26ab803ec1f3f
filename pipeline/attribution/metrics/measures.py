"""What a metric declares about its values, and the declarations of the built-in metrics."""

import math
import pkgutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, ClassVar, Literal

import numpy as np

from ...core.components.limits import AUC_COLUMNS, Component
from ...errors import UsageError

UNIT_RANGE = (0.0, 1.0)


@dataclass(frozen=True, kw_only=True)
class Measure:
    """How tables, intervals and regression checks treat one kind of value of a metric.

    Attributes:
        title: The heading of its column. The default is the metric's name.
        more_is_better: Whether a higher value is better. None means that it is so for insertion,
            and that a lower value is better for deletion, as for an AUC. While it is `unknown`,
            tables show the means without a best method.
        value_range: The lowest and the highest possible value. Intervals stay within them.
        definition: A phrase that completes "The metric x is" in a table's protocol. The default
            for a built-in metric is the first comment of its preset.
        tolerance: The loss that a regression check accepts by default, in the units of the values.
            None takes the share of `scale` that `tolerance.auc` gives.
        scale: The typical size of a value. The default is the width of `value_range`, or else the
            baseline's mean absolute value.
        follows_confidence: Whether it depends on the size of the model's outputs, so that a change
            of the model's confidence may explain a loss.
        needs_controls: Whether a heatmap that never asks the model can beat real methods.

    Raises:
        UsageError: If a field has the wrong type, the range is empty, or the tolerance or the
            scale is not positive.
    """

    title: str = ""
    more_is_better: bool | Literal["unknown"] | None = "unknown"
    value_range: tuple[float, float] | None = None
    definition: str = ""
    tolerance: float | None = None
    scale: float | None = None
    follows_confidence: bool = False
    needs_controls: bool = False

    def __post_init__(self) -> None:
        for name in ("more_is_better", "follows_confidence", "needs_controls"):
            if name != "more_is_better" or self.more_is_better not in (None, "unknown"):
                object.__setattr__(self, name, read_boolean(name, getattr(self, name)))
        for name, text in {"title": self.title, "definition": self.definition}.items():
            if not isinstance(text, str):
                raise UsageError(f"metrics: The {name} {text!r} of a metric must be a string.")
        if (bounds := self.value_range) is not None:
            is_pair = isinstance(bounds, tuple | list) and len(bounds) == 2
            if not (is_pair and all(map(_is_number, bounds)) and bounds[0] < bounds[1]):
                raise UsageError(
                    f"metrics: The value_range {bounds} of a metric is not valid. Give its lowest "
                    "and its highest value, as in (0, 1)."
                )
            object.__setattr__(self, "value_range", tuple(map(float, bounds)))
        for name, value in {"tolerance": self.tolerance, "scale": self.scale}.items():
            if value is not None and not (_is_number(value) and 0 < value < math.inf):
                raise UsageError(f"metrics: The {name} {value} of a metric must be above 0.")

    @property
    def fixed_scale(self) -> float | None:
        """The typical size of a value, or None if only the values themselves can show it."""
        low, high = self.value_range or (0, math.inf)
        return self.scale or (high - low if math.isfinite(high - low) else None)


Measures = Mapping[str, Measure]
"""The declaration of each measure, by its name in the column `measure`."""
Directions = Mapping[str, bool | None]
"""`Measure.more_is_better` by the name of the measure, unless it is unknown."""


class BaseMetric(Component):
    """An optional base class of metrics."""

    measures: ClassVar[Measures] = {}


def read_boolean(name: str, value: object) -> bool:
    """Return a metric's declared truth value, which may be 0 or 1, or raise UsageError."""
    if not (isinstance(value, int | np.integer | np.bool_) and value in (0, 1)):
        raise UsageError(f"metrics: A metric declares {name} = {value!r}. Use True or False.")
    return bool(value)


def get_declared_measures(metric: Any) -> Measures:
    """Return `measures` of a metric or its class, which is empty by default."""
    return getattr(metric, "measures", {})


def get_own_measures(metric: Any) -> dict[str, Measure]:
    """Return those declarations of a metric that no built-in metric makes. Rows store them."""
    if type(metric) in find_builtin_metrics().values():
        return {}
    declared = get_declared_measures(metric)
    return {name: x for name, x in declared.items() if x != find_measure(name)}


def find_measure(name: str, own_measures: Measures | None = None) -> Measure:
    """Return the declaration of a row's own metric, or of the built-in metric, or the defaults."""
    builtin = get_declared_measures(find_builtin_metrics().get(name))
    return (own_measures or {}).get(name) or builtin.get(name) or Measure()


@cache
def find_builtin_metrics() -> Mapping[str, type[BaseMetric]]:
    """Map the name of each built-in measure to the class that declares it.

    The AUC columns are left out, because all metrics with a curve share them.
    """
    return {
        name: cls
        for cls in _iter_metric_classes()
        for name in cls.measures
        if name not in AUC_COLUMNS
    }


def _iter_metric_classes() -> Iterator[type[BaseMetric]]:
    for module_info in pkgutil.iter_modules([str(Path(__file__).parent)]):
        module = import_module(f".{module_info.name}", __package__)
        for value in vars(module).values():
            if isinstance(value, type) and issubclass(value, BaseMetric):
                yield value


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
