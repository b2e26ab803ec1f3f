"""The schema of the main result table. docs/columns.yaml explains each column."""

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ..core.storage import RowKind

NEEDED_COLUMNS = ("needed_as_group", "needed_one_by_one")
"""The flip of a search's order under its own masking, and that of the ranking by own values."""
SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "model", "weights")),
        *((name, pa.string()) for name in ("players", "masking", "curve_masking", "method")),
        *((name, pa.string()) for name in ("objective", "fingerprint", "order_fingerprint")),
        ("content", pa.string()),
        *((name, pa.int32()) for name in ("label", "prediction", "target", "n_players")),
        ("order", pa.list_(pa.uint16())),
        ("scores", pa.list_(pa.float32())),
        ("interaction", pa.list_(pa.float32())),
        ("pairs", pa.list_(pa.float32())),
        ("details", pa.string()),
        ("regions", pa.binary()),
        ("fraction", pa.list_(pa.float32())),
        ("probability", pa.list_(pa.float32())),
        ("log_odds", pa.list_(pa.float32())),
        ("top1", pa.list_(pa.bool_())),
        ("auc_probability", pa.float64()),
        ("auc_top1", pa.float64()),
        ("flip", pa.int32()),
        ("evaluations", pa.int64()),
        ("tokens", pa.int64()),
        ("seconds", pa.float64()),
        ("status", pa.string()),
        ("error", pa.string()),
        ("heat", pa.binary()),
        ("judge", pa.string()),
        ("measure", pa.string()),
        ("value", pa.float64()),
        *((name, pa.string()) for name in ("order_model", "order_weights")),
        ("answer", pa.string()),
        ("box", pa.list_(pa.float32())),
        *((name, pa.string()) for name in ("prompt", "reply", "phrase")),
        ("span", pa.list_(pa.int32())),
        ("region", pa.binary()),
        ("ranking_precision", pa.string()),
        ("own_value", pa.list_(pa.float32())),
        ("stride", pa.int32()),
        ("correct", pa.list_(pa.bool_())),
        ("counts", pa.list_(pa.int32())),
        ("smoothed", pa.bool_()),
        ("mosaic_cell", pa.int32()),
        *((name, pa.list_(pa.string())) for name in ("mosaic_shards", "mosaic_keys")),
        ("mosaic_heat", pa.binary()),
        ("method_order", pa.list_(pa.uint16())),
        ("pixel_steps", pa.binary()),
        ("confidence", pa.float32()),
        *((name, pa.int32()) for name in NEEDED_COLUMNS),
        ("metric", pa.string()),
        ("image_hash", pa.string()),
    ]
)
CURVES = RowKind("curves", "results", SCHEMA, "objective", "pixel-quorum run")
"""The rows of the main evaluation. Each holds one order and the result of its metric."""
ORDER_COLUMNS = (
    "n_players",
    "order",
    "scores",
    "interaction",
    "own_value",
    *NEEDED_COLUMNS,
    "pairs",
    "details",
    "evaluations",
    "tokens",
    "seconds",
    "heat",
    "smoothed",
)
"""The columns that come from the method. They are reused when another metric scores the order."""
WHOLE_CURVE_COLUMNS = ("fraction", "probability", "log_odds", "top1", "auc_probability", "auc_top1")


def get_method_order(row: Mapping[str, Any]) -> Any:
    """Return the method's own order, which is `order` unless the row's metric has made another."""
    return row["order"] if row.get("method_order") is None else row["method_order"]


def restore_method_orders(rows: pa.Table) -> pa.Table:
    """Put each method's own order into `order`, for code that shows or compares the methods."""
    orders = pc.coalesce(rows["method_order"], rows["order"])
    rows = rows.set_column(rows.column_names.index("order"), "order", orders)
    return rows.drop_columns("method_order")


def hide_sampled_curves(rows: pa.Table) -> pa.Table:
    """Set the curve and AUC columns to null in the rows that `curve_points` has subsampled.

    Whatever is read off a few points, such as their trapezoid or their maximum, would be biased.
    """
    if rows["stride"].null_count == len(rows):
        return rows
    is_sampled = rows["stride"].is_valid()
    for index, field in enumerate(rows.schema):
        if field.name in WHOLE_CURVE_COLUMNS:
            hidden = pc.if_else(is_sampled, pa.scalar(None, field.type), rows[field.name])
            rows = rows.set_column(index, field, hidden)
    return rows
