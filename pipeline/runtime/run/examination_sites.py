"""Put a question to an `Examiner`, in this process or on a worker that waits for a run."""

import time
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple, Protocol, TypeVar

from ...core.components.options import Settings, read_options
from ...core.components.user_code.debugging import DEBUGGING_HINT, skip_breakpoints
from ...core.components.user_code.functions import save_functions
from ...core.storage import Storage
from ...core.system.command_caches import cache_for_command
from ...core.system.error_messages import end_sentence
from ...core.system.patience import announce_if_slow
from ...data import StorageUnavailableError
from ...errors import RunError, UsageError
from .errors import translate_write_errors
from .examiner import Examiner
from .pool import WorkerDiedError, WorkerPool
from .settings import RunOptions
from .stopping import StopSignal
from .worker_errors import build_fatal_error, build_placement_error, build_start_error

Reply = TypeVar("Reply")
POLL_INTERVAL_S = 0.25
MAX_CALLS = 7
"""A question gets the time of so many images. Most need one or two calls."""


class Site(Protocol):
    """A process with an `Examiner`."""

    def ask(self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply, and print any warnings. `topic` names the code that is tried."""
        ...


class Sites(NamedTuple):
    """Where a run tries the user's methods and metrics, and where the user's network.

    The driver runs the network anyway. It therefore tries it too, so that a finished run without
    functions needs no worker, and a worker with another version of the network is noticed.
    """

    functions: Site
    network: Site

    def choose(self, role: str) -> Site:
        """Return the site for the role of a subject."""
        return self.network if role == "network" else self.functions


@dataclass
class LocalSite:
    """The calling thread. Breakpoints work if it also computes the rows."""

    examiner: Examiner
    computes_rows: bool = False

    def ask(self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply, or raise the code's own error with its traceback."""
        on_gpu = self.examiner.model.device.type != "cpu"
        with (
            announce_if_slow(describe_trial(topic, "this process", on_gpu=on_gpu)),
            nullcontext() if self.computes_rows else skip_breakpoints(),
        ):
            reply = question(self.examiner)
        for text in self.examiner.calls.take_warnings():
            warn_once(text)
        return reply


@dataclass
class WorkerSite:
    """The actor that will get the first images. Ray is needed only for the first question."""

    study: str
    settings: Settings
    wait_for_pool: Callable[[], WorkerPool]
    stop: StopSignal

    def ask(self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply. An actor that dies is replaced, up to `cluster.tries` times."""
        pool, failure = self._pool, RunError()
        with pool.watch_cluster() as check_cluster:
            for attempt in range(self._options.cluster["tries"]):
                try:
                    # After a failure, several actors start, because one card may be the cause.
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
    def _options(self) -> RunOptions:
        return read_options(RunOptions, self.settings)

    @cached_property
    def _pool(self) -> WorkerPool:
        with translate_write_errors(self._options.out):
            save_functions(self.settings, Storage(self._options.out))
        pool = self.wait_for_pool()
        self.stop.install_handlers()  # Ray replaces the signal handlers when it starts.
        return pool

    def _wait_for_actor(self, count: int, check_cluster: Callable[[], object]) -> Any:
        """Return the first of some actors that has loaded the model, or raise WorkerDiedError."""
        pool, started_at = self._pool, time.monotonic()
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
                waited_s = time.monotonic() - started_at
                if waited_s > self._options.cluster["placement_timeout_s"]:
                    raise build_placement_error(pool.layout, waited_s)

    def _ask_actor(
        self,
        handle: Any,
        question: Callable[[Examiner], Reply],
        topic: str,
        check_cluster: Callable[[], object],
    ) -> Reply:
        """Wait for the reply, and show what the code prints meanwhile."""
        pool, limit_s = self._pool, self._options.cluster["image_deadline_s"]
        deadline = time.monotonic() + MAX_CALLS * limit_s
        call = pool.call_worker(handle, "examine", self.study, dict(self.settings), question)
        output = pool.call_worker(handle, "take_output")
        on_gpu = "GPU" in pool.layout.groups[0].demand
        with announce_if_slow(describe_trial(topic, "a worker", on_gpu=on_gpu)):
            while not wait([call], POLL_INTERVAL_S).done:
                check_cluster()
                self.stop.raise_before_work()
                if time.monotonic() > deadline:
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
            reply, warnings = call.result()
        except (UsageError, WorkerDiedError, StorageUnavailableError):
            raise
        except Exception as error:
            raise build_fatal_error(error) from None
        for text in warnings:
            warn_once(text)
        return reply


def describe_trial(topic: str, process: str, *, on_gpu: bool) -> str:
    """Return the line that explains a long wait."""
    return f"Trying {topic} on one image, on the {'GPU' if on_gpu else 'CPU'} of {process} ..."


@cache_for_command
def warn_once(text: str) -> None:
    """Print a warning, unless another run of this command has printed it."""
    print(f"warning: {text}", flush=True)


def _print_output(call: Future) -> None:
    print(call.result(), end="", flush=True)
