"""The formats in which the steps of `pixel-quorum findings` store their results.

All four steps write rows of one schema, and each step fills only its own columns. Column names and
JSON keys are a stored format, so some of them are older than the terms in the code.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from ..storage import RowKind

ROWS_VERSION = 5
"""This is part of every fingerprint. Raise it when a change alters the values of any row."""
MIN_TRUSTED_VERSION = 4
"""Trials of earlier versions are not shown, because they mistook objects for marks."""
CELLS_PER_SIDE = 14
"""Regions and heatmaps are stored on a grid with this many cells per side."""
MIN_CELL_COVERAGE = 0.25
"""`encode_cells` counts a cell as part of a region if more than this fraction of it is covered."""
MANIFEST_PATH = "findings/trials.json"
"""The file in a run directory that describes the last `pixel-quorum findings`. Its keys are:

- `version`: The `ROWS_VERSION` that wrote it.
- `evidence`, `trials`, `census`, `cures`: The fingerprint of each step's rows, if the step ran.
- `gone`: The images that have rows but are no longer in the dataset, as "<shard><tab><key>".
- `groups`: The groups that were tried. See `Group`.
- `untried`: The number of further groups, which the setting `groups` cut off.
- `classes`: The number of distinct predictions.
"""
STEP_DESCRIPTIONS = {
    "evidence": "Evidence: finding the pixels that are enough for each prediction.",
    "trials": "Trials: adding what similar images have in common to images of other classes.",
    "census": "Census: finding all images that have the cue of a finding.",
    "cures": "Cures: finding the regions to hide so that misclassified images become correct.",
}
"""The line that is printed when a step starts, by the name of the step."""
OUTCOME_COLUMNS = (
    "put",  # The test images with the cue added.
    "put_control",  # The test images with the control added.
    "moved",  # The test images with the cue added at another position.
    "covered",  # The group's images with the cue removed.
    "covered_control",  # The group's images after a comparable change that keeps the cue.
)
"""The columns of a trial that hold, for each changed image, whether it gets the group's class."""

SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "model", "weights")),
        # In the row of a trial, `objective` is the kind of cue.
        *((name, pa.string()) for name in ("method", "objective", "fingerprint", "content")),
        ("order_fingerprint", pa.string()),
        *((name, pa.int32()) for name in ("label", "prediction", "target", "n_players")),
        ("evidence", pa.list_(pa.uint16())),  # The players that form the evidence.
        # The region of the evidence or of the cue, and the order as a heatmap.
        *((name, pa.list_(pa.float16())) for name in ("cells", "heat")),
        # The region's fraction of the image, and the fraction of it outside the object's boxes.
        *((name, pa.float64()) for name in ("share", "outside")),
        ("probability", pa.float64()),  # Of the target, with only the evidence visible.
        # The projected features of the evidence alone, followed by those of the whole image.
        ("features", pa.list_(pa.float16())),
        ("cure", pa.list_(pa.float16())),  # The cells to hide. It is empty if nothing helps.
        ("finding", pa.string()),  # The name of the group.
        *((name, pa.list_(pa.bool_())) for name in OUTCOME_COLUMNS),
        # The normalised effects of the cue and of its control.
        *((name, pa.float64()) for name in ("way", "way_control")),
        # The number of test images whose log-odds are higher with the cue than with the control.
        ("raised", pa.int32()),
        ("distinct", pa.float64()),  # See `CueDetector.distinctness`.
        # How much the model still sees in the group without the cue, relative to the test images.
        ("beside", pa.float64()),
        # Encoded test images whose prediction the cue changed, with the cue and without it.
        *((name, pa.list_(pa.string())) for name in ("shown", "shown_before")),
        ("alone", pa.string()),  # An encoded image of the cue alone.
        ("said_before", pa.list_(pa.int32())),  # The predictions for `shown_before`.
        ("without", pa.int32()),  # In the census, the prediction after the cue is removed.
        ("evaluations", pa.int64()),
        ("seconds", pa.float64()),
        ("status", pa.string()),
        ("error", pa.string()),
    ]
)
EVIDENCE = RowKind("evidence", "evidence", SCHEMA, "objective", "pixel-quorum findings")

Group = Mapping[str, Any]
"""A group as it is stored in JSON. Its keys are:

- `name`: A unique name, "<prediction>/<key of the first image>".
- `predicted`: The class that the model predicts for all its images.
- `of_images`: The number of images in the whole run with this prediction.
- `of_mistakes`: The number of those images that have another label.
- `members`: The indices of its images in the sorted evidence rows.
- `tried`: The `ImageRecord`s of the images that cues are fitted to. The rows of the group's trials
  have the shard and key of the first record.
- `cue`: The kind of cue that became a finding. Only the census has this key.
"""


class ImageRecord(NamedTuple):
    """The facts about one image that a trial needs. It is stored in JSON as a list.

    Attributes:
        shard: The shard of the image.
        key: The key of the image within its shard.
        content: The hash of the image's bytes. A changed image thus changes a trial's fingerprint.
        prediction: The class that the model predicts for the image.
        cells: The region that is enough for that prediction, from `encode_cells`.
    """

    shard: str
    key: str
    content: str
    prediction: int
    cells: str


def encode_cells(cells_P: np.ndarray) -> str:
    """Encode the cells that a region covers as a short string.

    Args:
        cells_P: The fraction of each cell that the region covers.

    Returns:
        Hexadecimal digits with one bit per cell.
    """
    return np.packbits(cells_P > MIN_CELL_COVERAGE).tobytes().hex()


def decode_cells(cells: str | np.ndarray) -> np.ndarray:
    """Build the binary grid of the cells that a region covers.

    Args:
        cells: The result of `encode_cells`, or the fractions that it takes.

    Returns:
        A float32 array (c, c) that is 1 in the region and 0 elsewhere.
    """
    packed = bytes.fromhex(cells if isinstance(cells, str) else encode_cells(cells))
    bits_P = np.unpackbits(np.frombuffer(packed, np.uint8), count=CELLS_PER_SIDE**2)
    return bits_P.reshape(CELLS_PER_SIDE, CELLS_PER_SIDE).astype(np.float32)
