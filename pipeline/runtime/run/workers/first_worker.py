"""Ask the first worker of a pool for a measurement, before any worker gets images."""

import time
from concurrent.futures import Future, wait
from typing import Any

from ..stopping import StopSignal
from .pool import WorkerPool

POLL_INTERVAL_S = 0.25


def ask_first_worker(
    pool: WorkerPool, stop: StopSignal, timeout_s: float, method: str, *arguments: Any
) -> Any:
    """Call a method of the first worker, and return its result, or None if it cannot start.

    Raises:
        TimeoutError: If the worker has not started, or then not answered, within `timeout_s`. A
            worker's own error is raised too.
    """
    (handle,) = pool.provide_idle_actors(1)
    if pool.layout.is_in_process:
        return getattr(handle, method)(*arguments)

    with pool.watch_cluster() as check_cluster:

        def wait_for(call: Future) -> Future:
            deadline = time.monotonic() + timeout_s
            while not wait([call], POLL_INTERVAL_S).done:
                check_cluster()
                stop.raise_before_work()
                if time.monotonic() > deadline:
                    raise TimeoutError(f"No worker has answered within {timeout_s:g} s.")
            return call

        # A trial that waited in the queue of a late worker would run beside its first rows.
        if wait_for(pool.call_worker(handle, "take_output")).exception():
            return None  # The driver deals with a worker that cannot start.
        try:
            return wait_for(pool.call_worker(handle, method, *arguments)).result()
        except Exception:
            pool.kill_idle_actor(handle)
            raise
