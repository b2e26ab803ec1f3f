"""The settings of a command that affect no row."""

from collections.abc import Collection, Mapping
from typing import Any

EXECUTION_SETTINGS = ("out", "cluster", "lock", "tracking", "retry", "max_failed")
"""These say where and how a command runs."""
SETTINGS_WITHOUT_EFFECT = (
    *EXECUTION_SETTINGS,
    *("label_check", "plugins", "until"),  # They decide whether a row is computed.
    *("names", "display_names", "published", "table"),  # They decide how it is shown.
)
"""The one list of the settings on which no value of a row depends."""


def select_row_settings(settings: Mapping[str, Any], keep: Collection[str] = ()) -> dict[str, Any]:
    """Remove the `SETTINGS_WITHOUT_EFFECT`, except for those in `keep`."""
    return {
        name: value
        for name, value in settings.items()
        if name in keep or name not in SETTINGS_WITHOUT_EFFECT
    }
