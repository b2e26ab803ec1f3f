"""Time a few batches of a run in fp32 and in TF32, on the card of a worker that waits for it."""

import time
from collections.abc import Sequence
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING, NamedTuple

from ....core.components.options import Settings
from ..schedule import Lease
from ..stopping import StopSignal
from .pool import WorkerPool

if TYPE_CHECKING:
    from ....inference.game import Outputs
    from ....studies.base.work import Work

TRIAL_IMAGES = 4
ROWS_PER_IMAGE = 32
MAX_ROUNDS = 4
"""Each round times both formats. The first is slow, because it chooses the kernels."""
MAX_TIMING_S = 5.0
"""No further round begins after this time, once there are two."""
MAX_WAIT_S = 120.0
"""The longest wait for the worker, and then for its answer."""
POLL_INTERVAL_S = 0.25


class Tf32Trial(NamedTuple):
    """What TF32 changes on one card.

    Attributes:
        speedup: The device time in fp32, divided by that in TF32.
        n_passes: The number of masked images that were compared.
        largest_change: That of the explained probability, or of a scalar output.
        n_changed_predictions: The number of masked images that got another top-1 class.
        is_scalar: Whether the model's output is a scalar.
    """

    speedup: float
    n_passes: int
    largest_change: float
    n_changed_predictions: int
    is_scalar: bool


def compare_precisions(work: "Work", leases: Sequence[Lease]) -> Tf32Trial | None:
    """Make the trial in this process, or return None if its device or work does not allow one.

    The precision is a setting of the whole process, so no row may be computed meanwhile.
    """
    from ....core.system.devices import has_tf32
    from ....core.system.torch_state import set_float32_precision
    from ....studies.base.registry import build_forecast

    if not has_tf32(work.model.device):
        return None
    forecast = build_forecast(work, leases[0].missing_rows, list(leases[0].orders))
    if forecast is None or (sample := forecast.sample_passes([x.ref for x in leases])) is None:
        return None
    deadline = time.monotonic() + MAX_TIMING_S
    full, reduced = [], []
    while len(full) < 2 or (len(full) < MAX_ROUNDS and time.monotonic() < deadline):
        for timings, allow_tf32 in ((full, False), (reduced, True)):
            with set_float32_precision("cuda", allow_tf32=allow_tf32):
                timings.append(sample.time_passes(ROWS_PER_IMAGE))
    full_s, reduced_s = (min(x.seconds_per_forward for x in timed) for timed in (full, reduced))
    return _summarize_changes(full_s / reduced_s, full[-1].outputs, reduced[-1].outputs)


def request_trial(
    pool: WorkerPool, study: str, settings: Settings, leases: Sequence[Lease], stop: StopSignal
) -> Tf32Trial | None:
    """Have the first worker of a pool make the trial, before any worker gets images.

    Raises:
        TimeoutError: If no worker has answered in time. A worker's own error is raised too.
    """
    (handle,) = pool.provide_idle_actors(1)
    if pool.layout.is_in_process:
        return handle.try_tf32(study, settings, leases)

    with pool.watch_cluster() as check_cluster:

        def wait_for(call: Future) -> Future:
            deadline = time.monotonic() + MAX_WAIT_S
            while not wait([call], POLL_INTERVAL_S).done:
                check_cluster()
                stop.raise_before_work()
                if time.monotonic() > deadline:
                    raise TimeoutError(f"No worker has answered within {MAX_WAIT_S:g} s.")
            return call

        # A trial that waited in the queue of a late worker would run beside its first rows.
        if wait_for(pool.call_worker(handle, "take_output")).exception():
            return None  # The driver deals with a worker that cannot start.
        try:
            return wait_for(pool.call_worker(handle, "try_tf32", study, settings, leases)).result()
        except Exception:
            pool.kill_idle_actor(handle)
            raise


def _summarize_changes(
    speedup: float, full: "Sequence[Outputs]", reduced: "Sequence[Outputs]"
) -> Tf32Trial:
    is_scalar = full[0].is_scalar
    pairs = list(zip(full, reduced, strict=True))
    changes = (
        a.value_C - b.value_C if is_scalar else a.probability_C - b.probability_C for a, b in pairs
    )
    return Tf32Trial(
        speedup=speedup,
        n_passes=sum(map(len, full)),
        largest_change=max(float(change_C.abs().max()) for change_C in changes),
        n_changed_predictions=sum(int((a.prediction_C != b.prediction_C).sum()) for a, b in pairs),
        is_scalar=is_scalar,
    )
