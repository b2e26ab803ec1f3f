"""The rows of the first pass, which hold one prediction for each image."""

from dataclasses import replace

import pyarrow as pa

from ...core.storage import RowKind

FIRST_PASS = replace(
    RowKind.from_columns("first_pass", {"prediction": pa.int32()}), job="pixel-quorum reevaluate"
)
