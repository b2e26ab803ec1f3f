"""Rows of evidence: what an image's decision rests on, and what a finding's region does in it."""

from typing import NamedTuple

import numpy as np
import pyarrow as pa

from pipeline.storage import RowKind

ROWS_VERSION = 5
"""Raise it when a change alters what any row holds."""
MIN_TRUSTED_VERSION = 4
"""The first version whose trials are still shown: those before took objects for marks."""
CELLS_PER_SIDE = 14
"""Cells a side of a map of evidence."""
MANIFEST_PATH = "findings/trials.json"
"""Of a run directory: the `groups` that were tried last, and the address of each step's rows."""
STEP_DESCRIPTIONS = {
    "evidence": "what does each decision rest on?",
    "trials": "does what alike images have in common bring their prediction along?",
    "census": "which images have it?",
    "cures": "what has to be hidden of mistakes?",
}
OUTCOME_COLUMNS = ("put", "put_control", "moved", "covered", "covered_control")
"""Columns that say of pictures whether the model gives the group's class: others that are given its
cue, a control, and the cue elsewhere; and its own, from which cue or control is taken away."""

SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in ("dataset", "shard", "key", "model", "weights")),
        *((name, pa.string()) for name in ("method", "objective", "fingerprint", "content")),
        ("order_fingerprint", pa.string()),
        *((name, pa.int32()) for name in ("label", "prediction", "target", "n_players")),
        ("evidence", pa.list_(pa.uint16())),
        *((name, pa.list_(pa.float16())) for name in ("cells", "heat")),
        *((name, pa.float64()) for name in ("share", "outside")),
        ("probability", pa.float64()),
        ("features", pa.list_(pa.float16())),
        ("cure", pa.list_(pa.float16())),
        ("finding", pa.string()),
        *((name, pa.list_(pa.bool_())) for name in OUTCOME_COLUMNS),
        # how far others' log-odds go from their own (0) to those of the group's images (1)
        *((name, pa.float64()) for name in ("way", "way_control")),
        ("raised", pa.int32()),  # others that go further with the cue than with its control
        ("distinct", pa.float64()),  # as `trials.Learnt` has it
        ("beside", pa.float64()),  # how much the model sees beside the cue; in others it sees 1
        *((name, pa.list_(pa.string())) for name in ("shown", "shown_before")),
        ("alone", pa.string()),
        ("said_before", pa.list_(pa.int32())),
        ("without", pa.int32()),
        ("evaluations", pa.int64()),
        ("seconds", pa.float64()),
        ("status", pa.string()),
        ("error", pa.string()),
    ]
)
EVIDENCE = RowKind("evidence", "evidence", SCHEMA, "objective", "pixel-quorum findings")


class ImageRecord(NamedTuple):
    """What a trial knows of an image."""

    shard: str
    key: str
    content: str
    prediction: int
    cells: str


def encode_cells(cells_P: np.ndarray) -> str:
    """Which cells a region touches, in few letters."""
    return np.packbits(cells_P > 0.25).tobytes().hex()


def decode_cells(cells: str | np.ndarray) -> np.ndarray:
    """1 for each of these, (CELLS, CELLS)."""
    packed = bytes.fromhex(cells if isinstance(cells, str) else encode_cells(cells))
    bits_P = np.unpackbits(np.frombuffer(packed, np.uint8), count=CELLS_PER_SIDE**2)
    return bits_P.reshape(CELLS_PER_SIDE, CELLS_PER_SIDE).astype(np.float32)
