"""Find the rows in which version 0.2 has scored a coarse heatmap over pixels as flat blocks.

The rows do not record the size of a function's result or of a stored file. One image is therefore
explained again, so that the right rows of finer heatmaps need not be recomputed.
"""

import logging
from collections.abc import Callable

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..attribution.methods import Attribution
from ..core.storage import RunDir, rewrite
from ..data import SampleRef
from ..errors import UsageError
from ..studies.base.work import Work

logger = logging.getLogger(__name__)


def discard_block_rows(
    run: RunDir, work: Work, method: str, explain: Callable[[SampleRef, str], Attribution]
) -> int:
    """Remove such rows of a method, and return their number."""
    fingerprint = work.fingerprints[method]
    rows = run.read(["shard", "key", "smoothed"], fingerprint=fingerprint, status="ok")
    rows = rows.filter(rows["smoothed"].is_null())
    if not len(rows) or (ref := next(work.iter_refs_of_rows(rows), None)) is None:
        return 0
    try:
        if not explain(ref, method).is_smoothed:
            return 0
    except (UsageError, ValueError) as error:  # A function may need the GPU of a worker.
        logger.warning("%s: The size of its heatmaps could not be checked. %s", method, error)

    def mark_old_rows(table: pa.Table) -> np.ndarray:
        is_own = pc.equal(table["fingerprint"], fingerprint)
        return np.asarray(pc.and_(is_own, table["smoothed"].is_null()))

    return rewrite.discard_rows(run, mark_old_rows, ["smoothed"])
