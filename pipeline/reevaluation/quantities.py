"""Turn the drift between a checkpoint and its baseline into the quantities that are tested.

auc     How much worse a method's metric has become. Each of several metrics is a kind of its own,
        under its name. By default, `confidence` measures the loss, for both curves together. With
        a given tolerance, it is the plain difference for each objective.
orders  By default, the share of the top players that were replaced, which is never a regression.
        With a given tolerance, 1 minus Spearman's rho of the two orders.
moved   The fraction of the heatmap that has left the object's boxes, for images with boxes.
flips   Whether the prediction of an image has changed.

The controls have no quantities.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any

import numpy as np
import pyarrow as pa

from ..analysis.statistics.units import Units
from ..analysis.statistics.value_ranges import get_difference_range, get_value_range
from ..curves.analysis.row_settings import RowSettings
from ..curves.comparison.drift import DriftScores, average_sides
from ..curves.comparison.matching import RowType
from ..curves.report.column_titles import find_title, read_presets
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .age import AGE
from .collapse import CONFIDENCE
from .confidence import compute_gap_loss, compute_single_loss, measure_change, measure_lift
from .series import TYPE_COLUMNS, Series, compute_mean
from .tolerances import SINGLE_CURVE_TOLERANCE, measure_scale
from .verdicts import Quantity

OTHER_KINDS = (
    *("orders", "moved", "flips", "shortcut", CONFIDENCE, AGE),
    *(ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC),
)
MAX_QUANTITIES_PER_RESULT = 6
"""The rows of one fingerprint give at most a metric, `orders` and `moved` for both objectives."""


@dataclass(frozen=True, kw_only=True)
class MetricRules:
    """How the metrics of a baseline are named and tested.

    Attributes:
        names: The metric of each of the baseline's fingerprints, or "" if it has only one.
        settings: What has produced the rows of each of these fingerprints.
        top1_areas: The result of `average_top1_areas` for the baseline's rows.
        tolerances: The user's tolerances for some metrics, by name. None skips a metric.
        defaults: The settings below `tolerance` that are `auto`.
        top: The fraction of the players that the drift's `overlap` compares.
    """

    names: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, RowSettings] = field(default_factory=dict)
    top1_areas: Mapping[RowType, float] = field(default_factory=dict)
    tolerances: Mapping[str, float | None] = field(default_factory=dict)
    defaults: Collection[str] = ()
    top: float = 0.1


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
    scores = DriftScores(drift, TYPE_COLUMNS, units or Units(), sorted(left_out))
    series = [
        Series(
            key=key,
            scores=scores,
            metric=rules.names.get(key.fingerprint, ""),
            settings=rules.settings.get(key.fingerprint),
            n_missing=left_out.get(key, 0),
            top1_area=rules.top1_areas.get(key, np.nan),
        )
        for key in map(RowType._make, scores.pairs)
    ]
    lift = measure_lift(series)
    quantities: list[Quantity] = []
    for metric in dict.fromkeys(x.metric for x in sorted(series, key=lambda x: not x.is_area)):
        if limit := rules.tolerances.get(metric, tolerance["auc"]):
            is_default = "auc" in rules.defaults and metric not in rules.tolerances
            tests = _MetricTests([x for x in series if x.metric == metric], limit, lift)
            quantities += tests.iter_quantities(is_default)
    # All metrics score the same orders, which are tested once, on the most images.
    fullest = {x.key[:2]: x for x in sorted(series, key=lambda x: (len(x), x.is_area))}
    for entry in fullest.values():
        if not entry.is_control:
            quantities += _iter_order_quantities(entry, tolerance, rules)
    if tolerance["flips"] is not None:
        quantities.append(_build_flip_quantity(series, tolerance["flips"]))
    return quantities


class _MetricTests:
    """Builds the quantities of one metric. `lift` is the result of `measure_lift`."""

    def __init__(self, series: Sequence[Series], tolerance: float, lift: float):
        self._tolerance, self._lift = tolerance, lift
        self._controls = [entry for entry in series if entry.is_control]
        self._by_method = defaultdict[str, list[Series]](list)
        for entry in series:
            if not entry.is_control:
                self._by_method[entry.key.method].append(entry)
        self._fullest = fullest = max(series, key=len)
        baseline_N = np.concatenate([entry["against_value"] for entry in series])
        self._scale = measure_scale(fullest, baseline_N)
        is_auc = fullest.measure.startswith("auc_")
        kind, self._suffix = "auc" if is_auc else fullest.stored_measure, ""
        if fullest.metric:
            kind, self._suffix = fullest.metric, f" ({fullest.metric})"
        self._kind = f"own_{kind}" if kind in OTHER_KINDS else kind
        self._has_both_signs = {entry.sign for entry in series} == {-1, 1}

    def iter_quantities(self, is_default: bool) -> Iterator[Quantity]:
        """Yield the quantities of each method, by the default rules or for a given tolerance."""
        build = self._build_single if is_default else self._build_plain
        for method, series in self._by_method.items():
            if is_default and self._fullest.is_area and {x.sign for x in series} == {-1, 1}:
                yield self._build_gap(series)
            elif self._fullest.metric and _are_objectives_equal(series):
                yield replace(build(series[0]), subject=method)
            else:
                yield from map(build, series)

    def _build(self, series: Series, loss_N: np.ndarray, tolerance: float) -> Quantity:
        declared = find_title(self._kind, series.stored_metric)
        title = declared or self._kind.replace("_", " ")
        if (
            self._fullest.measure in series.stored_metric.own_measures
            or self._kind in read_presets()
        ):
            title = declared or self._fullest.declaration.title or title
        if self._fullest.is_area and not declared:
            title = f"{series.key.objective} AUC{self._suffix}"
        elif self._has_both_signs:
            title = f"{series.key.objective} {title}"
        return replace(
            _build_quantity(self._kind, title, series, loss_N, tolerance),
            sign=series.sign,
            metric_values=average_sides(series["against_value"], series["value"]),
            scale=self._scale,
        )

    def _build_plain(self, series: Series) -> Quantity:
        own_measures = series.stored_metric.own_measures
        value_range = get_value_range(series.stored_measure, own_measures=own_measures)
        loss_N, doubt = (series["loss"], "") if series.sign else measure_change(series)
        return replace(
            self._build(series, loss_N, self._tolerance),
            doubt=doubt,
            within=get_difference_range(value_range),
        )

    def _build_single(self, series: Series) -> Quantity:
        loss_N, doubt = compute_single_loss(series, self._controls, self._scale, self._lift)
        usual = SINGLE_CURVE_TOLERANCE if self._fullest.is_area else self._tolerance
        tolerance = self._fullest.declaration.tolerance or self._scale * usual
        return replace(self._build(series, loss_N, tolerance), doubt=doubt, has_margin=True)

    def _build_gap(self, pair: Sequence[Series]) -> Quantity:
        low, high = sorted(pair, key=lambda entry: entry.sign)
        loss_N, doubt = compute_gap_loss(pair, self._controls, self._scale, self._lift)
        return replace(
            self._build(high, loss_N, self._scale * self._tolerance),
            subject=high.key.method,
            measure=f"{high.key.objective} minus {low.key.objective} AUC{self._suffix}",
            metric_values=average_sides(*(high[x] - low[x] for x in ("against_value", "value"))),
            n_missing=max(low.n_missing, high.n_missing),
            doubt=doubt,
            has_margin=True,
        )


def _build_quantity(
    kind: str, measure: str, series: Series, value_N: np.ndarray, tolerance: float
) -> Quantity:
    is_known_N = np.isfinite(value_N)
    return Quantity(
        kind=kind,
        subject=f"{series.key.method}, {series.key.objective}",
        method=series.key.method,
        measure=measure,
        fingerprint=series.key.fingerprint,
        tolerance=tolerance,
        values_n=value_N[is_known_N],
        unit_n=series.scores["value"].cluster_n[is_known_N],
        has_same_rows=series.has_same_rows,
        n_missing=series.n_missing,
    )


def _are_objectives_equal(series: Sequence[Series]) -> bool:
    """Check whether a method's two rows of each image are equal, as for a metric without curves."""
    if len(series) != 2 or np.isfinite(series[0]["auc_difference"]).any():
        return False
    columns = ("value", "against_value", "loss")
    return all(np.array_equal(series[0][x], series[1][x], equal_nan=True) for x in columns)


def _iter_order_quantities(
    series: Series, tolerance: Mapping[str, float | None], rules: MetricRules
) -> Iterator[Quantity]:
    """Yield `orders`, and `moved` if any row has boxes, unless their tolerance is None."""
    if (limit := tolerance["orders"]) is not None:
        if "orders" in rules.defaults:
            players_N = series["n_players"]
            kept_by_chance = compute_mean(np.round(rules.top * players_N).clip(1) / players_N)
            limit = round(limit * (1 - float(np.nan_to_num(kept_by_chance))), 2)
            title, change_N = "share of the top regions that were replaced", 1 - series["overlap"]
            quantity = _build_quantity("orders", title, series, change_N, limit)
            yield replace(quantity, within=(0.0, 1.0), is_only_change=True)
        else:
            title, change_N = "loss of rank correlation", 1 - series["spearman"]
            quantity = _build_quantity("orders", title, series, change_N, limit)
            yield replace(quantity, within=(0.0, 2.0))
    if (limit := tolerance["moved"]) is not None and np.isfinite(series["moved"]).any():
        title = "share of the heatmap that left the boxes"
        quantity = _build_quantity("moved", title, series, series["moved"], limit)
        yield replace(quantity, within=(-1.0, 1.0), has_margin="moved" in rules.defaults)


def _build_flip_quantity(series: Sequence[Series], tolerance: float) -> Quantity:
    """Return the quantity that is 1 for each image whose prediction changed, and otherwise 0."""
    flipped_N = np.fmax.reduce([entry["flipped"] for entry in series])
    is_known_N = np.isfinite(flipped_N)
    return Quantity(
        kind="flips",
        subject="",
        tolerance=tolerance,
        values_n=flipped_N[is_known_N],
        unit_n=series[0].scores["flipped"].cluster_n[is_known_N],
        is_binary=True,
        has_same_rows=all(entry.has_same_rows for entry in series if len(entry)),
    )


def iter_magnitude_columns(
    quantities: Iterable[Quantity], settings: Mapping[str, RowSettings]
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the measures that read magnitudes, with what `build_magnitudes_note` needs of each."""
    for quantity in quantities:
        own = settings.get(quantity.fingerprint)
        if own is None or quantity.kind == "orders":
            continue
        columns = own.magnitude_columns
        if quantity.kind == "moved":  # It sums the heatmap, whatever the rows' metric reads.
            columns = {"reads_magnitudes": True, "has_drawn_magnitudes": own.is_search}
        if columns["reads_magnitudes"]:
            yield quantity.measure, {"method": quantity.method, **columns}
