"""Summarise the drift of two runs over all images, and check it against thresholds.

An *agreement* is one row of `drift.csv`, for one game, method, objective and metric. It has the
`GROUP_COLUMNS`, the mean of each of the `SIMILARITIES`, and these columns:

n               The number of images that both runs contain.
value           With `against_value`, the mean of each run on the images that have both values.
difference      The mean paired difference, with its confidence interval from `low` to `high`.
largest         The largest absolute difference of an image.
loss            The mean difference, signed so that larger is worse, or NaN without a direction.
auc_difference  The mean paired difference of `auc_probability`.
flips           The fraction of images whose prediction changed.
wrong, right    The numbers of labelled images that only `against` or only `out` gets right.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from ...analysis.report.document import Document, Output, TableBlock, Text
from ...analysis.report.tables import Table, format_mean, format_number
from ...analysis.statistics.intervals import compute_difference_interval
from ...analysis.statistics.value_ranges import get_difference_range, get_value_range
from ...core.storage import Storage, parts
from ...errors import UsageError
from ..analysis.magnitudes import read_magnitudes_note
from .drift import VARIABLE_COLUMNS, DriftScores, average_sides
from .matching import GAME_COLUMNS, MatchedRows
from .names import DriftNames

Agreement = dict[str, Any]
GAME_LABEL_COLUMNS = tuple(column for column in GAME_COLUMNS if column != "n_players")
LABEL_COLUMNS = (*GAME_LABEL_COLUMNS, *(f"against_{column}" for column in VARIABLE_COLUMNS))
GROUP_COLUMNS = (*LABEL_COLUMNS, "method", "objective", "measure")
METRIC_COLUMNS = ("judge", "curve_masking", "against_curve_masking")
ORDER_HEADINGS = {
    "same_order": "same order",
    "same_picks": "same picks",
    "parting": "common prefix",
    "overlap": "overlap",
    "spearman": "Spearman",
    "kendall": "Kendall",
}
SIMILARITIES = (*ORDER_HEADINGS, "iou")
"""Their thresholds are minima. The IoU ends at the flip of a curve, so it belongs to a metric."""
HASH_LENGTH = 8
_Line = tuple[tuple[str, ...], str, tuple[str, ...]]
"""One table row: its label texts, its objective and its formatted numbers."""


def summarize_agreement(drift: pa.Table, *, confidence: float) -> list[Agreement]:
    """Average the drift over images. The result is sorted by labels, method and objective."""
    scores = DriftScores(drift, GROUP_COLUMNS)
    columns = {"loss": "loss", "auc_difference": "auc_difference", "flips": "flipped"}
    columns |= {name: name for name in SIMILARITIES}
    means = {name: scores.align(column).means for name, column in columns.items()}
    agreements = []
    for group in sorted(scores.pairs, key=lambda x: (str(x[:-3]), *x[-3:-1])):
        agreement = dict(zip(GROUP_COLUMNS, group, strict=True))
        difference_n = scores["difference"][group]
        difference_n = difference_n[np.isfinite(difference_n)]
        within = get_difference_range(get_value_range(agreement["measure"] or ""))
        low, high = compute_difference_interval(difference_n, confidence=confidence, within=within)
        gain_n = scores["correct"][group] - scores["against_correct"][group]
        sides = average_sides(scores["against_value"][group], scores["value"][group])
        agreement |= {
            "measure": agreement["measure"] or "-",
            "n": len(scores.pairs[group]),
            "difference": scores["difference"].means[group],
            "low": low,
            "high": high,
            "largest": float(np.abs(difference_n).max()) if len(difference_n) else math.nan,
            "wrong": int((gain_n < 0).sum()),
            "right": int((gain_n > 0).sum()),
        }
        agreement |= {name: mean_by_group[group] for name, mean_by_group in means.items()}
        agreement["against_value"], agreement["value"] = sides or (math.nan, math.nan)
        agreements.append(agreement)
    return agreements


def build_agreement_blocks(
    agreements: Sequence[Agreement], names: DriftNames, run_names: tuple[str, str], outputs: Output
) -> Document:
    """Return the differences of each metric, and the similarities of each method's orders.

    A label has a column if it differs between the rows. If it differs only between the runs, the
    title of the first table states it. `run_names` lists `out` before `against`.
    """
    labels = _select_informative_labels(agreements)
    varying = [label for label in labels if len({own[label] for own in agreements}) > 1]
    constants = "; ".join(
        f"{label.replace('_', ' ')}: {_format_label(agreements[0], label, names)}"
        for label in labels
        if label not in varying
    )
    title = "Differences of the metrics" + f" ({constants})" * bool(constants)
    tables = {
        "drift/metrics": _build_difference_table(agreements, varying, names, run_names, title),
        "drift/orders": _build_order_table(agreements, varying, names),
    }
    return Document({name: TableBlock(x, outputs, heading=x.title) for name, x in tables.items()})


def _select_informative_labels(agreements: Sequence[Agreement]) -> list[str]:
    """Return the labels that differ between agreements, and both labels where the runs differ.

    The title of a metric tells metrics and maskings apart, except for those of the two runs.
    """
    labels = [
        label
        for label in GAME_LABEL_COLUMNS
        if label not in METRIC_COLUMNS and len({own[label] for own in agreements}) > 1
    ]
    for column in VARIABLE_COLUMNS:
        if any(own[f"against_{column}"] != own[column] for own in agreements):
            labels += [column, f"against_{column}"]
    return [label for label in dict.fromkeys(labels) if label != "method"]


def _build_difference_table(
    agreements: Sequence[Agreement],
    labels: Sequence[str],
    names: DriftNames,
    run_names: tuple[str, str],
    title: str,
) -> Table:
    has_iou = any(not math.isnan(own["iou"]) for own in agreements)
    lines: list[_Line] = []
    for own in agreements:
        means = (format_mean(own[side], math.nan, math.nan) for side in ("against_value", "value"))
        cells = [str(own["n"]), *means, _format_difference(own)]
        cells += [
            format_number(own["largest"], ".2e"),
            *[format_number(own["iou"], ".3f")] * has_iou,
        ]
        row_names = (names.get_title(own), *_name_method(own, labels, names))
        lines.append((row_names, own["objective"], tuple(cells)))
    heads = ["metric", *_list_name_heads(labels), "images", *run_names[::-1]]
    heads += ["difference", "largest", *["IoU"] * has_iou]
    return Table(heads, _merge_objectives(lines, method_column=1), title)


def _build_order_table(
    agreements: Sequence[Agreement], labels: Sequence[str], names: DriftNames
) -> Table:
    labels = [label for label in labels if label not in METRIC_COLUMNS]
    # All metrics score the same orders, which are shown once, for the most images.
    fullest: dict[tuple[tuple[str, ...], str], tuple[str, ...]] = {}
    for own in sorted(agreements, key=lambda own: -own["n"]):
        means = (format_number(own[name], ".3f") for name in (*ORDER_HEADINGS, "flips"))
        cells = (*means, f"{own['wrong']}/{own['right']}")
        fullest.setdefault((_name_method(own, labels, names), own["objective"]), cells)
    heads = [*_list_name_heads(labels), *ORDER_HEADINGS.values(), "flips", "now wrong/right"]
    rows = _merge_objectives([(*key, cells) for key, cells in fullest.items()], method_column=0)
    title = "Similarities of the orders (1 means identical), and changes of the prediction"
    return Table(heads, rows, title)


def _merge_objectives(lines: Sequence[_Line], method_column: int) -> list[list[str]]:
    """Merge a method's insertion and deletion rows if they are equal, or else label both."""
    objectives_by_names: dict[tuple[str, ...], dict[tuple[str, ...], str]] = {}
    for names, objective, cells in sorted(lines):
        objectives_by_names.setdefault(names, {}).setdefault(cells, objective)
    rows = []
    for names, objectives in objectives_by_names.items():
        for cells, objective in objectives.items():
            rows.append([*names, *cells])
            rows[-1][method_column] += f", {objective} order" * (len(objectives) > 1)
    return rows


def _format_difference(agreement: Agreement) -> str:
    mean, low, high = (format_number(agreement[x], "+.2e") for x in ("difference", "low", "high"))
    return mean if mean == "-" else f"{mean} [{low}, {high}]"


def _list_name_heads(labels: Sequence[str]) -> list[str]:
    return [label.replace("_", " ") for label in ("method", *labels)]


def _name_method(agreement: Agreement, labels: Sequence[str], names: DriftNames) -> tuple[str, ...]:
    return tuple(_format_label(agreement, label, names) for label in ("method", *labels))


def _format_label(agreement: Agreement, label: str, names: DriftNames) -> str:
    value = agreement[label] or "-"
    if label.endswith("method"):
        return names.styles.format_title(value)
    return value[:HASH_LENGTH] if label.endswith("weights") else value


def list_marked_differences(pairs: MatchedRows, drift: pa.Table) -> str:
    """Build the note on the compared measures that read magnitudes in either run, if any do."""
    columns = [
        (measure, method, fingerprint)
        for names in (["method", "fingerprint"], ["against_method", "against_fingerprint"])
        for measure, method, fingerprint in parts.find_distinct_rows(drift, ["measure", *names])[0]
        if measure
    ]
    return read_magnitudes_note([side.run for side in pairs.sides], columns, pairs.plugins)


def save_comparison(
    run: Storage, drift: pa.Table, agreements: Sequence[Agreement], names: DriftNames, note: str
) -> None:
    """Write `drift.parquet`, `drift.csv` and `drift.md`, replacing any earlier comparison."""
    document = build_agreement_blocks(agreements, names, ("out", "against"), Output.MARKDOWN)
    document["note"] = Text(note, Output.MARKDOWN)
    run.write(run.path("drift.parquet"), parts.serialize_table(drift))
    run.write(run.path("drift.csv"), Table((), (), records=agreements).to_csv().encode())
    run.write(run.path("drift.md"), document.to_markdown().encode())


def remove_comparison(run: Storage) -> None:
    """Remove the files of `save_comparison`."""
    for suffix in ("parquet", "csv", "md"):
        run.remove(run.path(f"drift.{suffix}"))


def list_exceeded_thresholds(
    agreements: Sequence[Agreement], thresholds: Mapping[str, float | None]
) -> list[str]:
    """Return one line for each violation of the thresholds of `fail_if`.

    The thresholds are minima for `SIMILARITIES`, and maxima for `flips`, `loss` and `change` (the
    absolute mean difference). None disables a threshold, and NaN violates nothing. A threshold on
    the loss of a metric without a direction raises `UsageError`.
    """
    limits = {name: threshold for name, threshold in thresholds.items() if threshold is not None}
    violations = []
    for own in agreements:
        if "loss" in limits and math.isnan(own["loss"]) and not math.isnan(own["difference"]):
            raise UsageError(
                f"fail_if.loss: The metric {own['measure']} does not say whether more is better. "
                "Declare its `more_is_better` and repeat both runs, or set fail_if.change instead."
            )
        for name, limit in limits.items():
            value = abs(own["difference"]) if name == "change" else own[name]
            is_minimum = name in SIMILARITIES
            if value < limit if is_minimum else value > limit:
                violations.append(
                    f"{own['method']}, {own['objective']}: {name} {value:.4g} "
                    f"{'<' if is_minimum else '>'} {limit:g} (fail_if.{name})"
                )
    return violations
