"""Read the values of a run's rows, without their curves, and assign their groups and clusters."""

import json
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import compress
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.attributes import read_attribute, read_units, select_subset
from ...analysis.statistics.groups import IMAGE_COLUMNS, LABEL_COLUMNS, find_groups
from ...analysis.statistics.pooled_ratios import pool_values
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.methods.heatmaps import EMPTY_HEATMAP
from ...core.storage import RunDir
from ...core.storage.parts import find_distinct_rows, to_float_array
from ...core.system.failures import format_failure_summary
from ...core.system.name_hashes import hash_names
from ...studies.base import AggregationOptions
from ...studies.base.titles import GroupKey, build_group_names
from ..rows import hide_sampled_curves
from .comparison_groups import ScoredRows
from .curve_sums import DEFAULT_MEASURE, RESULT_COLUMNS
from .questions import add_question_labels
from .row_settings import RowSettings, mark_whole_curves, read_row_settings
from .seed_pools import find_seed_pools

VALUE_COLUMNS = (*RESULT_COLUMNS, "evaluations")
_EMPTY_DETAILS = pa.scalar(json.dumps(EMPTY_HEATMAP))


@dataclass
class GroupFacts:
    """What the rows of one fingerprint and objective record besides their values."""

    order_fingerprint: str | None
    n_empty: int
    errors: Counter[str] = field(default_factory=Counter)


class Failures(NamedTuple):
    """The image, method and error of the failed rows of all subsets, and a line about them."""

    rows: pa.Table
    text: str


class RowValues(NamedTuple):
    """The rows of the requested subset.

    Attributes:
        scored_rows: Their values are NaN if the quantity has to be read off the curves.
        columns: Each of `VALUE_COLUMNS` for each row, or NaN.
        facts: The facts of each of `scored_rows.keys`.
    """

    scored_rows: ScoredRows
    columns: dict[str, np.ndarray]
    facts: list[GroupFacts]
    failures: Failures


def read_row_values(run: RunDir, options: AggregationOptions) -> RowValues:
    """Read the narrow columns of all rows once, and the labels of one row of each group.

    Raises:
        UsageError: If no rows match the options.
    """
    attributes = (options.subset.rpartition(":")[0], options.cluster, options.by)
    further = [*VALUE_COLUMNS, "stride", "details", *(x for x in LABEL_COLUMNS if x in attributes)]
    stored_rows = StoredRows.read(run, further, _reduce_values)
    values = stored_rows.rows.select([*VALUE_COLUMNS, "is_empty", "is_sampled"])
    stored_rows = replace(stored_rows, rows=stored_rows.rows.drop_columns(values.column_names))
    failed_rows = np.flatnonzero(~stored_rows.ok_N)
    failed = stored_rows.read_columns([*IMAGE_COLUMNS, "method", "error"], failed_rows)
    errors = failed["error"].to_pylist()
    failures = Failures(failed, format_failure_summary(Counter(map(str, errors)), len(stored_rows)))

    in_subset_N = select_subset(run, stored_rows.rows, options.subset, options.plugins)
    stored_rows = stored_rows.select(in_subset_N)
    values = values if in_subset_N.all() else values.filter(in_subset_N)
    keys, order_fingerprints, group_N = _group_and_sort(stored_rows)
    columns = {name: to_float_array(values[name]) for name in VALUE_COLUMNS}
    value_N = np.where(
        np.asarray(values["value"].is_null()), columns[DEFAULT_MEASURE], columns["value"]
    )
    columns["value"] = pool_values(value_N, stored_rows.rows["counts"], group_N)

    is_empty_N = np.asarray(values["is_empty"].fill_null(False))
    n_empty = np.bincount(group_N[is_empty_N], minlength=len(keys))
    facts = list(map(GroupFacts, order_fingerprints, n_empty.tolist()))
    own_errors = compress(errors, in_subset_N[failed_rows])
    for group, error in zip(group_N[~stored_rows.ok_N].tolist(), own_errors, strict=True):
        facts[group].errors[error or ""] += 1

    quantity_N = np.where(stored_rows.ok_N, columns.get(options.quantity, math.nan), math.nan)
    n_sampled = np.bincount(group_N[np.asarray(values["is_sampled"])], minlength=len(keys))
    scored_rows = _describe_rows(stored_rows, keys, group_N, quantity_N, options)
    is_sampled = {
        (key["fingerprint"], key["objective"]): bool(count)
        for key, count in zip(keys, n_sampled, strict=True)
    }
    scored_rows = replace(scored_rows, settings=mark_whole_curves(scored_rows.settings, is_sampled))
    return RowValues(scored_rows, columns, facts, failures)


def _reduce_values(rows: pa.Table) -> pa.Table:
    """Keep of `stride` and of `details`, which may be long, only what the table needs."""
    rows = hide_sampled_curves(rows).append_column(
        "is_empty", pc.equal(rows["details"], _EMPTY_DETAILS)
    )
    rows = rows.append_column("is_sampled", rows["stride"].is_valid())
    return rows.drop_columns(["stride", "details"])


def _group_and_sort(stored_rows: StoredRows) -> tuple[list[GroupKey], list[str | None], np.ndarray]:
    """Return the groups' keys, sorted by labels, their order fingerprints, and each row's group."""
    first_rows, group_N = find_groups(stored_rows.rows, "objective")
    columns = [*LABEL_COLUMNS, "objective", "fingerprint", "order_fingerprint"]
    keys = stored_rows.read_columns(columns, first_rows).to_pylist()
    order = sorted(range(len(keys)), key=lambda index: tuple(map(str, keys[index].values())))
    order_fingerprints = [keys[index].pop("order_fingerprint") for index in order]
    return [keys[index] for index in order], order_fingerprints, np.argsort(order)[group_N]


def _describe_rows(
    stored_rows: StoredRows,
    keys: Sequence[GroupKey],
    group_N: np.ndarray,
    value_N: np.ndarray,
    options: AggregationOptions,
) -> ScoredRows:
    """Add the settings, the names and the measure of each group, and the cluster of each row."""
    stored_settings = stored_rows.run.read_stored_settings()
    labels = {key["fingerprint"]: key["judge"] for key in keys}
    settings = read_row_settings(stored_settings, labels, options.plugins)
    keys = [{**key, "judge": settings[key["fingerprint"]].metric.label} for key in keys]
    keys = add_question_labels(keys, settings)
    names = build_group_names(keys, stored_settings)
    cluster_N, unit_C = _assign_clusters(stored_rows, options)
    return ScoredRows(
        stored_rows=stored_rows,
        keys=keys,
        names=names,
        measures=_find_measures(stored_rows, keys, group_N, settings),
        group_N=group_N,
        value_N=value_N,
        cluster_N=cluster_N,
        unit_C=unit_C,
        pools=find_seed_pools(keys, names, settings),
        quantity=options.quantity,
        settings=settings,
        plugins=options.plugins,
    )


def _find_measures(
    stored_rows: StoredRows,
    keys: Sequence[GroupKey],
    group_N: np.ndarray,
    settings: Mapping[str, RowSettings],
) -> list[str]:
    """Return the name of the quantity that each group measures, such as `auc_probability`.

    If all its rows failed, other rows of the same metric are used, and else `DEFAULT_MEASURE`.
    """
    rows = pa.table({"group": group_N, "measure": stored_rows.rows["measure"]})
    pairs, _ = find_distinct_rows(rows.filter(stored_rows.ok_N), rows.column_names)
    by_group = {group: measure for group, measure in reversed(pairs) if measure}
    by_metric = {keys[group]["judge"]: measure for group, measure in reversed(pairs) if measure}
    return [
        settings[key["fingerprint"]].metric.function_measure
        or by_group.get(group)
        or by_metric.get(key["judge"], DEFAULT_MEASURE)
        for group, key in enumerate(keys)
    ]


def _assign_clusters(
    stored_rows: StoredRows, options: AggregationOptions
) -> tuple[np.ndarray, np.ndarray]:
    """Return a cluster code for each row, and the bootstrap's unit ID for each code.

    An image without a value of the attribute `options.cluster` is a cluster of its own. The unit ID
    is a hash of the cluster's name, so it is the same in every run.
    """
    image_N = stored_rows.image_N
    run, rows = stored_rows.run, stored_rows.rows
    if options.cluster is None:
        values = read_units(run, rows, options.plugins)
    else:
        values = read_attribute(run, rows, options.cluster, "cluster", options.plugins)
    images = image_N[stored_rows.first_rows]
    unit_I = np.zeros(images[-1] + 1, np.uint64)
    unit_I[images] = hash_names(stored_rows.get_image_names(images))
    if values is None:
        return image_N, unit_I

    distinct = [value for value in dict.fromkeys(values) if value is not None]
    code_by_value = {value: code for code, value in enumerate(distinct)}
    code_N = np.array([code_by_value.get(value, -1) for value in values])
    units = hash_names((options.cluster, value) for value in distinct)
    return np.where(code_N < 0, len(distinct) + image_N, code_N), np.concatenate([units, unit_I])
