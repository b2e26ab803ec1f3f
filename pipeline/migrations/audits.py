"""Read the settings of a search's steps and the verdict of an audit in their earlier forms."""

import re
from collections.abc import Mapping
from typing import Any

STEPS_WITH_OWN_SETTING = ("trials", "census")
"""Up to version 5 of the findings' rows, a setting with the step's name held the step's file."""


def upgrade_step_settings(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored settings of a search's step, with today's `step` and `step_file`."""
    for step in STEPS_WITH_OWN_SETTING:
        if stored.get(step):
            return {**stored, "step": step, "step_file": stored[step]}
    return dict(stored)


def upgrade_failure_groups(verdict: Mapping[str, Any]) -> list[dict[str, Any]] | None:
    """Return the error slices of a verdict that names no weights, or None for a later verdict.

    Such a verdict has each slice's description only as the beginning of its statement.
    """
    if "weights" in verdict:
        return None
    return [
        group | {"description": re.split(r": \d+ of \d+ are wrong", group["statement"])[0]}
        for group in verdict["failure_groups"]
    ]
