"""Turn the drift between a checkpoint and its baseline into the quantities that are tested.

auc     How much worse the metric has become, for each method and objective. For a metric
        without a better direction, a change in either direction counts. Each of several metrics
        is a kind of its own, under its name.
orders  1 minus Spearman's rho of the two orders, for each method and objective.
moved   The fraction of the heatmap that has left the object's boxes, for images with boxes.
flips   Whether the prediction of an image has changed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.statistics.intervals import UNBOUNDED
from ..analysis.statistics.units import Units, list_image_names
from ..analysis.statistics.value_ranges import get_difference_range, get_value_range
from ..attribution.metrics.direction import ESTIMATE_PREFIX
from ..core.components.metric_settings import UNNAMED
from ..core.storage.parts import to_float_array
from ..curves.comparison.agreement import iter_groups
from ..curves.comparison.matching import RowType
from ..errors import UsageError
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .verdicts import Quantity

OTHER_KINDS = (
    *("orders", "moved", "flips", "shortcut"),
    *(ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC),
)
SIGNED_UNIT_MEASURES = ("sanity", "mu_fidelity", "srg")
"""Correlations and differences of AUCs, which have the scale of an AUC."""


@dataclass(frozen=True, kw_only=True)
class MetricRules:
    """How the metrics of a baseline are named and tested.

    Attributes:
        names: The metric of each of the baseline's fingerprints. A single metric is `UNNAMED`.
        tolerances: The user's tolerances for some metrics, by name. None skips a metric.
        is_scaled: Whether the common tolerance is relative for a metric without a fixed range.
    """

    names: Mapping[str, str] = field(default_factory=dict)
    tolerances: Mapping[str, float | None] = field(default_factory=dict)
    is_scaled: bool = False


def check_metric_tolerances(tolerances: Mapping[str, Any], metrics: Sequence[str]) -> None:
    """Raise UsageError unless `tolerance.metrics` gives numbers to metrics of the baseline."""
    for name, value in tolerances.items():
        if name not in metrics:
            fix = f"Use one of {', '.join(metrics)}." if metrics else "Set tolerance.auc instead."
            raise UsageError(f"tolerance.metrics.{name}: The baseline lists no such metric. {fix}")
        if value is not None and not (isinstance(value, int | float) and value > 0):
            raise UsageError(f"tolerance.metrics.{name}={value}: Give a number above 0, or null.")


def collect_quantities(
    drift: pa.Table,
    tolerance: Mapping[str, float | None],
    units: Units | None = None,
    left_out: Mapping[RowType, int] = MappingProxyType({}),
    rules: MetricRules | None = None,
) -> list[Quantity]:
    """Collect the per-image differences of every quantity that has a tolerance.

    A tolerance of None skips its kind, and "moved" is omitted where no image has a box overlap.
    `left_out` counts the baseline's rows without a pair.
    """
    rules = rules or MetricRules()
    drift = drift.append_column(
        "unit", pa.array((units or Units()).number_images(list_image_names(drift)))
    )
    columns = ("method", "objective", "against_fingerprint")
    groups = {
        RowType(*(group[x] for x in columns)): rows for group, rows in iter_groups(drift, columns)
    }
    groups |= dict.fromkeys(sorted(left_out.keys() - groups.keys()), drift.slice(0, 0))
    metrics = {key: rules.names.get(key.fingerprint, UNNAMED) for key in groups}
    scales = {
        name: _measure_scale(
            pa.concat_tables(groups[key] for key in groups if metrics[key] == name)
        )
        for name in set(metrics.values())
    }
    # All metrics score the same orders, which are tested once, on the most images.
    fullest = {key[:2]: key for key in sorted(groups, key=lambda key: len(groups[key]))}

    quantities: list[Quantity] = []
    for key, rows in groups.items():
        metric, subject = metrics[key], f"{key.method}, {key.objective}"
        limit = tolerance["auc"] and tolerance["auc"] * (scales[metric] if rules.is_scaled else 1)
        limit = rules.tolerances.get(metric, limit)
        own = (
            [_build_metric_quantity(metric, subject, rows, limit, scales[metric])] if limit else []
        )
        if metric != UNNAMED and _has_one_value_for_both_objectives(groups, key):
            own = [replace(x, subject=key.method) for x in own if key.objective == "insertion"]
        if fullest[key[:2]] == key:
            own += _iter_order_quantities(subject, rows, tolerance)
        quantities += [replace(quantity, n_missing=left_out.get(key, 0)) for quantity in own]
    if tolerance["flips"] is not None:
        quantities.append(_build_flip_quantity(drift, tolerance["flips"]))
    return quantities


def _get_measure(rows: pa.Table) -> str:
    return next(filter(None, rows["measure"].unique().to_pylist()), "auc_probability")


def _measure_scale(rows: pa.Table) -> float:
    """Return 1 for a metric with a fixed range, or else the baseline's mean absolute value."""
    measure = _get_measure(rows).removeprefix(ESTIMATE_PREFIX)
    value_n = _get_finite_values(rows["against_value"])
    has_range = get_value_range(measure) != UNBOUNDED or measure in SIGNED_UNIT_MEASURES
    return 1.0 if has_range or not value_n.any() else float(f"{np.abs(value_n).mean():.2g}")


def _has_one_value_for_both_objectives(groups: Mapping[RowType, pa.Table], key: RowType) -> bool:
    """Check whether a method's two rows of each image are equal, as for a metric without curves."""
    columns = ["shard", "key", "value", "against_value", "loss"]
    first, second = (groups.get(key._replace(objective=x)) for x in ("insertion", "deletion"))
    if first is None or second is None or first["auc_difference"].null_count < len(first):
        return False
    return first.select(columns).equals(second.select(columns))


def _build_metric_quantity(
    metric: str, subject: str, rows: pa.Table, tolerance: float, scale: float
) -> Quantity:
    measure = _get_measure(rows)
    kind = metric or ("auc" if measure.startswith(("auc_", "estimated_auc_")) else measure)
    has_direction = rows["loss"].null_count < max(1, len(rows))
    column = "loss" if has_direction else "difference"
    return Quantity(
        kind=f"own_{kind}" if kind in OTHER_KINDS else kind,
        subject=subject,
        tolerance=tolerance,
        values_n=_get_finite_values(rows[column]),
        unit_n=_get_units(rows, column),
        two_sided=not has_direction,
        has_same_rows=_has_same_fingerprints(rows),
        within=get_difference_range(get_value_range(measure)),
        scale=scale,
    )


def _iter_order_quantities(
    subject: str, rows: pa.Table, tolerance: Mapping[str, float | None]
) -> Iterator[Quantity]:
    """Yield `orders`, and `moved` if any row has boxes, unless their tolerance is None."""
    has_same_rows = _has_same_fingerprints(rows)
    if tolerance["orders"] is not None:
        yield Quantity(
            kind="orders",
            subject=subject,
            tolerance=tolerance["orders"],
            values_n=1 - _get_finite_values(rows["spearman"]),
            unit_n=_get_units(rows, "spearman"),
            has_same_rows=has_same_rows,
            within=(0.0, 2.0),
        )
    moved_n = _get_finite_values(rows["moved"])
    if tolerance["moved"] is not None and len(moved_n):
        yield Quantity(
            kind="moved",
            subject=subject,
            tolerance=tolerance["moved"],
            values_n=moved_n,
            unit_n=_get_units(rows, "moved"),
            has_same_rows=has_same_rows,
            within=(-1.0, 1.0),
        )


def _build_flip_quantity(drift: pa.Table, tolerance: float) -> Quantity:
    """Return the quantity that is 1 for each image whose prediction changed, and otherwise 0."""
    images = drift.group_by(["dataset", "shard", "key", "unit"], use_threads=False)
    flips = images.aggregate([("flipped", "max")])
    return Quantity(
        kind="flips",
        subject="",
        tolerance=tolerance,
        values_n=_get_finite_values(flips["flipped_max"]),
        unit_n=_get_units(flips, "flipped_max"),
        is_binary=True,
        has_same_rows=_has_same_fingerprints(drift),
    )


def _get_finite_values(column: pa.ChunkedArray) -> np.ndarray:
    """Return a column as floats, without its null, NaN and infinite values."""
    values = to_float_array(column)
    return values[np.isfinite(values)]


def _get_units(rows: pa.Table, column: str) -> np.ndarray:
    """Return the unit of each value that `_get_finite_values` keeps."""
    return rows["unit"].to_numpy()[np.isfinite(to_float_array(rows[column]))]


def _has_same_fingerprints(rows: pa.Table) -> bool:
    """Return whether both runs have the same fingerprint in every drift row."""
    return bool(pc.all(pc.equal(rows["fingerprint"], rows["against_fingerprint"])).as_py())
