"""Estimate the duration of a run from a few of its passes in this process."""

import time
from itertools import islice

from ..runtime.run.reuse.worklist import Worklist
from ..studies.base.registry import build_forecast

TIMED_BATCH_SIZE = 8
MIN_TIMING_S = 1.0
"""Batches are timed until this much time has passed, but no more than a hundredth of the run."""
MAX_TRIED_IMAGES = 4


def estimate_seconds(worklist: Worklist, scale: float = 1.0) -> float:
    """Return the time for the maskings and the model, or 0 if no first image can be timed.

    `scale` is the size of the whole run divided by that of the worklist, which may be a preview.
    """
    n_forwards = scale * worklist.counts.forwards
    for lease in islice(worklist.build_leases(list(worklist.spans)), MAX_TRIED_IMAGES):
        forecast = build_forecast(worklist.work, lease.missing_rows, list(lease.orders))
        try:
            if forecast is None or (sample := forecast.sample_passes([lease.ref])) is None:
                continue
            deadline = time.monotonic() + MIN_TIMING_S
            max_rounds = n_forwards / 100 / TIMED_BATCH_SIZE
            rounds: list[float] = []
            while len(rounds) < 2 or (time.monotonic() < deadline and len(rounds) < max_rounds):
                rounds.append(sample.time_passes(TIMED_BATCH_SIZE).seconds_per_forward)
        except Exception:  # The run will store this image's error in its rows.
            continue
        # The fastest round counts, because other programs may slow down the others.
        n_images = scale * worklist.counts.missing_images
        return n_forwards * min(rounds) + n_images * sample.preparation_s
    return 0.0
