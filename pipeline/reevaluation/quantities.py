"""Turn the drift between a checkpoint and its baseline into the quantities that are tested.

auc     How much worse the metric has become, for each method and objective. For a metric
        without a better direction, a change in either direction counts.
orders  1 minus Spearman's rho of the two orders, for each method and objective.
moved   The fraction of the heatmap that has left the object's boxes, for images with boxes.
flips   Whether the prediction of an image has changed.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.statistics.units import Units, list_image_names
from ..analysis.statistics.value_ranges import get_difference_range, get_value_range
from ..core.storage.parts import to_float_array
from ..curves.comparison.agreement import iter_groups
from .verdicts import Quantity


def collect_quantities(
    drift: pa.Table,
    tolerance: Mapping[str, float | None],
    units: Units | None = None,
    left_out: Mapping[tuple[str, str], int] = MappingProxyType({}),
) -> list[Quantity]:
    """Collect the per-image differences of every quantity that has a tolerance.

    A tolerance of None skips its kind, and "moved" is omitted where no image has a box overlap.
    `left_out` counts the baseline's rows without a pair, for each of its methods and objectives.
    """
    drift = drift.append_column(
        "unit", pa.array((units or Units()).number_images(list_image_names(drift)))
    )
    quantities: list[Quantity] = []
    groups = list(iter_groups(drift, ("method", "objective", "measure")))
    compared = {(group["method"], group["objective"]) for group, _ in groups}
    groups += [
        ({"method": method, "objective": objective, "measure": None}, drift.slice(0, 0))
        for method, objective in sorted(left_out.keys() - compared)
    ]
    for group, rows in groups:
        n_missing = left_out.get((group["method"], group["objective"]), 0)
        quantities += [
            replace(quantity, n_missing=n_missing)
            for quantity in _iter_method_quantities(group, rows, tolerance)
        ]
    if tolerance["flips"] is not None:
        quantities.append(_build_flip_quantity(drift, tolerance["flips"]))
    return quantities


def _iter_method_quantities(
    group: Mapping[str, Any], rows: pa.Table, tolerance: Mapping[str, float | None]
) -> Iterator[Quantity]:
    """Yield the metric, order and box quantities of one method and objective.

    A quantity whose tolerance is None is left out. So is the box quantity, `moved`, if no row has a
    finite value for it.
    """
    subject = f"{group['method']}, {group['objective']}"
    has_same_rows = _has_same_fingerprints(rows)
    if tolerance["auc"] is not None:
        measure = group["measure"] or "auc_probability"
        has_direction = rows["loss"].null_count < max(1, len(rows))
        column = "loss" if has_direction else "difference"
        yield Quantity(
            kind="auc" if measure.startswith(("auc_", "estimated_auc_")) else measure,
            subject=subject,
            tolerance=tolerance["auc"],
            values_n=_get_finite_values(rows[column]),
            unit_n=_get_units(rows, column),
            two_sided=not has_direction,
            has_same_rows=has_same_rows,
            within=get_difference_range(get_value_range(measure)),
        )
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
