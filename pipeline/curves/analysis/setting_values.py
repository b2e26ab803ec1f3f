"""Find the value that a setting had for some rows, whether a sweep or a plain run has set it."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from ...core.cell_record import CellRecord
from ...core.components.user_code.functions import read_arguments
from ...data.listings import IMAGE_OPTIONS
from .scored_rows import RowGroup, ScoredRows

LABELLED_SETTINGS = ("dataset", "model", "players", "masking", "curve_masking")
"""A column of the rows names the whole component of each of these settings."""


def normalise_value(value: object) -> str:
    """Write a setting's value as text in which equal numbers, such as 2 and 2.0, are equal."""
    text = value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
    with suppress(ValueError):
        return f"{float(text):.12g}"
    return text


def concerns_method(option: str, group: RowGroup) -> bool:
    """Check that an option is not the setting of another method."""
    path = option.lstrip("+").split(".")
    return path[0] != "methods" or path[1:2] == [group.name.method]


class SettingValues:
    """The values of settings for each group of rows, spelled as a sweep has spelled them."""

    def __init__(self, scored_rows: ScoredRows, records: Sequence[CellRecord]):
        self._rows = scored_rows
        self._swept: dict[tuple[str, str], dict[str, None]] = {}
        for record in records:
            for option, value in record.options.items():
                for fingerprint in record.fingerprints.values():
                    self._swept.setdefault((option.lstrip("+"), fingerprint), {})[value] = None
        self._read_stored = cache(self._read_stored_value)
        self._spellings = cache(self._find_spellings)

    def list_values(self, option: str, group: RowGroup) -> list[str]:
        """Return all values under which a group was run. There are none if it lacks the setting."""
        option = option.lstrip("+")
        if not concerns_method(option, group):
            return []
        if swept := self._swept.get((option, group.fingerprint)):
            return list(swept)
        stored = self._read_stored(option, group)
        return [] if stored is None else [self._spellings(option).get(stored, stored)]

    def _find_spellings(self, option: str) -> dict[str | None, str]:
        """Map stored values to the swept ones, such as `grid7` to `patch7`."""
        return {
            self._read_stored(option, group): next(iter(swept))
            for group in self._rows.groups
            if len(swept := self._swept.get((option, group.fingerprint), {})) == 1
            and concerns_method(option, group)
        }

    def _read_stored_value(self, option: str, group: RowGroup) -> str | None:
        if option in IMAGE_OPTIONS:  # Rows do not belong to one selection of images.
            return None
        if option in LABELLED_SETTINGS:
            return group.key[option]
        path = option.split(".")
        node: Any = group.settings.stored.command_settings
        if path[0] == "methods":
            own, path = group.settings.method_settings, path[2:]
            node = {**own, **read_arguments(own, self._rows.stored_rows.run)}
        for name in path:
            if not isinstance(node, Mapping) or name not in node:
                return None
            node = node[name]
        return None if isinstance(node, Mapping) else normalise_value(node)
