"""The format of the rows that the workers compute for a repair or a retest.

The rows are intermediate results. They live in a run directory of their own inside `out`.
"""

import pyarrow as pa

from ...core.storage import RowKind
from ...core.storage.row_kind import SCORE_COLUMNS

ROWS_VERSION = 2
"""This is part of every fingerprint. Raise it when a change alters the values of any row."""
PAIR_TYPE = pa.struct(
    [
        *((name, pa.string()) for name in ("finding", "test")),
        *((name, pa.int32()) for name in ("edited", "control")),  # Indices into `features`.
        ("tiles", pa.list_(pa.string())),  # Small copies of both images for the report, or none.
    ]
)
TRAINING_IMAGE_TYPE = pa.struct(
    [("finding", pa.string()), ("edit", pa.string()), ("label", pa.int32()), ("png", pa.binary())]
)
SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "model", "weights")),
        # In the row of a retest, `objective` is the ID of the finding.
        *((name, pa.string()) for name in ("method", "objective", "fingerprint", "content")),
        *((name, pa.int32()) for name in ("label", "prediction")),
        *SCORE_COLUMNS.items(),
        ("thumbnail", pa.binary()),  # Only a field image has one, by which its copies are found.
        ("has_cue", pa.bool_()),  # Whether the image has the cue of a finding that is repaired.
        # The input of the last layer for each view, followed by that for each edited image.
        ("features", pa.list_(pa.list_(pa.float32()))),
        ("pairs", pa.list_(PAIR_TYPE)),
        ("training_images", pa.list_(TRAINING_IMAGE_TYPE)),
        ("outcomes", pa.string()),  # The `Outcomes` of a retest, as JSON.
        ("evaluations", pa.int64()),
        ("seconds", pa.float64()),
        ("status", pa.string()),
        ("error", pa.string()),
    ]
)
REPAIR = RowKind("repair", "repair_rows", SCHEMA, "objective", "pixel-quorum repair")
