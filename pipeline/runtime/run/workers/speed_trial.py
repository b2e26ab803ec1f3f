"""Have a worker that waits for its run time a few batches in fp32 and in mixed precision."""

import time
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING

from ....core.components.options import Settings
from ..stopping import StopSignal
from .pool import WorkerPool

if TYPE_CHECKING:
    from ....inference.game.precision_trial import PrecisionTrial

MAX_WAIT_S = 120.0
"""The longest wait for the worker, and then for its answer."""
POLL_INTERVAL_S = 0.25


def request_trial(
    pool: WorkerPool, study: str, settings: Settings, stop: StopSignal
) -> PrecisionTrial | None:
    """Have the first worker of a pool make the trial, before any worker gets images.

    Raises:
        TimeoutError: If no worker has answered in time. A worker's own error is raised too.
    """
    (handle,) = pool.provide_idle_actors(1)
    if pool.layout.is_in_process:
        return handle.try_mixed_precision(study, settings)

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
            return wait_for(
                pool.call_worker(handle, "try_mixed_precision", study, settings)
            ).result()
        except Exception:
            pool.kill_idle_actor(handle)
            raise
