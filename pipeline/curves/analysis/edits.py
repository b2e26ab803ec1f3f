"""Compare each edited method with its previous version, image by image."""

from functools import lru_cache
from typing import TypedDict

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.intervals import has_too_few_samples
from ...analysis.statistics.pooled_ratios import linearise_ratios
from ...analysis.statistics.score_array import ScoreArray
from ...core.storage import RunDir
from ...core.storage.versions import VersionRecord
from .comparisons import name_difference
from .curve_sums import DEFAULT_MEASURE
from .scored_rows import ScoredRows

_ROW_COLUMNS = ["shard", "key", "objective"]
_READ_COLUMNS = [*_ROW_COLUMNS, "content", "value", "counts", DEFAULT_MEASURE]


class Edit(TypedDict):
    """A row of edits.parquet. `difference` is the mean of the new minus the previous values."""

    title: str
    method: str
    fingerprint: str
    objective: str
    measure: str
    n: int
    previous: float
    difference: float
    low: float
    high: float
    outcome: str


def compare_with_previous_versions(scored_rows: ScoredRows, confidence: float) -> list[Edit]:
    """Return the rows of edits.parquet: one for each edited method, metric and objective.

    Only images on which both versions have succeeded with the same inputs are paired.
    """
    stored_rows = scored_rows.stored_rows
    record = VersionRecord(stored_rows.run)

    @lru_cache(maxsize=1)  # The objectives of a fingerprint follow each other.
    def read_versions(fingerprint: str, shelf: RunDir, previous: str) -> tuple[pa.Table, pa.Table]:
        row_n = scored_rows.select_counted_rows(scored_rows.find_groups([fingerprint]))
        new = stored_rows.read_columns(_READ_COLUMNS, row_n)
        new = new.append_column("cluster", pa.array(scored_rows.cluster_N[row_n]))
        old = shelf.read(_READ_COLUMNS, fingerprint=previous, status="ok")
        return _keep_scored_rows(new), _keep_scored_rows(old)

    results = []
    for group in scored_rows.groups:
        fingerprint, objective = group.fingerprint, group.objective
        version = record.current.get(fingerprint)
        previous = version and record.previous.get(version.lineage)
        if not version or not previous or previous.metric_code != version.metric_code:
            continue
        if previous.list_changed_results(version.metric_results):
            continue
        if not (shelf := record.open_shelf(previous)).list_parts():
            continue
        new, old = read_versions(fingerprint, shelf, previous.fingerprint)
        new = new.filter(pc.equal(new["objective"], objective))
        pairs = _number_rows(new, "new").join(
            _number_rows(old, "old"), [*_ROW_COLUMNS, "content"], join_type="inner"
        )
        pairs = pairs.sort_by("new")
        if not len(pairs):
            continue
        new_n, old_n = _read_values(new.take(pairs["new"])), _read_values(old.take(pairs["old"]))
        cluster_n = np.asarray(new["cluster"].take(pairs["new"]))
        versions = ScoreArray.from_values({"new": new_n, "previous": old_n}, cluster_n)
        estimate = versions.contrast("new", "previous", confidence=confidence)
        low, high = estimate.low, estimate.high
        outcome = "no clear difference" if (new_n != old_n).any() else "the same"
        if outcome != "the same" and has_too_few_samples(estimate, confidence):
            outcome = "too few images for a conclusion"
        elif low > 0 or high < 0:
            outcome = name_difference(estimate.mean, group.get_sign())
        results.append(
            Edit(
                title=group.name.title,
                method=group.name.method,
                fingerprint=fingerprint,
                objective=objective,
                measure=group.measure,
                n=len(pairs),
                previous=versions.means["previous"],
                difference=estimate.mean,
                low=low,
                high=high,
                outcome=outcome,
            )
        )
    return results


def _keep_scored_rows(rows: pa.Table) -> pa.Table:
    return rows.filter(pc.is_finite(pc.coalesce(rows["value"], rows[DEFAULT_MEASURE])))


def _number_rows(rows: pa.Table, column: str) -> pa.Table:
    numbers = pa.array(np.arange(len(rows)))
    return rows.select([*_ROW_COLUMNS, "content"]).append_column(column, numbers)


def _read_values(rows: pa.Table) -> np.ndarray:
    if not rows["counts"].null_count:
        return linearise_ratios(rows["counts"])
    return np.asarray(pc.coalesce(rows["value"], rows[DEFAULT_MEASURE]))
