"""Start, call and end the Ray actors of a run, and detect that their cluster has died."""

import logging
import os
import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import ray
from ray.exceptions import OutOfMemoryError, RayError, RayTaskError

from ....core.components.user_code.functions import collect_snapshots
from ....core.system.file_stamps import COMMAND_ID_VARIABLE, get_command_id
from ....core.system.reference_location import REFERENCE_VARIABLE
from ....core.system.running_clock import RunningClock
from ....core.system.variable_references import collect_referenced_variables
from ....data.decoding.dicom_columns import SALT_VARIABLE, read_salt
from ..errors import ClusterLostError
from ..settings import WORKER_ENVIRONMENT
from .embedded_ray import PREPARED_RESOURCE
from .placement import ActorGroup, plan_actor_layout
from .pool import WorkerDiedError, WorkerPool, describe_worker_error
from .worker import Worker
from .workload import Workload

GPU_ERROR_PATTERN = re.compile(r"\b(CUDA|HIP|cuDNN) error: ")
"""Finds the cause of a GPU's error in a traceback that Ray has turned into text."""
logger = logging.getLogger(__name__)

HEALTH_CHECK_INTERVAL_S = 3.0
CLUSTER_TIMEOUT_S = 20.0
"""A cluster that has not responded for this long counts as dead."""


class ActorPool(WorkerPool):
    """A pool of Ray's actors. This process must be connected to Ray."""

    def fit_layout(self, workload: Workload) -> None:
        """Plan the actors again, now that the size of the next run is known."""
        if self.has_sharing_failed:
            return
        layout = plan_actor_layout(
            self.options.cluster,
            model=self.options.model,
            workload=replace(workload, running_per_gpu=self.layout.workers_per_gpu),
            free_gpu_bytes=self.layout.free_gpu_bytes,
        )
        self.change_layout(layout)

    @contextmanager
    def watch_cluster(self) -> Iterator[Callable[[], None]]:
        """Poll the cluster during a block, and yield `HealthMonitor.check`."""
        monitor = HealthMonitor()
        try:
            yield monitor.check
        finally:
            monitor.stop()

    def _start_worker(self, group: ActorGroup) -> Any:
        options: dict[str, Any] = dict(group.resources)
        if PREPARED_RESOURCE not in ray.cluster_resources():
            options["runtime_env"] = {"env_vars": WORKER_ENVIRONMENT}
        # The workers of a joined cluster have another environment, and another home directory.
        variables = collect_referenced_variables()
        if REFERENCE_VARIABLE in os.environ:
            variables[REFERENCE_VARIABLE] = os.environ[REFERENCE_VARIABLE]
        variables |= {SALT_VARIABLE: read_salt(), COMMAND_ID_VARIABLE: get_command_id()}
        actor_class = ray.remote(Worker).options(
            max_restarts=0, max_task_retries=0, max_concurrency=8, **options
        )
        return actor_class.remote(self.options, self.layout.threads, os.getcwd(), variables)

    def call_worker(self, handle: Any, method: str, *args: Any) -> Future:
        """Call a method of an actor, and send along the user's functions that settings name."""
        if snapshots := collect_snapshots(list(args)):
            method, args = "call_with_code", (snapshots, method, *args)
        return translate_ray_errors(getattr(handle, method).remote(*args).future())

    def _kill_worker(self, handle: Any) -> None:
        ray.kill(handle)


def translate_ray_errors(call: Future) -> Future:
    """Return a future that fails with the worker's own error or `WorkerDiedError`, not Ray's."""
    translated: Future = Future()

    def pass_on(finished: Future) -> None:
        try:
            translated.set_result(finished.result())
        except RayTaskError as error:
            translated.set_exception(error.cause or error)
        except RayError as error:
            reason, has_node_died = describe_actor_error(error), "its node" in str(error)
            translated.set_exception(WorkerDiedError(reason, has_node_died=has_node_died))
        except Exception as error:
            translated.set_exception(error)

    call.add_done_callback(pass_on)
    return translated


def describe_actor_error(error: BaseException) -> str:
    """Extract the cause from an actor's error.

    Returns:
        The line with the cause, or the error's class name if it has no message. For an
        out-of-memory kill, it is an explanation with advice.
    """
    if isinstance(error, OutOfMemoryError):
        return (
            "Ray killed the worker because the machine ran out of memory. Lower cluster.actors, or "
            "close other programs."
        )
    cause = getattr(error, "cause", None) or error
    lines = [line.strip() for line in str(cause).splitlines() if line.strip()]
    if not (lines and isinstance(cause, RayError)):
        return describe_worker_error(cause)
    # Ray ends its messages with the cause.
    _, is_usage_error, message = " ".join(lines).rpartition("UsageError: ")
    gpu_errors = (line for line in lines if GPU_ERROR_PATTERN.search(line))
    return next(gpu_errors, message if is_usage_error else lines[-1])


class HealthMonitor:
    """Polls the cluster from its construction until `stop` is called.

    The polling runs on a background thread, because a request to a dead cluster may never return.
    """

    def __init__(self) -> None:
        self._driver_node_id = ray.get_runtime_context().get_node_id()
        self._clock = RunningClock()
        self._last_response_at = self._clock.read()
        self._is_own_node_dead = False
        self._stopped = threading.Event()
        threading.Thread(target=self._poll_until_stopped, name="health", daemon=True).start()

    def stop(self) -> None:
        """End the polling."""
        self._stopped.set()

    def check(self) -> None:
        """Verify that the cluster is alive, from the last poll and without blocking."""
        cause = "the driver's own node is dead" if self._is_own_node_dead else None
        silent_s = self._clock.read() - self._last_response_at
        if cause is None and silent_s > CLUSTER_TIMEOUT_S:
            cause = f"no response for {silent_s:.0f} s"
        if cause is not None:
            self.stop()
            raise ClusterLostError(
                f"Ray has died ({cause}). The finished rows are kept. Run the same command again "
                "to compute the rest."
            )

    def _poll_until_stopped(self) -> None:
        """Poll the cluster at regular intervals. `check` decides when failed polls are fatal."""
        while not self._stopped.wait(HEALTH_CHECK_INTERVAL_S):
            try:
                dead_nodes = [node["NodeID"] for node in ray.nodes() if not node["Alive"]]
                self._is_own_node_dead = self._driver_node_id in dead_nodes
                self._last_response_at = self._clock.read()
            except Exception as error:
                logger.debug("The cluster does not respond: %s", error)
