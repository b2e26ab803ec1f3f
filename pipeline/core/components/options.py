"""Turn validated settings into typed objects, so that code reads attributes instead of keys."""

import dataclasses
from collections.abc import Mapping
from typing import Any

Settings = Mapping[str, object]
"""Settings that are only passed on. Code that needs their values calls `read_options`."""


def read_options[Options](options_class: type[Options], settings: Mapping[str, Any]) -> Options:
    """Build a dataclass from the validated settings that have the names of its fields.

    Other settings are ignored, and a field without a setting keeps its default. A field whose type
    is a dataclass is built in the same way from the nested settings.
    """
    values = {}
    for field in dataclasses.fields(options_class):  # type: ignore[arg-type]
        if not field.init or field.name not in settings:
            continue
        value = settings[field.name]
        if isinstance(field.type, type) and dataclasses.is_dataclass(field.type):
            value = read_options(field.type, value or {})
        values[field.name] = value
    return options_class(**values)
