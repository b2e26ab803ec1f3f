"""Keep track of the workers of a run, and of the rows that they have made durable.

`actors.py` implements the pool with Ray's actors, and `local_pool.py` with this process.
"""

import logging
import queue
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from ....core.counters import Counters
from ....core.storage import RunDir
from ....core.storage.writer import RowIdentity, register_writer, remove_writer, take_over_writer
from ....core.system.error_messages import format_one_line
from ....errors import UsageError
from ..errors import translate_write_errors
from ..schedule import ActorReport, Image
from ..settings import RunOptions
from .placement import ActorGroup, ActorLayout
from .workload import Workload

logger = logging.getLogger(__name__)

CLOSE_TIMEOUT_S = 60.0
"""The longest wait for actors to seal their rows."""
REGISTRATION_THREADS = 16

Answer = tuple[str, str, Future]
"""The name of an actor, the method that was called, and the finished call."""


class WorkerDiedError(Exception):
    """The process of a worker has ended, for example for lack of memory."""

    def __init__(self, reason: str, *, has_node_died: bool = False):
        super().__init__(reason)
        self.has_node_died = has_node_died


@dataclass(eq=False)
class PoolActor:
    """An actor that works on the current run.

    Attributes:
        name: The actor's name, which is also the name of its writer.
        handle: The pool's own reference to the worker.
        started_at: The time at which the actor joined the run.
        node: The ID of its Ray node, once it is ready.
        host: The name of its host, once it is ready.
        is_ready: Whether its `begin` call has returned.
        is_spare: Whether it gets no images, because its node lacks the memory for this work.
        pending_call: Its unanswered `exchange` call, if any.
    """

    name: str
    handle: Any
    group: ActorGroup
    started_at: float
    node: str = ""
    host: str = ""
    is_ready: bool = False
    is_spare: bool = False
    report: ActorReport | None = None
    pending_call: Future | None = None


@dataclass
class PoolJob:
    """The run that a pool works on, with totals over all of its actors, alive or dead.

    Attributes:
        settings: The complete settings, from which each actor builds the work.
        options: The values that the driver has parsed from these settings.
        rows: The number of rows that have become durable.
        failures: The number of those rows that failed, for each error message.
        ended_writers: The writers of the actors that were killed or have died.
        closing_reports: The last report of each actor that has left the run in order.
    """

    run: RunDir
    settings: Mapping[str, Any]
    options: RunOptions
    counters: Counters = field(default_factory=Counters)
    rows: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    ended_writers: list[str] = field(default_factory=list)
    closing_reports: list[ActorReport] = field(default_factory=list)


class FinalProgress(NamedTuple):
    """The work of a closed actor that the driver had not heard of.

    Attributes:
        done: The images in the actor's last reports.
        recovered_rows: The rows found in its files, if it could not seal them itself.
    """

    done: list[Image]
    recovered_rows: set[RowIdentity]


@dataclass(eq=False)
class WorkerPool(ABC):
    """The actors that hold one model. They can serve several runs, one after another.

    Attributes:
        options: The options of the run that has started the pool. They name its model.
        idle: The handle and group of each actor that waits for a run with the model loaded.
        members: The actors that work on the current run, by name.
        inbox: Receives each call that has finished.
        gpu_problems: The reasons why actors cannot use their GPUs, as far as the user was told.
        has_sharing_failed: Whether actors could not share a GPU, so that no later run tries it.
        job: The current run. The driver sets it.
    """

    can_replace_hung_workers: ClassVar[bool] = True

    options: RunOptions
    layout: ActorLayout
    idle: list[tuple[Any, ActorGroup]] = field(default_factory=list)
    members: dict[str, PoolActor] = field(default_factory=dict)
    inbox: queue.SimpleQueue[Answer] = field(default_factory=queue.SimpleQueue)
    gpu_problems: set[str] = field(default_factory=set)
    has_sharing_failed: bool = False
    job: PoolJob = field(init=False)

    def fit_layout(self, workload: Workload) -> None:
        """Plan the actors again if their number depends on the size of the next run."""

    @contextmanager
    def watch_cluster(self) -> Iterator[Callable[[], None]]:
        """Yield a function that raises `ClusterLostError` if the cluster has died."""
        yield lambda: None

    def stop_sharing_gpus(self) -> None:
        """Give a whole GPU to each GPU actor that starts from now on."""
        self.has_sharing_failed = True
        self.change_layout(self.layout.with_whole_gpus())

    def change_layout(self, layout: ActorLayout) -> None:
        """Use another layout for the next run, and end the idle actors that do not fit it."""
        if layout == self.layout:
            return
        previous_idle, self.idle, self.layout = self.idle, [], layout
        for group in layout.groups:
            handles = [handle for handle, old in previous_idle if old.resources == group.resources]
            self.idle += [(handle, group) for handle in handles[: group.actors]]
        for handle, _ in previous_idle:
            if all(handle is not kept for kept, _ in self.idle):
                self._kill_worker(handle)

    def add_idle_actor(self) -> None:
        """Start an actor, which loads the model in the background, and append it to `idle`.

        The actor belongs to the group of the layout that lacks the most actors.
        """
        occupied = [group for _, group in self.idle]
        occupied += [member.group for member in self.members.values()]
        n_actors = Counter(map(id, occupied))
        group = max(self.layout.groups, key=lambda group: group.actors - n_actors[id(group)])
        self.idle.append((self._start_worker(group), group))

    def provide_idle_actors(self, count: int) -> list[Any]:
        """Return up to `count` idle actors of the first group, which has the GPUs if any has."""
        group = self.layout.groups[0]
        handles = [handle for handle, own in self.idle if own.resources == group.resources]
        while len(handles) < min(count, group.actors):
            handles.append(self._start_worker(group))
            self.idle.append((handles[-1], group))
        return handles[:count]

    def prefer_idle_actor(self, handle: Any) -> None:
        """Let an idle actor get the next question, and the first images."""
        self.idle.sort(key=lambda entry: entry[0] is not handle)

    def kill_idle_actor(self, handle: Any) -> None:
        """End an idle actor, which may be dead already."""
        self.idle = [entry for entry in self.idle if entry[0] is not handle]
        self._kill_worker(handle)

    def add_members(self, count: int, now: float) -> None:
        """Add actors to the current run, using idle actors before starting new ones."""
        run, settings, options = self.job.run, self.job.settings, self.job.options
        with translate_write_errors(run.out), ThreadPoolExecutor(REGISTRATION_THREADS) as threads:
            names = list(threads.map(lambda _: register_writer(run), range(count)))
        for name in names:
            if not self.idle:
                self.add_idle_actor()
            handle, group = self.idle.pop(0)
            member = PoolActor(name, handle, group, now)
            self.members[name] = member
            self.call_actor(member, "begin", run.kind.study, settings, options, name, self.layout)

    def call_actor(self, member: PoolActor, method: str, *args: Any) -> Future:
        """Call a method of a worker. Its result comes from `wait_for_answer`."""
        call = self.call_worker(member.handle, method, *args)
        call.add_done_callback(lambda future: self.inbox.put((member.name, method, future)))
        return call

    def wait_for_answer(self, timeout_s: float) -> Answer | None:
        """Return the next finished call, or None if none finishes in time."""
        try:
            return self.inbox.get(timeout=timeout_s)
        except queue.Empty:
            return None

    def record_report(self, member: PoolActor, report: ActorReport) -> None:
        """Add an actor's progress to the totals, print its output, and mark its call answered."""
        previous_counters = member.report.counters if member.report else Counters()
        self.job.rows += report.rows
        self.job.failures.update(report.failures)
        self.job.counters += report.counters - previous_counters
        member.report = report
        print(report.output, end="", flush=True)
        member.pending_call = None

    def kill_member(self, member: PoolActor) -> set[RowIdentity]:
        """Kill an actor, which may be dead already, and seal the rows that it has staged.

        Returns:
            The rows that it made durable and may not have reported.
        """
        self._kill_worker(member.handle)
        del self.members[member.name]
        self.job.ended_writers.append(member.name)
        last_reported_claim = member.report.sealed if member.report else 0
        with translate_write_errors(self.job.run.out):
            return take_over_writer(self.job.run, member.name, last_reported_claim)

    def close_members(
        self, members: Collection[PoolActor], *, run_is_complete: bool
    ) -> dict[str, FinalProgress]:
        """Let actors seal their rows and leave the run. The driver seals for those that cannot.

        If the run is complete, actors without images in flight stay alive for the next run, and the
        staging files of dead actors are removed. Otherwise the actors are killed.
        """
        ready = [member for member in members if member.is_ready]
        close_calls = {member.name: self.call_worker(member.handle, "close") for member in ready}
        # Closing also answers a pending `exchange`, whose answer the driver's loop will not read.
        calls = [*close_calls.values()]
        calls += [member.pending_call for member in ready if member.pending_call is not None]
        finished_calls = wait(calls, timeout=CLOSE_TIMEOUT_S).done
        progress: dict[str, FinalProgress] = {}
        for member in list(members):
            reports = [
                self._fetch_report(member, call) if call in finished_calls else None
                for call in (member.pending_call, close_calls.get(member.name))
            ]
            done = [image for report in reports if report is not None for image in report.done]
            recovered_rows = self._release_member(member, reports[-1], keep_alive=run_is_complete)
            progress[member.name] = FinalProgress(done, recovered_rows)
        if run_is_complete:
            with translate_write_errors(self.job.run.out):
                for name in self.job.ended_writers:
                    remove_writer(self.job.run, name)
        return progress

    def kill_all(self) -> None:
        """Kill all actors without sealing. The next run recovers the rows that they have staged."""
        handles = [member.handle for member in self.members.values()]
        handles += [handle for handle, _ in self.idle]
        for handle in handles:
            with suppress(Exception):  # If Ray is gone, the error that ended the run matters more.
                self._kill_worker(handle)
        self.members = {}
        self.idle = []

    @abstractmethod
    def _start_worker(self, group: ActorGroup) -> Any:
        """Return the handle of a new worker."""

    @abstractmethod
    def call_worker(self, handle: Any, method: str, *args: Any) -> Future:
        """Start a call, which ends with a result, the worker's error or `WorkerDiedError`."""

    @abstractmethod
    def _kill_worker(self, handle: Any) -> None:
        """End a worker without waiting for its images in flight."""

    def _fetch_report(self, member: PoolActor, call: Any) -> ActorReport | None:
        """Record and return the report of a finished call, or return None if the call failed."""
        try:
            report = call.result()
        except Exception as error:
            logger.error(
                "A worker could not seal its rows, so the driver seals them. The cause: %s",
                describe_worker_error(error),
            )
            return None
        self.record_report(member, report)
        return report

    def _release_member(
        self, member: PoolActor, closing_report: ActorReport | None, *, keep_alive: bool
    ) -> set[RowIdentity]:
        """Remove a closed actor from the run, and return any rows that had to be sealed for it.

        The actor is killed, unless it closed cleanly with no image in flight and `keep_alive` is
        true. It then becomes idle.

        Rows are sealed, which means moved from staged files into a final Parquet file, only if the
        actor gave no closing report or could not commit. Otherwise the result is empty.
        """
        if closing_report is None or closing_report.commit_error is not None:
            return self.kill_member(member)
        del self.members[member.name]
        self.job.closing_reports.append(closing_report)
        if keep_alive and not closing_report.in_flight:
            self.idle.append((member.handle, member.group))
        else:
            self._kill_worker(member.handle)
        return set()


def describe_worker_error(error: BaseException) -> str:
    """Return the line of an error that has its cause, or its class if it has no message."""
    if isinstance(error, UsageError):
        return format_one_line(error)
    # PyTorch begins with the cause, and appends advice on debugging.
    return str(error).strip().partition("\n")[0].strip() or type(error).__name__
