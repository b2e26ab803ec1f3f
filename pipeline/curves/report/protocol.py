"""Describe how a table of methods by metrics was measured, in a paragraph that a paper can cite."""

from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from ...core.compat.old_settings import upgrade_settings
from ...core.system.counts import format_count
from ...runtime.config.yaml_files import CONF_DIR, fill_in_defaults, read_text
from ..analysis.metric_grid import GridColumn, MetricGrid

TARGET_NAMES = {"prediction": "the predicted class", "label": "the labelled class"}


def describe_protocol(grid: MetricGrid, confidence: float) -> str:
    """State the data, the model, the masking, each metric and the statistics."""
    columns_by_metric: dict[tuple[str, Any], list[GridColumn]] = {}
    for column in grid.columns:
        if column.cells:
            columns_by_metric.setdefault((column.metric, column.labels["judge"]), []).append(column)
    sentences = [
        *_describe_setup(grid),
        "The table has these metrics.",
        *(_describe_metric(columns) for columns in columns_by_metric.values()),
    ]
    if any(column.cells and not column.objective for column in grid.columns):
        sentences.append(
            "Of a method with two orders, a metric without a curve scores the insertion order. "
            "Without a heatmap, each pixel has the score of its patch, or else its rank."
        )
    traits = (column.provenance.get("metric_traits", {}) for column in grid.columns)
    if any(trait.get("smooths_heatmaps") for trait in traits):
        sentences.append("For metrics over pixels, coarse heatmaps were enlarged bilinearly.")
    if points := " or ".join(map(str, grid.curve_points)):
        sentences.append(
            f"The areas were estimated without bias from both ends and about {points} evenly "
            "spaced points of each curve, whose random offset all methods shared for an image. Any "
            "search kept the whole curve that it had followed."
        )
    sentences.append(
        f"The means have {100 * confidence:g}% bootstrap intervals. Within each column, the "
        "methods are compared with the best method by paired tests on the same images, with a "
        "correction for multiple comparisons. The forward passes are those of all orders of a "
        "method, without those of the metrics."
    )
    return " ".join(sentences)


def _describe_setup(grid: MetricGrid) -> Iterator[str]:
    column = next(column for column in grid.columns if column.cells)
    labels, provenance = column.labels, column.provenance
    summaries = [cell.summary for cell in column.cells.values()]
    version = provenance.get("versions", {}).get("pixel-quorum", "")
    subset = "" if summaries[0]["subset"] == "all" else f" (subset {summaries[0]['subset']})"
    yield (
        f"We evaluated {format_count(len(grid.methods), 'methods')} on "
        f"{format_count(grid.n_images, 'images')} of {labels['dataset']}{subset} with "
        f"{f'Pixel Quorum {version}'.strip()}."
    )
    size = provenance.get("preprocessing", {}).get("input_size")
    pixels = f" at {size[1]} x {size[2]} pixels" if size else ""
    config = provenance.get("config", {})
    target = str(config.get("target", "prediction"))
    explained = TARGET_NAMES.get(target, f"the class {target}")
    if config.get("answer"):
        explained = f"its answer ({config['answer']['_target_'].rpartition('.')[2].lower()})"
    yield f"The model was {labels['model']}{pixels}, and the methods explained {explained}."
    if sources := sorted({row["order_model"] for row in summaries if row.get("order_model")}):
        yield f"Orders were taken from {' and '.join(sources)}."
    side = str(labels["players"]).removeprefix("grid")
    players = f"{side} x {side} patches" if side.isdigit() else f"regions by {labels['players']}"
    maskings = " or ".join(sorted({str(summary["masking"]) for summary in summaries}))
    yield f"Each image was divided into {players}. The masking for hiding them was {maskings}."
    if maskings == "zero":
        yield "That masking sets the normalised input to 0."


def _describe_metric(columns: list[GridColumn]) -> str:
    """Define a metric by the comment of its preset, or else name its class and its settings."""
    first = columns[0]
    maskings = dict.fromkeys(str(column.labels["curve_masking"]) for column in columns)
    judge = first.provenance.get("config", {}).get("judge") or {}
    definition = _find_definition(judge)
    if str(judge.get("_target_")).endswith(".FunctionMetric"):
        arguments = ", ".join(f"{name}={value}" for name, value in judge["arguments"].items())
        definition = f"The column {first.metric} comes from the supplied code {judge['name']}"
        definition += f" with {arguments}" if arguments else ""
    text = definition or f"The column {first.metric} is {first.labels['judge'] or 'regions'}"
    details = [f"over {first.over}"] if first.over and f"over {first.over}" not in text else []
    details += [f"masking {' and '.join(maskings)}"] if first.objective else []
    if "pointing" in first.labels["measure"] and "tolerance" in judge:
        details.append(f"with a tolerance of {judge['tolerance']} pixels")
    return text.removesuffix(".") + (f" ({', '.join(details)})." if details else ".")


def _find_definition(judge: Mapping[str, Any]) -> str | None:
    """Return the first comment of the preset that has exactly these settings, if there is one."""
    class_name = str(judge.get("_target_")).rpartition(".")[2]
    for path in sorted((CONF_DIR / "judge").glob("*.yaml")):
        text = read_text(path)
        if f".{class_name}\n" not in text:
            continue
        preset = upgrade_settings(yaml.safe_load(fill_in_defaults(text)))
        if all(judge.get(key) == value for key, value in preset.items() if "${" not in str(value)):
            return text.splitlines()[0].removeprefix("# ")
    return None
