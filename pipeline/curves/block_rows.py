"""Find the rows in which version 0.2 has scored a coarse heatmap over pixels as flat blocks.

The rows do not record the size of a function's result or of a stored file. One image is therefore
explained again, so that the right rows of finer heatmaps need not be recomputed.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..attribution.metrics.full_heatmaps import may_smooth_heatmap
from ..core.storage import RunDir, rewrite
from ..errors import UsageError

if TYPE_CHECKING:
    from .work import CurvesWork


def discard_block_rows(run: RunDir, work: "CurvesWork") -> list[str]:
    """Remove such rows of a work, and return a message for each affected method."""
    messages = []
    for name, method in work.methods.items():
        if may_smooth_heatmap(work.judge, method) and (n_rows := _discard(run, work, name)):
            messages.append(
                f"{name}: {n_rows} rows may have read a coarse heatmap as blocks, so they are "
                "computed again."
            )
    return messages


def _discard(run: RunDir, work: "CurvesWork", method: str) -> int:
    fingerprint = work.fingerprints[method]
    rows = run.read(["shard", "key", "smoothed"], fingerprint=fingerprint, status="ok")
    rows = rows.filter(rows["smoothed"].is_null())
    if not len(rows) or (ref := next(work.iter_refs_of_rows(rows), None)) is None:
        return 0
    with suppress(UsageError, ValueError):  # A function may need the GPU of a worker.
        if not work.explain_sample(ref, method).is_smoothed:
            return 0

    def mark_old_rows(table: pa.Table) -> np.ndarray:
        is_own = pc.equal(table["fingerprint"], fingerprint)
        return np.asarray(pc.and_(is_own, table["smoothed"].is_null()))

    return rewrite.discard_rows(run, mark_old_rows, ["smoothed"])
