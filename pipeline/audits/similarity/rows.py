"""The rows of all steps of this study. Each step fills only its own columns."""

from dataclasses import replace

import pyarrow as pa

from ...core.storage import RowKind

ROWS_VERSION = 1
"""This is part of every fingerprint. Raise it when a change alters the values of any row."""
MATCH_TYPE = pa.struct(
    {
        "shard": pa.string(),
        "key": pa.string(),
        "similarity": pa.float32(),
        "differs_locally": pa.bool_(),
    }
)
"""An audited image that is a copy of the row's training image."""
_COLUMNS = {
    "labels": pa.list_(pa.string()),  # The names of the image's classes, or else their numbers.
    # The fields of `Keypoints`.
    "size": pa.list_(pa.int32()),
    **dict.fromkeys(("thumbnail", "positions", "descriptors"), pa.large_binary()),
    "matches": pa.list_(MATCH_TYPE),
    "embedding": pa.list_(pa.float16()),
    "suspected_matches": pa.list_(MATCH_TYPE),  # Close matches that do not count as copies.
}
SIMILARITY = replace(RowKind.from_columns("similarity", _COLUMNS), job="pixel-quorum audit")
