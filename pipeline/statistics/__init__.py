"""Statistics of stored rows, for every study: groups, subsets, what failed, results as files.

Modules answer a question each; docs/statistics.md says which, and where it comes from.
"""

import io
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv
import pyarrow.parquet as pq

from pipeline.errors import UsageError
from pipeline.statistics.bootstrap import Band as Band
from pipeline.statistics.bootstrap import compute_bootstrap_intervals as compute_bootstrap_intervals
from pipeline.statistics.bootstrap import draw_weight_blocks as draw_weight_blocks
from pipeline.storage import RunDir, Storage, parts
from pipeline.system.failures import format_failure_summary

LABEL_COLUMNS = (
    *("dataset", "model", "weights", "players", "masking", "curve_masking", "judge", "method"),
    *("order_model", "order_weights"),
)
"""Columns that say in words what a fingerprint stands for."""
IMAGE_COLUMNS = ("dataset", "shard", "key")
SUBSETS = ("all", "correct", "wrong")
"""Of images, besides those of an attribute (`attributes.chosen`)."""
DEFAULTS = {
    "cluster": None,
    "quantity": "value",
    "against": None,
    "margin": 0.0,
    "by": None,
    "cheap": None,
    "exact": None,
    "plugins": (),
}
"""Settings of jobs.aggregate that change nothing unless they are given."""
TEXT = {*LABEL_COLUMNS, "measure", "published_source", "against", "other"}
"""Columns of words that may be empty in a whole run."""
COUNTS = ("n_", "missed_", "more_images")
"""How those of whole numbers begin."""


def check(settings: Mapping[str, Any]) -> None:
    """Raise UsageError for settings of jobs.aggregate that do not fit together."""
    if settings["subset"] not in SUBSETS and ":" not in settings["subset"]:
        known = ", ".join((*SUBSETS, "<attribute>:<value>"))
        raise UsageError(f"subset={settings['subset']!r}: use one of {known}")
    if (settings.get("cheap") is None) != (settings.get("exact") is None):
        raise UsageError("cheap and exact are the two methods of one estimate: give both or none")


def group_rows(rows: pa.Table, *facets: str) -> tuple[list[dict[str, Any]], np.ndarray]:
    """Groups by facets and fingerprint, in order of appearance, and the group of each row (N,).

    One address is one group, even where its LABELS, those of the first row, have changed since.
    """
    by, code_N = [*facets, "fingerprint"], np.zeros(len(rows), np.int64)
    for column in by:
        values, place_N = parts.dictionary_encode(rows[column])
        code_N = code_N * (len(values) + 1) + place_N
    _, first, group_N = np.unique(code_N, return_index=True, return_inverse=True)
    order = first.argsort()
    labels = [column for column in LABEL_COLUMNS if column in rows.column_names]
    groups = rows.select([*labels, *by]).take(pa.array(first[order])).to_pylist()
    return groups, order.argsort()[group_N]


def count_images(rows: pa.Table) -> int:
    """Images that rows are about."""
    return len(rows.select(IMAGE_COLUMNS).group_by(IMAGE_COLUMNS).aggregate([]))


def summarize_failures(run: RunDir) -> str:
    """How many of a run's rows failed, and why, in one line; empty where none did."""
    rows = run.read(["status", "error"])
    errors = rows.filter(pc.not_equal(rows["status"], "ok"))["error"].to_pylist()
    return format_failure_summary(Counter(str(error) for error in errors), len(rows))


def save_summary(
    run: Storage, name: str, rows: Sequence[Mapping[str, Any]], optional_columns: Sequence[str] = ()
) -> None:
    """Write <out>/<name>.parquet and .csv; `others`: columns that these rows may lack and those of
    another run have, so that the Parquet files of both can be read together."""
    table, buffer, text = build_typed_table(rows, optional_columns), io.BytesIO(), io.BytesIO()
    pq.write_table(table, buffer)
    pyarrow.csv.write_csv(table.select(_names(rows)), text)
    run.write(run.path(f"{name}.parquet"), buffer.getvalue())
    run.write(run.path(f"{name}.csv"), text.getvalue())


def replace_table(run: Storage, name: str, table: pa.Table | None) -> None:
    """Write <out>/<name>.parquet, or remove that of another time where there is nothing to keep."""
    path, buffer = run.path(f"{name}.parquet"), io.BytesIO()
    if table is None or not len(table):
        run.remove(path)
        return
    pq.write_table(table, buffer)
    run.write(path, buffer.getvalue())


def build_typed_table(rows: Sequence[Mapping[str, Any]], others: Sequence[str] = ()) -> pa.Table:
    """Rows as a table, in which a column has the type that it has in other runs, too, be it empty
    here."""
    columns = {}
    for name in dict.fromkeys([*_names(rows), *others]):
        column = pa.array([row.get(name) for row in rows])
        if pa.types.is_null(column.type):
            words = name in TEXT or name.startswith("sweep.")
            whole = pa.int64() if name.startswith(COUNTS) else pa.float64()
            column = column.cast(pa.string() if words else whole)
        columns[name] = column
    return pa.table(columns)


def fill_missing_columns(rows: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Rows with every name that one of them has; what a row lacks is None."""
    return [{name: row.get(name) for name in _names(rows)} for row in rows]


def _names(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    return list(dict.fromkeys(name for row in rows for name in row))
