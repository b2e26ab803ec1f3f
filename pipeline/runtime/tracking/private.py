"""Keep the names of files, subjects, classes and groups away from a tracker."""

import re
from collections.abc import Mapping
from numbers import Real
from typing import Any

OWN_WORDS = frozenset(
    {
        *("blocked", "risks", "clear", "undecided", "passed", "failed", "not_tested"),
        *("met", "pass", "regression", "inconclusive", "accepted", "refused"),
    }
)
"""The only texts that are logged. They are the decisions and statuses that the jobs give."""
MODEL_KEYS = ("model", "weights", "baseline_weights")
MODEL_NAMES = re.compile(r"[\w.+@-]+(, [\w.+@-]+)*")
"""The values of these keys that are logged too. A path is no such name."""
NAMED_SETTINGS = ("require", "phrases", "where")
"""The keys below these settings are the user's classes, columns or values."""
COMPONENT_SETTINGS = re.compile(
    r"(sweep\.)?(.*\._target_|(model|dataset)\.name|model\.label|engine\..*|model|masking|players"
    r"|(methods|metrics|masking|players)(\.\w+)?\.(name|objective|quality|order|read))"
)
"""The settings whose text names a model, a data set, a method or one of our own choices."""
SWEPT_PARAMETERS = re.compile(
    r"sweep\.\+*((methods|metrics|masking|curve_maskings|players)\..+|(dataset\.)?seed|curve_points)"
)
"""The swept settings whose numbers and switches, which a sweep records as text, name no data."""
PLAIN_VALUE = re.compile(r"[-+]?[\d.]+(e[-+]?\d+)?|true|false|null", re.IGNORECASE)


def select_anonymous_settings(config: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Return the numbers, the switches and the names of the components in nested settings."""
    return {
        name: select_anonymous_settings(value, f"{prefix}{name}.")
        if isinstance(value, Mapping)
        else value
        for name, value in config.items()
        if set(str(name).split(".")).isdisjoint(NAMED_SETTINGS)
        and (
            isinstance(value, Mapping | Real)
            or _names_component(f"{prefix}{name}", value)
            or _is_swept_number(f"{prefix}{name}", value)
        )
    }


def _names_component(key: str, value: object) -> bool:
    is_name = isinstance(value, str) and re.fullmatch(r"[\w.+-]+", value) is not None
    return is_name and COMPONENT_SETTINGS.fullmatch(key) is not None


def _is_swept_number(key: str, value: object) -> bool:
    return bool(SWEPT_PARAMETERS.fullmatch(key) and PLAIN_VALUE.fullmatch(str(value)))


def select_anonymous_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the numbers, and the texts that are among `OWN_WORDS` or that name the model."""
    return {
        name: value
        for name, value in values.items()
        if isinstance(value, Real)
        or (isinstance(value, str) and value in OWN_WORDS)
        or (name in MODEL_KEYS and MODEL_NAMES.fullmatch(value))
    }
