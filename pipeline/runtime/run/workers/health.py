"""Detect that the Ray cluster has died, or that some of its nodes are about to be removed."""

import logging
import threading
from collections.abc import Collection
from typing import Any

import ray

from ....core.system.running_clock import RunningClock
from ..errors import ClusterLostError
from .ray_internals import list_dead_processes, list_draining_nodes, uses_ray_client

logger = logging.getLogger(__name__)

HEALTH_CHECK_INTERVAL_S = 3.0
CLUSTER_TIMEOUT_S = 20.0
"""A cluster that has not responded for this long counts as dead."""


class HealthMonitor:
    """Polls the cluster from its construction until `stop` is called.

    The polling runs on a background thread, because a request to a dead cluster may never return.
    """

    def __init__(self) -> None:
        self._driver_node_id = ray.get_runtime_context().get_node_id()
        self._clock = RunningClock()
        self._last_response_at = self._clock.read()
        self._fatal_cause: str | None = None
        self._draining_nodes: frozenset[str] = frozenset()
        self._fetch_draining_nodes = (
            _DrainingNodesTask() if uses_ray_client() else list_draining_nodes
        )
        self._stopped = threading.Event()
        threading.Thread(target=self._poll_until_stopped, name="health", daemon=True).start()

    def stop(self) -> None:
        """End the polling."""
        self._stopped.set()

    def check(self) -> frozenset[str]:
        """Verify that the cluster is alive, from the last poll and without blocking.

        The result holds the IDs of the draining nodes, which will be removed soon. If a process of
        Ray has ended or the cluster does not respond, `ClusterLostError` is raised.
        """
        cause = self._fatal_cause
        silent_s = self._clock.read() - self._last_response_at
        if cause is None and silent_s > CLUSTER_TIMEOUT_S:
            cause = f"no response for {silent_s:.0f} s"
        if cause is not None:
            self.stop()
            raise ClusterLostError(
                f"Ray has died ({cause}). The finished rows are kept. Run the same command again "
                "to compute the rest."
            )
        return self._draining_nodes

    def _poll_until_stopped(self) -> None:
        """Poll the cluster at regular intervals. `check` decides when failed polls are fatal."""
        while not self._stopped.wait(HEALTH_CHECK_INTERVAL_S):
            try:
                self._fatal_cause = self._find_fatal_cause() or self._fatal_cause
                self._last_response_at = self._clock.read()
                self._draining_nodes = frozenset(self._fetch_draining_nodes())
            except Exception as error:
                logger.debug("The cluster does not respond: %s", error)

    def _find_fatal_cause(self) -> str | None:
        """Describe a dead Ray process on this machine or the death of the driver's node, if any."""
        if dead_processes := list_dead_processes():
            return f"its {', '.join(dead_processes)} ended"
        is_alive_by_id = {entry["NodeID"]: entry["Alive"] for entry in ray.nodes()}
        if not is_alive_by_id.get(self._driver_node_id, True):
            return "the driver's own node is dead"
        return None


class _DrainingNodesTask:
    """Fetches the draining nodes through a task, because Ray Client (ray://) cannot query them.

    A call never blocks. It returns the previous result until the running task has finished.
    """

    def __init__(self) -> None:
        self._task = ray.remote(num_cpus=0, max_retries=0)(list_draining_nodes)
        self._pending_result: Any = None
        self._last_result: Collection[str] = ()

    def __call__(self) -> Collection[str]:
        if self._pending_result is None:
            self._pending_result = self._task.remote()
        if ray.wait([self._pending_result], timeout=0)[0]:
            finished = self._pending_result
            self._pending_result = None
            self._last_result = ray.get(finished)
        return self._last_result
