"""Give the columns of a table headings that say what they measure."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ...attribution.metrics.direction import ESTIMATE_PREFIX, is_estimated_measure
from ...runtime.config.composition import list_presets
from ..analysis.metric_grid import GridColumn, number_twins

PRESET_TITLES = {
    "chefer_positive": "positive perturbation AUC",
    "chefer_negative": "negative perturbation AUC",
    "chefer_pixel_accuracy": "pixel accuracy",
    "chefer_map": "mAP",
    "chefer_miou": "mIoU",
    "pointing": "pointing game",
    "energy": "energy in boxes",
    "mask_pointing": "pointing game, masks",
    "mask_energy": "energy in masks",
    "mask_ap": "mask AP",
    "mask_iou": "mask IoU",
    "pooled_mask_iou": "pooled mask IoU",
    "pooled_mask_accuracy": "pixel accuracy",
    "mas": "MAS",
    "srg": "SRG",
    "mu_fidelity": "mu-fidelity",
}
CURVE_MEASURE = re.compile("(auc|mean)_(probability|log_odds|logit|top1|accuracy|output)(.*)")
QUANTITY_NAMES = {"log_odds": "log-odds", "top1": "top-1"}


def build_column_titles(columns: Sequence[GridColumn]) -> list[str]:
    """Return distinct titles. Equal titles get only what tells their columns apart."""
    titles = list(map(_name_column, columns))
    for describe in (_describe_fill, _describe_preset, _describe_settings):
        titles = _add_differences(titles, list(map(describe, columns)))
    return number_twins(titles)


def read_metric_settings(column: GridColumn) -> dict[str, Any]:
    """Return the stored settings of a column's metric, which old rows may lack."""
    return column.provenance.get("config", {}).get("judge") or {}


def has_own_name(column: GridColumn) -> bool:
    """Check whether the user has named the metric, instead of only choosing a preset."""
    is_listed = bool(column.provenance.get("metric_list")) or not column.labels
    is_function = "function" in read_metric_settings(column)
    return is_function or (is_listed and column.metric not in list_presets("judge"))


def is_curve_over_pixels(column: GridColumn) -> bool:
    """Check whether a column holds the area under such a curve."""
    return str(column.labels.get("judge")).startswith("pixel_steps")


def _name_column(column: GridColumn) -> str:
    measure = column.labels.get("measure", "")
    prefix = "estimated " if is_estimated_measure(measure) else ""
    unit = "pixels" if is_curve_over_pixels(column) else column.over
    name = column.metric
    if not has_own_name(column):
        curve = CURVE_MEASURE.match(name) or CURVE_MEASURE.match(
            measure.removeprefix(ESTIMATE_PREFIX)
        )
        if name in PRESET_TITLES and curve and curve[2] == "accuracy":
            return prefix + PRESET_TITLES[name]
        name = _name_area(curve) if curve else PRESET_TITLES.get(name, name.replace("_", " "))
    title = " ".join(filter(None, [column.objective, name]))
    return prefix + ", ".join(filter(None, [title, unit]))


def _name_area(measure: re.Match[str]) -> str:
    area, quantity, suffix = measure.groups()
    quantity = QUANTITY_NAMES.get(quantity, quantity)
    name = f"mean {quantity}" if area == "mean" else f"{quantity} AUC".removeprefix("probability ")
    return f"{name}, {suffix.replace('_', ' ').strip()}" if suffix else name


def _describe_fill(column: GridColumn) -> dict[str, str]:
    return {"fill": str(column.labels.get("curve_masking")).partition("(")[0]}


def _describe_preset(column: GridColumn) -> dict[str, str]:
    return {"preset": column.metric, "class": str(column.labels.get("judge")).partition("(")[0]}


def _describe_settings(column: GridColumn) -> dict[str, str]:
    """Return the settings in the names of the metric and the fill, such as `tolerance=0`."""
    names = f"{column.labels.get('judge')}, {column.labels.get('curve_masking')}"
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
