"""Tell which settings of a command affect its rows, and which stored settings still apply."""

from collections.abc import Collection, Mapping
from typing import Any

PRECISIONS = ("fp32", "mixed", "bf16")
"""The values of `engine.precision`."""
EXECUTION_SETTINGS = ("out", "cluster", "lock", "tracking", "retry", "max_failed")
"""These say where and how a command runs."""
SETTINGS_WITHOUT_EFFECT = (
    *EXECUTION_SETTINGS,
    *("label_check", "plugins", "until"),  # They decide whether a row is computed.
    *("display_names", "published", "table"),  # They decide how it is shown.
)
"""The one list of the settings on which no value of a row depends."""


def select_row_settings(settings: Mapping[str, Any], keep: Collection[str] = ()) -> dict[str, Any]:
    """Remove the `SETTINGS_WITHOUT_EFFECT`, except for those in `keep`."""
    return {
        name: value
        for name, value in settings.items()
        if name in keep or name not in SETTINGS_WITHOUT_EFFECT
    }


def replace_retired_precision(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return stored settings for a new computation, with fp32 for a precision that is gone."""
    engine = stored.get("engine", {})
    if engine.get("precision", "fp32") in PRECISIONS:
        return dict(stored)
    return {**stored, "engine": {**engine, "precision": "fp32"}}
