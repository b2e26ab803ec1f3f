"""Define each metric of a table in words, from the settings with which it was computed."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import yaml

from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...core.components import build_component, get_component_name
from ...core.components.building import PROJECT_PACKAGES
from ...errors import UsageError
from ...runtime.config.yaml_files import CONF_DIR, fill_in_defaults, read_text
from ..analysis.metric_grid import GridColumn, MetricGrid
from .column_titles import CURVE_MEASURE, has_own_name, is_curve_over_pixels, read_metric_settings

FILLS = {
    "zero": "set to 0 after the normalisation",
    "black": "set to black",
    "mean": "set to the image's mean colour",
    "blur": "blurred with a Gaussian of 11 pixels and a deviation of 5",
    "rise_blur": "blurred as in the code of RISE",
    "token_drop": "removed from the sequence of tokens",
}
QUANTITIES = {
    "probability": "the probability of the explained class",
    "log_odds": "the log-odds of the explained class",
    "logit": "the logit of the explained class",
    "top1": "the rate at which the explained class was predicted",
    "accuracy": "the accuracy against the label",
    "output": "the model's output",
}
SEPARATELY_STATED = ("_target_", "masking", "tolerance")


def describe_metrics(grid: MetricGrid) -> list[str]:
    """Return sentences on all computed metrics, in the order of their columns."""
    columns_by_metric: dict[tuple[str, Any], list[GridColumn]] = {}
    for column in grid.columns:
        if column.cells:
            columns_by_metric.setdefault((column.metric, column.labels["judge"]), []).append(column)
    sentences = list(map(_describe_metric, columns_by_metric.values()))
    sentences += [text for column in grid.columns for text in _describe_masks(column)]
    return list(dict.fromkeys(sentences))


def describe_fill(masking: str) -> str:
    """Return what has happened to hidden pixels, as in "set to black"."""
    name, _, arguments = masking.partition("(")
    details = f" ({arguments.replace('=', ' ')}" if arguments else ""
    return FILLS.get(masking, f"replaced with {name.replace('_', ' ')}{details}")


def join_words(words: Sequence[str]) -> str:
    """Return "a, b and c"."""
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def _describe_metric(columns: Sequence[GridColumn]) -> str:
    first = columns[0]
    settings = read_metric_settings(first)
    if "function" in settings:
        text = f"The metric {first.metric} was computed by our code {settings['name']}"
        return text + _list_settings(settings.get("arguments", {}))
    if is_curve_over_pixels(first) or str(first.labels["judge"] or "regions").startswith("regions"):
        return f"{_describe_curve(columns, settings)} {_describe_fills(columns)}"
    definition, changes = _find_definition(settings)
    name, colon, meaning = definition.removesuffix(".").partition(": ")
    if colon:
        text = (
            name + f", here called {first.metric}," * has_own_name(first) + f" measures {meaning}"
        )
    else:
        meaning = name[:1].lower() + name[1:] or f"computed by {first.labels['judge']}"
        text = f"The metric {first.metric} is {meaning}"
    if "pointing" in first.labels["measure"] and "tolerance" in settings:
        text += f", within {settings['tolerance']} pixels"
    if definition and settings.get("masking") and not first.objective:
        fill = describe_fill(_name_masking(settings["masking"]))
        text += f", where pixels of weight 0 were {fill}"
    text += _list_settings(changes)
    return f"{text} {_describe_fills(columns)}" if first.objective else text


def _describe_curve(columns: Sequence[GridColumn], settings: Mapping[str, Any]) -> str:
    first = columns[0]
    objectives = list(dict.fromkeys(str(column.objective) for column in columns))
    steps = f"the {first.over} one by one"
    if is_curve_over_pixels(first):
        counts = dict.fromkeys(str(settings.get(f"{name}_steps")) for name in objectives)
        steps = f"the pixels in {' and '.join(counts)} equal steps"
        steps = f"{settings['pixels']} pixels per step" if settings.get("pixels") else steps
    measure = CURVE_MEASURE.match(first.labels["measure"].removeprefix(ESTIMATE_PREFIX))
    quantity = QUANTITIES[measure[2] if measure else "probability"]
    result = f"the area under {quantity}"
    if settings.get("area") == "mean":
        result = f"the mean of {quantity} after each step"
    if (end := settings.get("end", 1)) < 1:
        result += f" up to {100 * end:g}% of the pixels"
    subject = " and ".join(objectives) + f" ({first.metric})" * has_own_name(first)
    return (
        f"For {subject} over {first.over or 'pixels'}, we took {steps}, the "
        f"{settings.get('first', 'most')} important first, and measured {result}."
    )


def _describe_fills(columns: Sequence[GridColumn]) -> str:
    objectives_by_fill: dict[str, set[Any]] = {}
    for column in columns:
        fill = describe_fill(str(column.labels["curve_masking"]))
        objectives_by_fill.setdefault(fill, set()).add(column.objective)
    everywhere = {column.objective for column in columns}
    fills = [
        fill if objectives == everywhere else f"{fill} for {min(objectives)}"
        for fill, objectives in objectives_by_fill.items()
    ]
    return f"Hidden pixels were {', or '.join(fills)}."


def _describe_masks(column: GridColumn) -> Iterator[str]:
    settings = read_metric_settings(column)
    for name, role in (("object_values", "the object"), ("ignored_values", "ignored")):
        if (values := settings.get(name)) is not None:
            text = " or ".join(map(str, values)) if isinstance(values, list) else values
            yield f"Pixels whose mask has the value {text} were {role}."


def _name_masking(settings: Mapping[str, Any]) -> str:
    try:
        return get_component_name(build_component(settings))
    except UsageError:  # A report loads no plugin.
        return settings["_target_"].rpartition(".")[2]


def _list_settings(settings: Mapping[str, Any]) -> str:
    """Format settings as a suffix for the sentence that defines a metric."""
    words = [f"{name.replace('_', ' ')} set to {value}" for name, value in settings.items()]
    return f", with {join_words(words)}." if words else "."


def _find_definition(settings: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """Return the first comment of the nearest preset, and the settings that differ from it."""
    package, *_, class_name = str(settings.get("_target_", ".")).split(".")
    candidates = []
    for path in sorted((CONF_DIR / "judge").glob("*.yaml")):
        text = read_text(path)
        if package in PROJECT_PACKAGES and f".{class_name}\n" in text:
            changes = {
                name: settings[name]
                for name, value in yaml.safe_load(fill_in_defaults(text)).items()
                if settings.get(name, value) != value
                if name not in SEPARATELY_STATED and "${" not in str(value)
            }
            if "measure" not in changes:
                candidates.append((text.splitlines()[0].removeprefix("# "), changes))
    # On a tie, the plainer preset defines the metric.
    return min(candidates, key=lambda found: (len(found[1]), len(found[0])), default=("", {}))
