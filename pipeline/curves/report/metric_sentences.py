"""Define each metric of a table in words, from the settings with which it was computed."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...attribution.metrics.function import FunctionMetric
from ...attribution.metrics.pixel_steps import PixelSteps
from ...attribution.metrics.regions import Regions
from ...core.components import build_component, get_component_name
from ...core.components.options import read_options
from ...core.storage.provenance import ComponentSettings
from ...core.system.counts import join_words
from ...errors import UsageError
from ...studies.base.statement import describe_fill
from ..analysis.columns import GridColumn
from ..analysis.magnitudes import mark_magnitudes
from ..analysis.metric_grid import MetricGrid
from ..analysis.row_settings import StoredMetric
from .column_titles import (
    CURVE_MEASURE,
    has_own_name,
    name_unit,
    read_presets,
)

QUANTITIES = {
    "probability": "the probability of the explained class",
    "log_odds": "the log-odds of the explained class",
    "logit": "the logit of the explained class",
    "top1": "the rate at which the explained class was predicted",
    "accuracy": "the accuracy against the label",
    "output": "the model's output",
}
RANKED_PLAYERS = " A heatmap ordered them by the mean rank of their pixels."
SEPARATELY_STATED = ("_target_", "masking", "tolerance")


@dataclass(frozen=True)
class _StatedSettings:
    """The settings that a sentence states, of whichever metric has them."""

    name: str = ""
    arguments: ComponentSettings = field(default_factory=dict)
    tolerance: int | None = None
    masking: ComponentSettings | None = None
    insertion_steps: int | None = None
    deletion_steps: int | None = None
    pixels: int | None = None
    area: str = ""
    end: float = 1
    first: str = "most"
    object_values: int | str | list[int] | None = None
    ignored_values: int | list[int] | None = None


def describe_metrics(grid: MetricGrid) -> list[str]:
    """Return sentences on all computed metrics, in the order of their columns."""
    columns_by_metric: dict[tuple[str, str | None], list[GridColumn]] = {}
    settings_by_metric: dict[tuple[str, str | None], _StatedSettings] = {}
    mask_sentences: list[str] = []
    for column in grid.columns:
        settings = read_options(_StatedSettings, column.stored_metric.settings)
        mask_sentences += _describe_masks(settings)
        if column.cells:
            metric = (column.metric, column.labels.judge)
            columns_by_metric.setdefault(metric, []).append(column)
            settings_by_metric.setdefault(metric, settings)
    sentences = [
        _describe_metric(columns, settings_by_metric[metric])
        for metric, columns in columns_by_metric.items()
    ]
    sentences += mask_sentences
    if marked := [_name_metric(x) for x in grid.columns if mark_magnitudes(x.summaries)]:
        sentences.append(
            f"The values of {join_words(list(dict.fromkeys(marked)))} depend on a heatmap's "
            "magnitudes, and not only on the order of its pixels."
        )
    return list(dict.fromkeys(sentences))


def _name_metric(column: GridColumn) -> str:
    """Name a metric as its sentence does, which for our curves does not mention the preset."""
    if column.stored_metric.has_class(PixelSteps, Regions) and not has_own_name(column):
        return f"the curves over {name_unit(column) or 'pixels'}"
    return column.metric


def _describe_metric(columns: Sequence[GridColumn], settings: _StatedSettings) -> str:
    first = columns[0]
    metric = first.stored_metric
    if meaning := first.declaration.definition.removesuffix("."):
        changes = _find_changes(metric, settings)
        text = f"The metric {first.metric} is {meaning}{describe_settings(changes)}"
        return f"{text} {_describe_fills(columns)}" if first.objective else text
    if metric.has_class(FunctionMetric):
        text = f"The metric {first.metric} was computed by our code {settings.name}"
        return text + describe_settings(settings.arguments)
    if metric.has_class(PixelSteps, Regions):
        return f"{_describe_curve(columns, settings)} {_describe_fills(columns)}"
    definition, changes = _find_definition(metric)
    name, colon, meaning = definition.removesuffix(".").partition(": ")
    if colon:
        text = (
            name + f", here called {first.metric}," * has_own_name(first) + f" measures {meaning}"
        )
    else:
        meaning = name[:1].lower() + name[1:] or f"computed by {metric.label}"
        text = f"The metric {first.metric} is {meaning}"
    if metric.reads_peak and settings.tolerance is not None:
        text += f", within {settings.tolerance} pixels"
    if definition and settings.masking and not first.objective:
        fill = describe_fill(_name_masking(settings.masking))
        text += f", where pixels of weight 0 were {fill}"
    text += describe_settings(changes)
    return f"{text} {_describe_fills(columns)}" if first.objective else text


def _describe_curve(columns: Sequence[GridColumn], settings: _StatedSettings) -> str:
    first = columns[0]
    objectives = list(dict.fromkeys(str(column.objective) for column in columns))
    steps = f"the {first.over} one by one"
    if first.stored_metric.has_class(PixelSteps):
        counts = dict.fromkeys(str(getattr(settings, f"{name}_steps")) for name in objectives)
        steps = f"the pixels in {' and '.join(counts)} equal steps"
        steps = f"{settings.pixels} pixels per step" if settings.pixels else steps
    measure = CURVE_MEASURE.match(first.labels.measure.removeprefix(ESTIMATE_PREFIX))
    quantity = QUANTITIES[measure[2] if measure else "probability"]
    result = f"the area under {quantity}"
    if settings.area == "mean":
        result = f"the mean of {quantity} after each step"
    if settings.end < 1:
        result += f" up to {100 * settings.end:g}% of the pixels"
    subject = " and ".join(objectives) + f" ({first.metric})" * has_own_name(first)
    return (
        f"For {subject} over {name_unit(first) or 'pixels'}, we took {steps}, the "
        f"{settings.first} important first, and measured {result}."
    ) + RANKED_PLAYERS * first.stored_metric.ranks_pixels


def _describe_fills(columns: Sequence[GridColumn]) -> str:
    objectives_by_fill: dict[str, set[str]] = {}
    for column in columns:
        fill = describe_fill(str(column.labels.curve_masking))
        objectives_by_fill.setdefault(fill, set()).add(str(column.objective))
    everywhere = {str(column.objective) for column in columns}
    fills = [
        fill if objectives == everywhere else f"{fill} for {min(objectives)}"
        for fill, objectives in objectives_by_fill.items()
    ]
    return f"Hidden pixels were {', or '.join(fills)}."


def _describe_masks(settings: _StatedSettings) -> Iterator[str]:
    for values, role in (
        (settings.object_values, "the object"),
        (settings.ignored_values, "ignored"),
    ):
        if values not in (None, "all"):
            text = " or ".join(map(str, values)) if isinstance(values, list) else values
            yield f"Pixels whose mask has the value {text} were {role}."


def _name_masking(settings: ComponentSettings) -> str:
    try:
        return get_component_name(build_component(settings))
    except UsageError:  # A report loads no plugin.
        return settings["_target_"].rpartition(".")[2]


def describe_settings(settings: ComponentSettings) -> str:
    """Format settings as a suffix for the sentence about a metric or a method."""
    words = [f"{name.replace('_', ' ')} set to {value}" for name, value in settings.items()]
    return f", with {join_words(words)}." if words else "."


def _find_changes(metric: StoredMetric, settings: _StatedSettings) -> ComponentSettings:
    """Return a function's arguments, a plugin's settings, or the changes to one of our presets."""
    if metric.has_class(FunctionMetric):
        return settings.arguments
    if metric.own_class:
        return _find_definition(metric)[1]
    return {name: value for name, value in metric.settings.items() if name != "_target_"}


def _find_definition(metric: StoredMetric) -> tuple[str, ComponentSettings]:
    """Return the first comment of the nearest preset, and the settings that differ from it."""
    candidates = []
    for preset in read_presets().values():
        changes = {
            name: metric.settings[name]
            for name, value in preset.settings.items()
            if metric.settings.get(name, value) != value
            if name not in SEPARATELY_STATED and "${" not in str(value)
        }
        if metric.own_class and preset.class_name == metric.own_class and "measure" not in changes:
            candidates.append((preset.definition, changes))
    # On a tie, the plainer preset defines the metric.
    return min(candidates, key=lambda found: (len(found[1]), len(found[0])), default=("", {}))
