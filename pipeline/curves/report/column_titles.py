"""Give the columns of a table headings that say what they measure."""

import re
from collections.abc import Mapping, Sequence
from functools import cache
from itertools import takewhile
from typing import NamedTuple

import yaml

from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...attribution.metrics.function import FunctionMetric
from ...attribution.metrics.pixel_steps import PixelSteps
from ...core.storage.provenance import ComponentSettings
from ...runtime.config.yaml_files import CONF_DIR, fill_in_defaults, read_text
from ...studies.base.titles import GroupKey
from ..analysis.columns import GridCell, GridColumn
from ..analysis.metric_grid import number_twins
from ..analysis.row_settings import RowSettings, StoredMetric
from ..analysis.scored_rows import GroupLabels, name_players

TITLE_COMMENT = re.compile("^# Column title: (.*)", re.MULTILINE)
CURVE_MEASURE = re.compile("(auc|mean)_(probability|log_odds|logit|top1|accuracy|output)(.*)")
QUANTITY_NAMES = {"log_odds": "log-odds", "top1": "top-1"}


class Preset(NamedTuple):
    """A preset of a metric. Its first comment defines it, and `TITLE_COMMENT` may name it."""

    definition: str
    title: str
    class_name: str
    settings: ComponentSettings


@cache
def read_presets() -> dict[str, Preset]:
    """Return the presets of all metrics by name, with the defaults of their classes."""
    presets = {}
    for path in sorted((CONF_DIR / "metrics").glob("*.yaml")):
        text = read_text(path)
        settings = yaml.safe_load(fill_in_defaults(text))
        class_name = settings.get("_target_", "").rpartition(".")[2]
        definition, title = _read_definition(text), TITLE_COMMENT.search(text)
        presets[path.stem] = Preset(definition, title[1] if title else "", class_name, settings)
    return presets


def _read_definition(preset_text: str) -> str:
    """Return the first comment of a preset, which ends with the first line that ends a sentence."""
    lines = []
    for line in takewhile(lambda line: line.startswith("#"), preset_text.splitlines()):
        if TITLE_COMMENT.match(line):
            break
        lines.append(line.removeprefix("#").strip())
        if line.rstrip().endswith("."):
            break
    return " ".join(lines)


def build_column_titles(columns: Sequence[GridColumn]) -> list[str]:
    """Return distinct titles. Equal titles get only what tells their columns apart."""
    titles = list(map(_name_column, columns))
    fills = [{"fill": str(x.labels.curve_masking).partition("(")[0]} for x in columns]
    presets = [
        {"preset": x.metric, "class": str(x.labels.judge).partition("(")[0]} for x in columns
    ]
    for details in (fills, presets, list(map(_describe_settings, columns))):
        titles = _add_differences(titles, details)
    return number_twins(titles)


def describe_as_column(group: GroupKey, settings: RowSettings) -> GridColumn:
    """Build the column that a table would have for some results, so that they get its title.

    `group` holds the results' labels, and `lacks_auc`, which is True if they have no AUC.
    """
    metric, measure = settings.metric, str(group["measure"] or "").removeprefix(ESTIMATE_PREFIX)
    # A plugin need not declare that it has no curve.
    is_plain_value = group["lacks_auc"] and not metric.own_class and not metric.curve_points
    return GridColumn(
        metric=metric.name or measure,
        heading="",
        objective=group["objective"] if metric.has_curve and not is_plain_value else None,
        over=name_players(group) if metric.is_over_players else None,
        measure=measure,
        labels=GroupLabels.from_row(group),
        settings=settings,
        cells={frozenset([group["fingerprint"]]): GridCell()},
    )


def find_title(name: str, metric: StoredMetric) -> str:
    """Return the title that the preset or the measure of a name declares, if any."""
    preset = read_presets().get(name)
    return (preset and preset.title) or metric.find_measure(name).title


def has_own_name(column: GridColumn) -> bool:
    """Check whether the user has named the metric, even if after a preset that it is not."""
    metric, preset = column.stored_metric, read_presets().get(column.metric)
    if metric.has_class(FunctionMetric) or not metric.names or not preset:
        return metric.has_class(FunctionMetric) or bool(metric.names)
    measure = preset.settings.get("measure")
    is_preset = metric.own_class == preset.class_name
    return bool(column.cells) and not (
        is_preset and metric.settings.get("measure", measure) == measure
    )


def name_unit(column: GridColumn) -> str | None:
    """Return what a metric scores, such as "pixels" or "imputed patches", for its column title."""
    unit = "pixels" if column.stored_metric.has_class(PixelSteps) else column.over
    if not column.stored_metric.ranks_pixels:
        return unit
    is_imputed = str(column.labels.curve_masking).startswith("linear_imputation")
    return f"imputed {unit}" if is_imputed else f"{unit} by rank"


def _name_column(column: GridColumn) -> str:
    prefix = "estimated " if column.is_estimate else ""
    name = column.metric
    if column.measure in column.stored_metric.own_measures:
        name = column.declaration.title or name
    if not has_own_name(column):
        curve = CURVE_MEASURE.match(column.measure)
        declared = find_title(column.metric, column.stored_metric)
        if declared and curve and curve[2] == "accuracy":
            return prefix + declared
        name = (
            _name_area(curve)
            if curve
            else declared or column.declaration.title or name.replace("_", " ")
        )
    title = " ".join(filter(None, [column.objective, name]))
    return prefix + ", ".join(filter(None, [title, name_unit(column)]))


def _name_area(measure: re.Match[str]) -> str:
    area, quantity, suffix = measure.groups()
    quantity = QUANTITY_NAMES.get(quantity, quantity)
    name = f"mean {quantity}" if area == "mean" else f"{quantity} AUC".removeprefix("probability ")
    return f"{name}, {suffix.replace('_', ' ').strip()}" if suffix else name


def _describe_settings(column: GridColumn) -> dict[str, str]:
    """Return the settings in the names of the metric and the fill, such as `tolerance=0`."""
    names = f"{column.labels.judge}, {column.labels.curve_masking}"
    pattern = r"(\w+)=(\([^()]*\)|\[[^\]]*\]|[^,()]+)"
    settings = {name: f"{name} {value}" for name, value in re.findall(pattern, names)}
    points = re.search(r"at \d+ points", names)
    return settings | ({"points": points[0]} if points else {})


def _add_differences(titles: Sequence[str], details: Sequence[Mapping[str, str]]) -> list[str]:
    extended = []
    for title, own in zip(titles, details, strict=True):
        twins = [other for name, other in zip(titles, details, strict=True) if name == title]
        differing = [text for key, text in own.items() if any(x.get(key) != text for x in twins)]
        extended.append(", ".join([title, *differing]))
    return extended
