"""Print how much of a run is already done, and its expected duration."""

from itertools import islice
from typing import TYPE_CHECKING, cast

from ..core.system.counts import format_subject
from ..runtime.run.progress import format_duration_range
from ..runtime.run.reuse.worklist import Worklist

if TYPE_CHECKING:
    from .work import CurvesWork

MAX_TIMED_PARAMETERS = 200_000_000
"""A larger model is not timed, because that is too slow on the driver's CPU."""
MAX_TRIED_IMAGES = 4
TIMED_BATCH_SIZE = 8
TIMING_BUDGET_S = 1.0
TOKEN_DROP_HINT = (
    "This model is a Vision Transformer. masking=token_drop removes the hidden patches instead of "
    "filling them, as MoXI's paper does, and is faster."
)


def announce_worklist(worklist: Worklist, *, is_local: bool) -> float:
    """Say how much is already done, and how long the rest will take.

    Only a classifier on this machine's CPU is timed. The result is the estimated duration in
    seconds, or 0 if there is no estimate.
    """
    if not worklist.images:
        return 0.0
    from ..attribution.methods.fast import FLAT_MASKINGS
    from ..core.system.devices import choose_device
    from ..inference.masking.token_drop import can_drop_tokens

    work = cast("CurvesWork", worklist.work)
    n_rows = worklist.n_requested_rows
    if n_done := worklist.request.n_images - len(worklist.images):
        print(f"{format_subject(n_done, 'images', 'are')} already done.", flush=True)
    elif n_stored := n_rows - worklist.n_missing_rows:
        print(f"{n_stored:,} of {n_rows:,} rows are stored, and are used again.", flush=True)
    if isinstance(work.masking, FLAT_MASKINGS) and can_drop_tokens(work.model, work.players):
        print(TOKEN_DROP_HINT, flush=True)

    n_parameters = sum(parameter.numel() for parameter in work.model.module.parameters())
    is_timed = is_local and choose_device() == "cpu" and n_parameters <= MAX_TIMED_PARAMETERS
    if seconds := estimate_seconds(worklist) if is_timed else 0.0:
        # The workers may be faster than this process, or slower if other programs use the machine.
        duration = format_duration_range(0.6 * seconds, 1.6 * seconds)
        print(f"This will take about {duration}. Ctrl-C stops it and reports the finished images.")
    return seconds


def estimate_seconds(worklist: Worklist) -> float:
    """Return the time for the maskings and the model, or 0 if no first image can be timed."""
    from .forecast import CurvesForecast, time_maskings

    work = cast("CurvesWork", worklist.work)
    for lease in islice(worklist.build_leases(worklist.images), MAX_TRIED_IMAGES):
        forecast = CurvesForecast(work, lease.missing_rows, list(lease.orders))
        try:
            if (sample := forecast.sample_passes([lease.ref])) is None:
                continue
            timings = time_maskings(sample, TIMED_BATCH_SIZE, TIMING_BUDGET_S)
        except Exception:  # The run will store this image's error in its rows.
            continue
        forward_s = forecast.estimate_seconds(timings) / forecast.forwards.total()
        return worklist.n_forwards * forward_s + len(worklist.images) * sample.preparation_s
    return 0.0
