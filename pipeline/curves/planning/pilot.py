"""Read what a small finished run in `out` says about the passes and the spread of a larger run."""

from collections import defaultdict
from dataclasses import replace

import numpy as np
import pyarrow as pa

from ...attribution.methods.base import MethodTraits
from ...attribution.metrics.curve_metric import CurveMetric
from ...attribution.metrics.curve_sampling import CurveSample, choose_stride
from ...attribution.metrics.estimated import apply_curve_points
from ...core.components.options import Settings
from ...core.storage import RowScope, open_rows
from ...core.system.counts import join_words
from ...errors import UsageError
from ...runtime.run.request import build_request
from ...studies.base import AggregationOptions
from ...studies.base.work import Row
from ..analysis.aggregate import aggregate_tables
from ..analysis.columns import ColumnBuilder
from ..evaluation import Evaluation
from ..forward_counts import count_own_forwards
from ..rows import CURVES
from ..work import CurvesWork

N_OFFSETS = 12
"""The number of evenly spaced offsets at which each stored curve is sampled."""
MAX_RESAMPLED_IMAGES = 100
ROW_ID_COLUMNS = ["shard", "key", "fingerprint", "objective"]


def read_own_forwards(work: CurvesWork, out: str) -> dict[str, list[int]]:
    """Return the passes that each method has taken on each of its stored images, if any."""
    run = open_rows(out, CURVES)
    if work.source_run or not run.list_parts():
        return {}
    names = {order: work.results[key].method for key, order in work.order_fingerprints.items()}
    columns = ["order_fingerprint", "shard", "key", "objective", "status", "evaluations"]
    rows_by_image = defaultdict[tuple[str, str, str], list[Row]](list)
    for row in run.read(columns, status="ok").to_pylist():
        if name := names.get(row["order_fingerprint"]):
            rows_by_image[name, row["shard"], row["key"]].append(row)
    forwards = defaultdict[str, list[int]](list)
    for (name, _, _), rows in rows_by_image.items():
        forwards[name].append(count_own_forwards(work.methods[name], rows))
    return dict(forwards)


def read_pilot(work: CurvesWork, settings: Settings) -> ColumnBuilder:
    """Arrange the stored results of a work as its report would, on whichever images they cover.

    Raises:
        UsageError: If a result has no rows.
    """
    out = str(settings["out"])
    run, fingerprints = open_rows(out, CURVES), list(work.fingerprints.values())
    rows: list[Row] = []
    if run.list_parts():
        rows = run.read(ROW_ID_COLUMNS, fingerprint=fingerprints, status="ok").to_pylist()
    stored = {row["fingerprint"] for row in rows}
    if missing := [
        result.name for result in work.identity.list_results() if result.fingerprint not in stored
    ]:
        raise UsageError(
            f"difference: {out} has no pilot run of {join_words(list(dict.fromkeys(missing)))} "
            "with these settings. First run `pixel-quorum run` with the same settings and "
            "dataset.limit=30, or set out to the directory of such a run."
        )
    keys = defaultdict[str, set[str]](set)
    for row in rows:
        keys[row["shard"]].add(row["key"])
    keys_by_shard = {shard: pa.array(sorted(own)) for shard, own in keys.items()}
    entries = build_request(work, settings, ()).scope.entries
    scope = RowScope(tuple(replace(entry, keys_by_shard=keys_by_shard) for entry in entries))
    options = AggregationOptions(plugins=Evaluation.read(settings).plugins)
    return aggregate_tables(scope.open(out, CURVES), options).builder


def simulate_sampling(work: CurvesWork, pilot: ColumnBuilder, points: int) -> np.ndarray | None:
    """Return the error (offsets, rows) that `curve_points` would add to each row of a pilot.

    It is NaN for the rows that were not tried. The result is None if the setting would change a
    metric whose stored curves do not give its values.
    """
    stored = pilot.rows.stored_rows
    row_ids = stored.rows.select(ROW_ID_COLUMNS).to_pylist()
    error_ON = np.zeros((N_OFFSETS, len(row_ids)))
    is_tried_N = stored.image_N < MAX_RESAMPLED_IMAGES
    error_ON[:, ~is_tried_N] = np.nan
    keys = sorted({row_ids[index]["key"] for index in np.flatnonzero(is_tried_N)})
    columns = [*ROW_ID_COLUMNS, "fraction", "probability", "top1", "value"]
    curves = {_identify_row(row): row for row in stored.run.read(columns, key=keys).to_pylist()}
    metrics = {work.fingerprints[key]: own.scoring.metric for key, own in work.results.items()}
    for group, row_n in pilot.rows.counted_rows.items():
        metric, searches = metrics[group.fingerprint], MethodTraits(group.settings.method).searches
        is_searched = searches and group.is_optimised and group.has_own_masking
        if is_searched or apply_curve_points(metric, points) is metric:
            continue
        for index in row_n[is_tried_N[row_n]]:
            error_O = _sample_curve(curves[_identify_row(row_ids[index])], metric, points)
            if error_O is None:
                return None
            error_ON[:, index] = error_O
    return error_ON


def _identify_row(row: Row) -> tuple[str, ...]:
    return tuple(row[name] for name in ROW_ID_COLUMNS)


def _sample_curve(row: Row, metric: object, points: int) -> np.ndarray | None:
    """Return the error of a row's estimate at each offset, or None if its curve cannot tell."""
    if not isinstance(metric, CurveMetric) or row.get(metric.read) is None:
        return None
    fraction_G, y_G = np.array(row["fraction"]), np.array(row[metric.read], float)
    n_steps = len(fraction_G) - 1

    def estimate(stride: int, offset: int) -> float:
        sample = CurveSample(list(range(n_steps)), n_steps, stride, offset)
        return sample.estimate_auc(fraction_G, y_G[sample.kept], metric.area, metric.end)

    if not np.isclose(whole := estimate(1, 0), row["value"], atol=1e-5):
        return None
    stride = choose_stride(n_steps - 1, points)
    offsets = (np.arange(N_OFFSETS) * stride // N_OFFSETS).tolist()
    estimates = {offset: estimate(stride, offset) for offset in set(offsets)}
    return np.array([estimates[offset] for offset in offsets]) - whole
