"""Find the images of one cell of a sweep over the settings of `dataset`."""

from collections.abc import Mapping
from typing import Any

import yaml

from ...core.storage import RowScope, RunDir, RunView


def select_cell_scope(run: RunDir, options: Mapping[str, str]) -> RowScope:
    """Return the requests of the last command that have these values of `dataset`'s settings."""

    def has_values(dataset: Mapping[str, Any]) -> bool:
        values = ((dataset.get(x.removeprefix("dataset.")), text) for x, text in options.items())
        return all(str(value) == text or value == yaml.safe_load(text) for value, text in values)

    entries = run.scope.entries if isinstance(run, RunView) else ()
    return RowScope(tuple(entry for entry in entries if has_values(entry.settings.dataset)))
