"""How far two runs agree over all images, per method and objective, and whether that is enough."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.comparison.drift import VARIABLE_COLUMNS
from pipeline.comparison.matching import GAME_COLUMNS
from pipeline.report.tables import Table, format_number
from pipeline.statistics.attributes import get_difference_range, get_value_range
from pipeline.statistics.certainty import compute_difference_interval
from pipeline.storage import Storage, parts

LABEL_COLUMNS = (
    *(c for c in GAME_COLUMNS if c != "n_players"),
    *(f"against_{c}" for c in VARIABLE_COLUMNS),
)
GROUP_COLUMNS = (*LABEL_COLUMNS, "method", "objective", "measure")
SIMILARITY_COLUMNS = (
    "same_order",
    "same_picks",
    "parting",
    "overlap",
    "iou",
    "spearman",
    "kendall",
)
SIMILARITY_HEADERS = (
    "same order",
    "same picks",
    "before parting",
    "overlap",
    "IoU",
    "Spearman",
    "Kendall",
)
LOWER_BOUNDED_STATISTICS = ("same_order", "same_picks", "overlap", "iou", "spearman", "kendall")
"""Means that must not be lower; others must not be higher."""


@dataclass(frozen=True, kw_only=True)
class Agreement:
    """Of one game, method and objective, over the n images that both runs hold.

    `labels`: the game, and what differs in the other run; `shares`: means of SHARES, NaN where they
    are not defined; `difference` of the measure, paired, with its interval and the
    largest; `loss`: the same read so that more is worse, NaN where nothing is; `flips`: share of
    changed predictions; `wrong`, `right`: labelled images that have become so.
    """

    labels: Mapping[str, Any]
    method: str
    objective: str
    measure: str
    n: int
    similarities: Mapping[str, float]
    difference: float
    low: float
    high: float
    largest: float
    loss: float
    auc_difference: float
    flips: float
    wrong: int
    right: int


def summarize_agreement(drift: pa.Table, *, confidence: float) -> list[Agreement]:
    """Lines in order of labels, method, objective and measure."""
    lines = [_agreement(key, rows, confidence) for key, rows in iter_groups(drift, GROUP_COLUMNS)]
    return sorted(lines, key=lambda line: (str(line.labels), line.method, line.objective))


def iter_groups(
    drift: pa.Table, columns: Sequence[str]
) -> Iterator[tuple[dict[str, Any], pa.Table]]:
    """Rows that have the same values in these columns, and these."""
    of = drift.select(list(columns)).group_by(list(columns), use_threads=False)
    for key in of.aggregate([]).to_pylist():
        rows = drift
        for column, value in key.items():
            same = pc.is_null(rows[column]) if value is None else pc.equal(rows[column], value)
            rows = rows.filter(same)
        yield key, rows


def _agreement(key: Mapping[str, Any], rows: pa.Table, confidence: float) -> Agreement:
    gaps = to_float_array(rows["difference"])
    gaps = gaps[np.isfinite(gaps)]
    within = get_difference_range(get_value_range(key["measure"] or ""))
    low, high = compute_difference_interval(gaps, confidence=confidence, within=within)
    turned = [pc.and_(rows["against_correct"], pc.invert(rows["correct"])).drop_null()]
    turned += [pc.and_(pc.invert(rows["against_correct"]), rows["correct"]).drop_null()]
    wrong, right = (int(pc.sum(images).as_py() or 0) for images in turned)
    return Agreement(
        labels={name: key[name] for name in LABEL_COLUMNS},
        method=key["method"],
        objective=key["objective"],
        measure=key["measure"] or "-",
        n=len(rows),
        similarities={name: _mean(to_float_array(rows[name])) for name in SIMILARITY_COLUMNS},
        difference=_mean(gaps),
        low=low,
        high=high,
        largest=float(np.abs(gaps).max()) if len(gaps) else math.nan,
        loss=_mean(to_float_array(rows["loss"])),
        auc_difference=_mean(to_float_array(rows["auc_difference"])),
        flips=_mean(to_float_array(rows["flipped"])),
        wrong=wrong,
        right=right,
    )


def build_agreement_table(lines: Sequence[Agreement]) -> Table:
    """Lines as people read them; labels that vary, or that differ between the two, have columns."""
    heads, cells, shown = ["method", "objective"], [], _telling(lines)
    heads += [name.replace("_", " ") for name in shown]
    heads += [
        "images",
        "measure",
        "difference",
        "largest",
        *SIMILARITY_HEADERS,
        "flips",
        "now wrong/right",
    ]
    for line in lines:
        share = [format_number(line.similarities[name], ".3f") for name in SIMILARITY_COLUMNS]
        bounds = ", ".join(format_number(end, "+.2e") for end in (line.low, line.high))
        gap = f"{line.difference:+.2e} [{bounds}]"
        cells.append(
            [
                *(line.method, line.objective, *(str(line.labels[name] or "-") for name in shown)),
                *(str(line.n), line.measure, "-" if math.isnan(line.difference) else gap),
                *(format_number(line.largest, ".2e"), *share, format_number(line.flips, ".3f")),
                f"{line.wrong}/{line.right}",
            ]
        )
    records = [dict(line.labels) | vars(line) | dict(line.similarities) for line in lines]
    for record in records:
        del record["labels"], record["shares"]
    return Table(heads, cells, records=records)


def _telling(lines: Sequence[Agreement]) -> list[str]:
    """Labels that vary among the lines, and those in which the two runs differ, of both."""
    own = [name for name in LABEL_COLUMNS if not name.startswith("against_")]
    labels = [name for name in own if len({line.labels[name] for line in lines}) > 1]
    for name in VARIABLE_COLUMNS:
        other = f"against_{name}"
        if any(line.labels[other] != line.labels.get(name, line.method) for line in lines):
            labels += [name, other] if name in LABEL_COLUMNS else [other]
    return list(dict.fromkeys(labels))


def to_float_array(column: pa.ChunkedArray) -> np.ndarray:
    """NaN for null."""
    return pc.cast(column, pa.float64()).to_numpy(zero_copy_only=False).astype(np.float64)


def _mean(values_n: np.ndarray) -> float:
    known = values_n[np.isfinite(values_n)]
    return float(known.mean()) if len(known) else math.nan


def save_comparison(run: Storage, drift: pa.Table, agreements: Sequence[Agreement]) -> None:
    """Every pair of rows in Parquet; a line for each game, method and objective in the others."""
    lines = build_agreement_table(agreements)
    run.write(run.path("drift.parquet"), parts.serialize_table(drift))
    run.write(run.path("drift.csv"), lines.to_csv().encode())
    run.write(run.path("drift.md"), lines.to_markdown().encode())


def list_exceeded_thresholds(
    agreements: Sequence[Agreement], limits: Mapping[str, float | None]
) -> list[str]:
    """A line for each threshold that a game, method and objective is beyond; None is no threshold.

    `limits`: names of LEAST, or `flips`, `loss` and `change`, which must not be higher.
    """
    lines = []
    for mean in agreements:
        changed = {"flips": mean.flips, "loss": mean.loss, "change": abs(mean.difference)}
        values = dict(mean.similarities) | changed
        for name, limit in limits.items():
            sign = "<" if name in LOWER_BOUNDED_STATISTICS else ">"
            value = values[name]
            if limit is not None and (value < limit if sign == "<" else value > limit):  # not NaN
                beyond = f"{name} {value:.4g} {sign} {limit:g} (fail_if.{name})"
                lines.append(f"{mean.method}, {mean.objective}: {beyond}")
    return lines
