"""Read the values of a run's rows, without their curves, and assign their groups and clusters."""

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.attributes import read_attribute, select_subset
from ...analysis.statistics.groups import IMAGE_COLUMNS, LABEL_COLUMNS, find_groups
from ...analysis.statistics.pooled_ratios import pool_values
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.methods.base import uses_masking
from ...attribution.methods.heatmaps import EMPTY_HEATMAP
from ...attribution.metrics.boxes import Boxes
from ...attribution.metrics.direction import get_direction_sign
from ...core.components.limits import OBJECTIVES
from ...core.storage import RunDir
from ...core.storage.parts import find_distinct_rows, to_float_array
from ...core.system.failures import format_failure_summary
from ...core.system.name_hashes import hash_names
from ...studies.base import AggregationOptions
from ...studies.base.differences import compute_identity
from ...studies.base.titles import GroupKey, build_group_names
from ..rows import hide_sampled_curves
from .annotations import Annotations
from .common_images import mark_counted_rows
from .curve_sums import DEFAULT_MEASURE, RESULT_COLUMNS
from .questions import add_question_labels
from .row_settings import RowSettings, StoredMetric, mark_whole_curves, read_row_settings
from .scored_rows import GroupLabels, RowGroup, ScoredRows
from .scores import Scores
from .seed_pools import find_seed_pools

VALUE_COLUMNS = (*RESULT_COLUMNS, "evaluations", "seconds")
_EMPTY_DETAILS = pa.scalar(json.dumps(EMPTY_HEATMAP))


class Failures(NamedTuple):
    """The image, method and error of the failed rows of all subsets, and a line about them."""

    rows: pa.Table
    text: str


class RowValues(NamedTuple):
    """The rows of the requested subset.

    Attributes:
        scored_rows: Their values are NaN if the quantity has to be read off the curves.
        columns: Each of `VALUE_COLUMNS` for each row, or NaN.
    """

    scored_rows: ScoredRows
    columns: dict[str, np.ndarray]
    failures: Failures
    scores: Scores


def read_row_values(run: RunDir, options: AggregationOptions) -> RowValues:
    """Read the narrow columns of all rows once, or raise `UsageError` if no rows match."""
    attributes = (options.subset.rpartition(":")[0], options.cluster)
    further = [*VALUE_COLUMNS, "confidence", "stride", "details"]
    further += [name for name in LABEL_COLUMNS if name in attributes]
    stored_rows = StoredRows.read(run, further, _reduce_values)
    values = stored_rows.rows.select([*VALUE_COLUMNS, "confidence", "is_empty", "is_sampled"])
    stored_rows = replace(stored_rows, rows=stored_rows.rows.drop_columns(values.column_names))
    failed_rows = np.flatnonzero(~stored_rows.ok_N)
    failed = stored_rows.read_columns([*IMAGE_COLUMNS, "method", "error"], failed_rows)
    errors = failed["error"].to_pylist()
    failures = Failures(failed, format_failure_summary(Counter(map(str, errors)), len(stored_rows)))

    annotations = Annotations(run, stored_rows.get_first_images(len(stored_rows)), options.plugins)
    in_subset_N = select_subset(run, stored_rows.rows, options.subset, options.plugins)
    stored_rows = stored_rows.select(in_subset_N)
    values = values if in_subset_N.all() else values.filter(in_subset_N)
    keys, order_fingerprints, group_N = _group_and_sort(stored_rows)
    keys, settings = read_group_settings(run, keys, options.plugins)
    measures = _find_measures(stored_rows, keys, group_N, settings)
    columns = {name: to_float_array(values[name]) for name in VALUE_COLUMNS}

    def count_by_group(flag_N: np.ndarray) -> list[int]:
        return np.bincount(group_N[flag_N], minlength=len(keys)).tolist()

    n_without_auc = count_by_group(stored_rows.ok_N & np.isnan(columns[DEFAULT_MEASURE]))
    have_curves = [
        _has_curve(settings[key["fingerprint"]].metric, measure, lacks_auc=bool(count))
        for key, measure, count in zip(keys, measures, n_without_auc, strict=True)
    ]
    table_columns = [
        GroupLabels.from_row({**key, "measure": measure, "objective": key["objective"] * has_curve})
        for key, measure, has_curve in zip(keys, measures, have_curves, strict=True)
    ]
    is_null_N = np.asarray(values["value"].is_null())
    # An image without a box of the explained class has the value NaN.
    is_nan_N = np.isnan(columns["value"]) & ~is_null_N
    lacks_box_N = np.isin(measures, list(Boxes.measures))[group_N] & is_nan_N
    has_value_N = stored_rows.ok_N & ~lacks_box_N
    counted_N = mark_counted_rows(table_columns, group_N, stored_rows.image_N, has_value_N)
    value_N = np.where(is_null_N, columns[DEFAULT_MEASURE], columns["value"])
    counts = stored_rows.rows["counts"]
    columns["value"] = pool_values(value_N, counts, np.where(counted_N, group_N, -1))

    n_empty = count_by_group(counted_N & np.asarray(values["is_empty"].fill_null(False)))
    errors_by_group = [Counter[str]() for _ in keys]
    own_errors = compress(errors, in_subset_N[failed_rows])
    for group, error in zip(group_N[~stored_rows.ok_N].tolist(), own_errors, strict=True):
        errors_by_group[group][error or ""] += 1

    is_sampled = {
        (key["fingerprint"], key["objective"]): bool(count)
        for key, count in zip(keys, count_by_group(np.asarray(values["is_sampled"])), strict=True)
    }
    settings = mark_whole_curves(settings, is_sampled)
    order_ids = _identify_orders(keys, order_fingerprints, settings)
    names = build_group_names(keys, run.read_stored_settings())
    pools = {x: pool for pool in find_seed_pools(keys, names, settings) for x in pool.fingerprints}
    groups = [
        RowGroup(
            index=index,
            key=key,
            name=names[key["fingerprint"]],
            measure=measures[index],
            settings=settings[key["fingerprint"]],
            order_fingerprint=order_fingerprints[index],
            order_id=order_ids[index],
            pool=pools.get(key["fingerprint"]),
            has_curve=have_curves[index],
            n_empty=n_empty[index],
            errors=errors_by_group[index],
        )
        for index, key in enumerate(keys)
    ]
    cluster_N, unit_C = _assign_clusters(stored_rows, annotations, options)
    scored_rows = ScoredRows(
        stored_rows=stored_rows,
        groups=groups,
        group_N=group_N,
        counted_N=counted_N,
        value_N=np.where(counted_N, columns.get(options.quantity, math.nan), math.nan),
        cluster_N=cluster_N,
        unit_C=unit_C,
        quantity=options.quantity,
        plugins=options.plugins,
    )
    scores = Scores(
        scored_rows=scored_rows,
        value_N=value_N,
        confidence_N=to_float_array(values["confidence"]),
        cells=options.cells,
        annotations=annotations,
    )
    return RowValues(scored_rows, columns, failures, scores)


def _reduce_values(rows: pa.Table) -> pa.Table:
    """Keep of `stride` and of `details`, which may be long, only what the table needs."""
    rows = hide_sampled_curves(rows).append_column(
        "is_empty", pc.equal(rows["details"], _EMPTY_DETAILS)
    )
    rows = rows.append_column("is_sampled", rows["stride"].is_valid())
    return rows.drop_columns(["stride", "details"])


def _group_and_sort(stored_rows: StoredRows) -> tuple[list[GroupKey], list[str], np.ndarray]:
    """Return the groups' keys, sorted by labels, their order fingerprints, and each row's group."""
    first_rows, group_N = find_groups(stored_rows.rows, "objective")
    columns = [*LABEL_COLUMNS, "objective", "fingerprint", "order_fingerprint"]
    keys = stored_rows.read_columns(columns, first_rows).to_pylist()
    order = sorted(range(len(keys)), key=lambda index: tuple(map(str, keys[index].values())))
    order_fingerprints = [keys[i].pop("order_fingerprint") or keys[i]["fingerprint"] for i in order]
    return [keys[index] for index in order], order_fingerprints, np.argsort(order)[group_N]


def read_group_settings(
    run: RunDir, keys: Sequence[GroupKey], plugins: Sequence[str]
) -> tuple[list[GroupKey], dict[str, RowSettings]]:
    """Return the keys with the labels that only settings reveal, and all these settings."""
    labels = {key["fingerprint"]: key["judge"] for key in keys}
    settings = read_row_settings(run.read_stored_settings(), labels, plugins)
    keys = [{**key, "judge": settings[key["fingerprint"]].metric.label} for key in keys]
    return add_question_labels(keys, settings), settings


def _identify_orders(
    keys: Sequence[GroupKey],
    order_fingerprints: Sequence[str],
    settings: Mapping[str, RowSettings],
) -> list[str]:
    """Return an ID for the orders of each group.

    A fingerprint covers the run's masking even for a method that never hides a player. Such a
    method has the same orders under every masking, and therefore keeps its first ID.
    """
    order_ids: list[str] = []
    firsts: dict[str, tuple[str, str]] = {}
    for key, order_id in zip(keys, order_fingerprints, strict=True):
        own = settings[key["fingerprint"]]
        if not uses_masking(own.method):
            may_differ = ("images.location", "images.selection", "method.masking", "metric")
            identity = compute_identity(own.description, may_differ)
            first_masking, first_id = firsts.setdefault(identity, (key["masking"], order_id))
            order_id = order_id if key["masking"] == first_masking else first_id
        order_ids.append(order_id)
    return order_ids


def _has_curve(metric: StoredMetric, measure: str, *, lacks_auc: bool) -> bool:
    # A plugin need not declare `has_curve`, and its rows may not record it.
    signs = {get_direction_sign(measure, objective, metric.directions) for objective in OBJECTIVES}
    return metric.has_curve and not (lacks_auc and len(signs) == 1 and not metric.own_class)


def _find_measures(
    stored_rows: StoredRows,
    keys: Sequence[GroupKey],
    group_N: np.ndarray,
    settings: Mapping[str, RowSettings],
) -> list[str]:
    """Return the name of the quantity that each group measures, such as `auc_probability`.

    If all its rows failed, other rows of the same metric are used, and else the metric's own name.
    """
    rows = pa.table({"group": group_N, "measure": stored_rows.rows["measure"]})
    pairs, _ = find_distinct_rows(rows.filter(stored_rows.ok_N), rows.column_names)
    by_group = {group: measure for group, measure in reversed(pairs) if measure}
    by_metric = {keys[group]["judge"]: measure for group, measure in reversed(pairs) if measure}
    return [
        settings[key["fingerprint"]].metric.function_measure
        or by_group.get(group)
        or by_metric.get(key["judge"])
        or settings[key["fingerprint"]].metric.measure
        or DEFAULT_MEASURE
        for group, key in enumerate(keys)
    ]


def _number_repeated_keys(images: Iterable[tuple[str, ...]]) -> Iterator[tuple[str, int]]:
    """Identify images without the names of their dataset and shard, which may be a folder's."""
    counts = Counter[tuple[str, str]]()
    for dataset, _, key in images:
        counts[dataset, key] += 1
        yield key, counts[dataset, key]


def _assign_clusters(
    stored_rows: StoredRows, annotations: Annotations, options: AggregationOptions
) -> tuple[np.ndarray, np.ndarray]:
    """Return a cluster code for each row, and the bootstrap's unit ID for each code.

    An image without a value of the attribute `options.cluster` is a cluster of its own. The unit ID
    is a hash of the image's key or of that value, so it is the same wherever the images lie.
    """
    image_N = stored_rows.image_N
    run, rows = stored_rows.run, stored_rows.rows
    values = None
    if options.cluster is not None:
        values = read_attribute(run, rows, options.cluster, "cluster", options.plugins)
    elif units := annotations.read_units():
        names, name_N = find_distinct_rows(rows, ["shard", "key"])
        representatives = [units.get_representative(*name) for name in names]
        values = [representatives[name] for name in name_N.tolist()]
    images = image_N[stored_rows.first_rows]
    unit_I = np.zeros(images[-1] + 1, np.uint64)
    unit_I[images] = hash_names(_number_repeated_keys(stored_rows.get_image_names(images)))
    if values is None:
        return image_N, unit_I

    distinct = [value for value in dict.fromkeys(values) if value is not None]
    code_by_value = {value: code for code, value in enumerate(distinct)}
    code_N = np.array([code_by_value.get(value, -1) for value in values])
    unit_V = hash_names((options.cluster, value) for value in distinct)
    return np.where(code_N < 0, len(distinct) + image_N, code_N), np.concatenate([unit_V, unit_I])
