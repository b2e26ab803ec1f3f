"""Put a question to an `Examiner` on a worker that waits for a run."""

from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ....core.components.options import Settings
from ....core.components.user_code.debugging import DEBUGGING_HINT
from ....core.components.user_code.functions import save_functions
from ....core.storage import Storage
from ....core.system.error_messages import end_sentence
from ....core.system.running_clock import RunningClock
from ....core.system.terminal import announce_if_slow
from ....data import StorageUnavailableError
from ....errors import RunError, UsageError
from ..errors import translate_write_errors
from ..settings import RunOptions
from ..stopping import StopSignal
from ..user_code.examination_sites import describe_trial
from ..user_code.examiner import Examiner
from .pool import WorkerDiedError, WorkerPool
from .worker_errors import build_fatal_error, build_placement_error, build_start_error

POLL_INTERVAL_S = 0.25
MAX_CALLS = 7
"""A question gets the time of so many images. Most need one or two calls."""


@dataclass
class WorkerSite:
    """The actor that will get the first images. Ray is needed only for the first question."""

    study: str
    settings: Settings
    options: RunOptions
    wait_for_pool: Callable[[], WorkerPool]
    stop: StopSignal

    def ask[Reply](self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply. An actor that dies is replaced, up to `cluster.tries` times."""
        pool, failure = self._pool, RunError()
        with pool.watch_cluster() as check_cluster:
            for attempt in range(self.options.cluster["tries"]):
                try:
                    # After a failure, several actors start, because one GPU may be the cause.
                    handle = self._wait_for_actor(1 + attempt, check_cluster)
                except WorkerDiedError as error:
                    failure = build_start_error(str(error))
                    continue
                try:
                    return self._ask_actor(handle, question, topic, check_cluster)
                except (WorkerDiedError, StorageUnavailableError) as error:
                    pool.kill_idle_actor(handle)
                    failure = RunError(
                        f"{topic}: The worker was lost during its trial: "
                        f"{end_sentence(str(error))} {DEBUGGING_HINT}"
                    )
        raise failure

    @cached_property
    def _pool(self) -> WorkerPool:
        with translate_write_errors(self.options.out):
            save_functions(self.settings, Storage(self.options.out))
        pool = self.wait_for_pool()
        self.stop.install_handlers()  # Ray replaces the signal handlers when it starts.
        return pool

    def _wait_for_actor(self, count: int, check_cluster: Callable[[], object]) -> Any:
        """Return the first of some actors that has loaded the model, or raise WorkerDiedError."""
        pool, clock = self._pool, RunningClock()
        started_at = clock.read()
        starts = {pool.call_worker(x, "take_output"): x for x in pool.provide_idle_actors(count)}
        with announce_if_slow("Waiting for a worker, which tries your code ..."):
            while True:
                for start in wait(starts, POLL_INTERVAL_S, FIRST_COMPLETED).done:
                    if (error := start.exception()) is None:
                        pool.prefer_idle_actor(starts[start])
                        return starts[start]
                    pool.kill_idle_actor(starts.pop(start))
                    if not starts:
                        raise error
                check_cluster()
                self.stop.raise_before_work()
                waited_s = clock.read() - started_at
                if waited_s > self.options.cluster["placement_timeout_s"]:
                    raise build_placement_error(pool.layout, waited_s)

    def _ask_actor[Reply](
        self,
        handle: Any,
        question: Callable[[Examiner], Reply],
        topic: str,
        check_cluster: Callable[[], object],
    ) -> Reply:
        """Wait for the reply, and show what the code prints meanwhile."""
        pool, limit_s = self._pool, self.options.cluster["image_deadline_s"]
        clock = RunningClock()
        deadline = clock.read() + MAX_CALLS * limit_s
        call = pool.call_worker(handle, "examine", self.study, dict(self.settings), question)
        output = pool.call_worker(handle, "take_output")
        on_gpu = "GPU" in pool.layout.groups[0].demand
        with announce_if_slow(describe_trial(topic, "a worker", on_gpu=on_gpu)):
            while not wait([call], POLL_INTERVAL_S).done:
                check_cluster()
                self.stop.raise_before_work()
                if clock.read() > deadline:
                    pool.kill_idle_actor(handle)
                    raise RunError(
                        f"{topic}: In its trial, an image took longer than "
                        f"cluster.image_deadline_s={limit_s:g}. Raise that limit. {DEBUGGING_HINT}"
                    )
                if output.done():
                    _print_output(output)
                    output = pool.call_worker(handle, "take_output")
        _print_output(output)
        _print_output(pool.call_worker(handle, "take_output"))
        if on_gpu and call.exception():  # An index out of range leaves CUDA unusable.
            pool.kill_idle_actor(handle)
        try:
            return call.result()
        except UsageError, WorkerDiedError, StorageUnavailableError:
            raise
        except Exception as error:
            raise build_fatal_error(error) from None


def _print_output(call: Future) -> None:
    print(call.result(), end="", flush=True)
