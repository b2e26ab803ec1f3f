"""Keep Ray and the actors that hold a model alive from one run to the next."""

import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import TYPE_CHECKING

from ..settings import ModelOptions, RunOptions

if TYPE_CHECKING:
    from ....models import Model
    from .pool import WorkerPool

PLACEMENT_SETTINGS = (
    *("address", "actors", "threads", "gpus_per_actor", "cpu_actors"),
    *("nodes", "node_cpus", "node_gpus"),
)
"""The settings of `cluster` that decide which workers are started."""


class WorkerCache(ExitStack):
    """Starts Ray and an actor pool in the background, and reuses them while their settings stay.

    Leaving the context kills the actors and then disconnects from Ray. `load_model` gives the
    driver's own model, with which a run without actors computes.
    """

    def __init__(self, load_model: Callable[[ModelOptions, str], Model]):
        super().__init__()
        self._load_model = load_model
        self._ray_stack = self.enter_context(ExitStack())
        self._pool_stack = self.enter_context(ExitStack())
        self._connected_to: list[str | None] = []  # It holds the address once Ray is connected.
        self._pool_key: tuple[object, ...] | None = None
        self._pool: Future[WorkerPool] | None = None
        # An embedded Ray ends with the thread that started it, so that thread must stay alive.
        self._starter = ThreadPoolExecutor(1, "start")

    def start(self, options: RunOptions) -> Future[WorkerPool]:
        """Start a pool for a run's model without waiting, unless there already is such a pool.

        Actors with another model or other settings are killed first. The future is done once Ray
        is connected and the first actor is requested.
        """
        placement = [options.cluster.get(name) for name in PLACEMENT_SETTINGS]
        pool_key = options.model_key, placement, options.engine.tokens_per_batch
        if self._pool is None or self._pool_key != pool_key:
            self._pool_stack.close()
            if options.is_in_process:
                from .local_pool import LocalPool

                self._pool = Future()
                self._pool.set_result(LocalPool(options, self._load_model))
            else:
                self._pool = self._starter.submit(self._create_pool, options)
            self._pool_stack.callback(_kill_pool, self._pool)
            self._pool_key = pool_key
        return self._pool

    def wait_for_pool(self, options: RunOptions) -> WorkerPool:
        """Return the pool for a run once Ray is connected.

        An embedded Ray that failed to start is tried once more. `UsageError` is raised if Ray
        cannot be started or joined.
        """
        is_embedded = options.uses_embedded_ray
        pool = self.start(options)
        if not pool.done():
            message = "Starting the workers ..." if is_embedded else "Joining the Ray cluster ..."
            print(message, file=sys.stderr, flush=True)
        if is_embedded and pool.exception():
            # Ray may have timed out only because the driver was loading the model at the same time.
            self._pool = None
            pool = self.start(options)
        return pool.result()

    def _create_pool(self, options: RunOptions) -> WorkerPool:
        """Connect to Ray if necessary, and create a pool whose first actor loads the model."""
        from .cluster import connect_to_ray

        if self._connected_to != [options.cluster["address"]]:
            self._ray_stack.close()
            self._connected_to = []
            self._ray_stack.enter_context(connect_to_ray(options.cluster))
            self._connected_to = [options.cluster["address"]]
        # These modules import Ray, which must see the variables that `connect_to_ray` sets.
        from .actors import ActorPool
        from .placement import plan_actor_layout

        pool = ActorPool(options, plan_actor_layout(options.cluster, model=options.model))
        pool.provide_idle_actors(1)
        return pool


def _kill_pool(pool: Future[WorkerPool]) -> None:
    """Wait until a pool has started or failed to start, and kill its actors."""
    if pool.exception() is None:
        pool.result().kill_all()
