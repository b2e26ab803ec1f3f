"""List the settings behind a table that can change a number, for the last line of its protocol.

The list is read off the descriptions, so a new setting or a plugin's needs no sentence of its own.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ...data.listings import PATH_SETTINGS, SELECTION_SETTINGS
from ...studies.base import AggregationOptions
from ...studies.base.description import StoredComponent
from ...studies.base.statement import NamedResult

UNLISTED_DATASET_SETTINGS = (
    *("name", "split", "only_with_boxes", *SELECTION_SETTINGS),  # The sentences state these.
    *("_target_", "cache_gb", "allow_pipe", *PATH_SETTINGS),  # These only say where the files are.
)
UNLISTED_OPTIONS = ("rows", "label_check", "plugins", "display_names", "cells")
AUTOMATIC_CHOICES = {
    "cam_layer": "the last feature map or block",
    "identity": "by a usual column if any",
}
"""What null means for the settings in which it makes a choice that no sentence states."""
CLASS_KEYS = ("_target_", "class")
HASH_LENGTH = 12

Part = tuple[str, Mapping[str, Any]]
"""A title and some settings."""


def list_further_settings(results: Sequence[NamedResult], options: AggregationOptions) -> str:
    """Return one sentence with the settings of each component, and those of the statistics."""
    parts = [part for result in results for part in _iter_shared_parts(result)]
    for method in (result.description.method for result in results):
        parts.append((f"method {method.name}", _read_component(method.component)))
    for own in (result.description for result in results):
        settings = _read_component(own.metric.component) | {"curve_points": own.metric.curve_points}
        parts.append((f"metric {own.stored.metric_name}", settings))
    statistics = {name: x for name, x in vars(options).items() if name not in UNLISTED_OPTIONS}
    texts = ((title, _format_value(x)) for title, x in [*parts, ("statistics", statistics)])
    clauses = dict.fromkeys(f"{title} {text}" for title, text in texts if text)
    return f"Settings: {'; '.join(clauses)}."


def _iter_shared_parts(named: NamedResult) -> Iterator[Part]:
    """Yield the parts of a description that the results of a table mostly share."""
    result = named.description
    stored, model = result.stored, result.model
    dataset = stored.dataset.items()
    # A switch that is off changes nothing about the images.
    yield (
        "data",
        {x: y for x, y in dataset if x not in UNLISTED_DATASET_SETTINGS and y is not False},
    )
    weights = {"weights": (model.weights or "")[:HASH_LENGTH] or None}
    arithmetic = {"precision": model.precision, "ranking": model.ranking}
    yield "model", {**weights, **model.options, "output": result.quantity.output, **arithmetic}
    yield "preprocessing", result.input.preprocessing
    yield "answer", _read_component(result.quantity.answer)
    yield "players", _read_component(result.method.players) if named.has_players else {}
    yield "masking", _read_component(result.method.masking)
    if result.metric.masking != result.method.masking:
        yield "masking of curves", _read_component(result.metric.masking)
    yield "early stopping", stored.until if stored.until.get("method") else {}
    yield "other", result.other_settings


def _read_component(component: StoredComponent) -> dict[str, Any]:
    """Return a component's class, settings and version, and the hashes of its files or code."""
    hashes = {name: x for name, x in component.identity.items() if isinstance(x, str)}
    version = component.identity.get("version")
    return {**hashes, **({} if version == 1 else {"version": version}), **component.settings}


def _format_settings(settings: Mapping[str, Any]) -> str:
    """Write settings as in "steps 25, masking Blur (sigma 5)", without those that are not set."""
    texts = ((x, _format_value(value) or AUTOMATIC_CHOICES.get(x)) for x, value in settings.items())
    return ", ".join(f"{name} {text}" for name, text in texts if text)


def _format_value(value: object) -> str:
    if isinstance(value, Mapping):
        names = [str(value[key]).rpartition(".")[2] for key in CLASS_KEYS if key in value]
        inner = _format_settings({x: y for x, y in value.items() if x not in CLASS_KEYS})
        return " ".join([*names[:1], *[f"({inner})"] * bool(inner)])
    if isinstance(value, list | tuple):
        return f"[{', '.join(_format_value(item) or 'null' for item in value)}]" if value else ""
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)
