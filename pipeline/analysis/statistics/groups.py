"""Group stored rows by their fingerprint, and count images and failures."""

from collections import Counter
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import RunDir, parts
from ...core.system.failures import format_failure_summary

LABEL_COLUMNS = (
    "dataset",
    "model",
    "weights",
    "players",
    "masking",
    "curve_masking",
    "judge",
    "method",
    "order_model",
    "order_weights",
)
"""The columns that describe in words what a fingerprint stands for."""
IMAGE_COLUMNS = ("dataset", "shard", "key")
"""The columns that identify an image."""


def group_rows(rows: pa.Table, *facets: str) -> tuple[list[dict[str, Any]], np.ndarray]:
    """Group rows by their fingerprint and facets.

    Rows with one fingerprint stay together even if their labels differ, for example after a method
    was renamed. The group takes the labels of its first successful row, if it has one, because a
    metric may set a label itself.

    Returns:
        The labels, facets and fingerprint of each group in the order of first appearance, and the
        group index of each row, with shape (N,).
    """
    key_columns = [*facets, "fingerprint"]
    code_N = np.zeros(len(rows), np.int64)
    for column in key_columns:
        values, value_index_N = parts.dictionary_encode(rows[column])
        code_N = code_N * (len(values) + 1) + value_index_N
    _, first_rows, group_N = np.unique(code_N, return_index=True, return_inverse=True)
    by_appearance = first_rows.argsort()
    if "status" in rows.column_names:
        is_ok = pc.fill_null(pc.equal(rows["status"].cast(pa.string()), "ok"), False)
        ok_rows = np.flatnonzero(np.asarray(is_ok))
        ok_groups, first_ok = np.unique(group_N[ok_rows], return_index=True)
        first_rows[ok_groups] = ok_rows[first_ok]
    label_columns = [column for column in LABEL_COLUMNS if column in rows.column_names]
    keys = rows.select([*label_columns, *key_columns]).take(pa.array(first_rows[by_appearance]))
    return keys.to_pylist(), by_appearance.argsort()[group_N]


def count_images(rows: pa.Table) -> int:
    """Count the distinct images in a table."""
    return len(rows.select(IMAGE_COLUMNS).group_by(IMAGE_COLUMNS).aggregate([]))


def summarize_failures(run: RunDir) -> str:
    """Describe the failed rows of a run.

    Returns:
        One line with the number of failed rows and their reasons, or an empty string if no row
        failed.
    """
    rows = run.read(["status", "error"])
    errors = rows.filter(pc.not_equal(rows["status"], "ok"))["error"].to_pylist()
    return format_failure_summary(Counter(str(error) for error in errors), len(rows))
