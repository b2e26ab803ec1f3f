"""Start, call and end the Ray actors of a run."""

import logging
import os
import queue
import re
from collections import Counter
from collections.abc import Collection, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast

import ray
from ray.exceptions import OutOfMemoryError, RayError

from ...core.counters import Counters
from ...core.storage import RunDir
from ...core.storage.writer import RowIdentity, register_writer, remove_writer, take_over_writer
from ...core.system.error_messages import format_one_line
from ...core.system.reference_location import REFERENCE_VARIABLE
from ...data.decoding.dicom_columns import SALT_VARIABLE
from ...errors import UsageError
from .embedded_ray import PREPARED_RESOURCE
from .errors import translate_write_errors
from .placement import ActorGroup, ActorLayout, plan_actor_layout
from .schedule import ActorReport, Image
from .settings import WORKER_ENVIRONMENT
from .worker import Worker
from .workload import Workload

logger = logging.getLogger(__name__)

CLOSE_TIMEOUT_S = 60.0
"""The longest wait for actors to seal their rows."""
REGISTRATION_THREADS = 16
INHERITED_VARIABLES = (SALT_VARIABLE, REFERENCE_VARIABLE)
"""The driver's environment variables that the workers of a joined cluster need too."""
GPU_ERROR_PATTERN = re.compile(r"\b(CUDA|HIP|cuDNN) error: ")
"""Finds the cause of a GPU's error in a traceback that Ray has turned into text."""


@dataclass(eq=False)
class PoolActor:
    """An actor that works on the current run.

    Attributes:
        name: The actor's name, which is also the name of its writer.
        handle: Ray's handle of the `Worker`.
        group: The group of the layout that the actor belongs to.
        started_at: The time at which the actor joined the run.
        node: The ID of its Ray node, once it is ready.
        host: The name of its host, once it is ready.
        is_ready: Whether its `begin` call has returned.
        is_spare: Whether it gets no images, because its node lacks the memory for this work.
        report: Its latest report.
        pending_call: The Ray reference of its unanswered `exchange` call, if any.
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
    pending_call: Any = None


@dataclass
class PoolJob:
    """The run that a pool works on, with totals over all of its actors, alive or dead.

    Attributes:
        run: The run directory.
        settings: The complete settings, which are sent to each actor.
        counters: The work of the engines.
        rows: The number of rows that have become durable.
        failures: The number of those rows that failed, for each error message.
        ended_writers: The writers of the actors that were killed or have died.
        closing_reports: The last report of each actor that has left the run in order.
    """

    run: RunDir
    settings: Mapping[str, Any]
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
class ActorPool:
    """The actors that hold one model. They can serve several runs, one after another.

    Attributes:
        settings: The complete settings from which each actor loads the model.
        layout: The number of actors and their resources.
        idle: The handle and group of each actor that waits for a run with the model loaded.
        members: The actors that work on the current run, by name.
        inbox: Receives (actor name, method name, future) whenever a call has finished.
        gpu_problems: The reasons why actors cannot use their GPUs, as far as the user was told.
        has_sharing_failed: Whether actors could not share a GPU, so that no later run tries it.
        job: The current run. The driver sets it.
    """

    settings: Mapping[str, Any]
    layout: ActorLayout
    idle: list[tuple[Any, ActorGroup]] = field(default_factory=list)
    members: dict[str, PoolActor] = field(default_factory=dict)
    inbox: queue.SimpleQueue[tuple[str, str, Future]] = field(default_factory=queue.SimpleQueue)
    gpu_problems: set[str] = field(default_factory=set)
    has_sharing_failed: bool = False
    job: PoolJob = field(init=False)

    def fit_layout(self, workload: Workload) -> None:
        """Plan the actors again, now that the size of the next run is known."""
        if self.has_sharing_failed:
            return
        layout = plan_actor_layout(
            self.settings["cluster"],
            model=self.settings["model"],
            workload=workload,
            free_gpu_bytes=self.layout.free_gpu_bytes,
        )
        self.change_layout(layout)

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
                ray.kill(handle)

    def add_idle_actor(self) -> None:
        """Start an actor, which loads the model in the background, and append it to `idle`.

        The actor belongs to the group of the layout that lacks the most actors.
        """
        occupied = [group for _, group in self.idle]
        occupied += [member.group for member in self.members.values()]
        n_actors = Counter(map(id, occupied))
        group = max(self.layout.groups, key=lambda group: group.actors - n_actors[id(group)])
        options: dict[str, Any] = dict(group.resources)
        if PREPARED_RESOURCE not in ray.cluster_resources():
            options["runtime_env"] = {"env_vars": WORKER_ENVIRONMENT}
        variables = {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
        actor_class = ray.remote(Worker).options(
            max_restarts=0, max_task_retries=0, max_concurrency=8, **options
        )
        handle = actor_class.remote(
            dict(self.settings), self.layout.threads, os.getcwd(), variables
        )
        self.idle.append((handle, group))

    def add_members(self, count: int, now: float) -> None:
        """Add actors to the current run, using idle actors before starting new ones."""
        run = self.job.run
        with translate_write_errors(run.out), ThreadPoolExecutor(REGISTRATION_THREADS) as threads:
            names = list(threads.map(lambda _: register_writer(run), range(count)))
        for name in names:
            if not self.idle:
                self.add_idle_actor()
            handle, group = self.idle.pop(0)
            member = PoolActor(name, handle, group, now)
            self.members[name] = member
            self.call_actor(member, "begin", run.kind.study, self.job.settings, name, self.layout)

    def call_actor(self, member: PoolActor, method: str, *args: Any) -> Any:
        """Call a method of a `Worker` without waiting. The result arrives in `inbox`."""
        call = getattr(member.handle, method).remote(*args)
        call.future().add_done_callback(
            lambda future: self.inbox.put((member.name, method, future))
        )
        return call

    def record_report(self, member: PoolActor, report: ActorReport) -> None:
        """Add an actor's progress to the totals of the run, and mark its call as answered."""
        previous_counters = member.report.counters if member.report else Counters()
        self.job.rows += report.rows
        self.job.failures.update(report.failures)
        self.job.counters += report.counters - previous_counters
        member.report = report
        member.pending_call = None

    def kill_member(self, member: PoolActor) -> set[RowIdentity]:
        """Kill an actor, which may be dead already, and seal the rows that it has staged.

        Returns:
            The rows that it made durable and may not have reported.
        """
        ray.kill(member.handle)
        del self.members[member.name]
        self.job.ended_writers.append(member.name)
        last_reported_claim = member.report.sealed if member.report else 0
        with translate_write_errors(self.job.run.out):
            return take_over_writer(self.job.run, member.name, last_reported_claim)

    def close_members(
        self, members: Collection[PoolActor], *, run_is_complete: bool
    ) -> dict[str, FinalProgress]:
        """Let actors seal their rows and leave the run. The driver seals for those that cannot.

        Args:
            members: The actors to close.
            run_is_complete: Whether all images are done. If so, actors without images in flight
                stay alive for the next run, and the staging files of dead actors are removed.
                Otherwise the actors are killed.

        Returns:
            The unreported work of each actor, by name.
        """
        ready = [member for member in members if member.is_ready]
        close_calls = {member.name: member.handle.close.remote() for member in ready}
        # Closing also answers a pending `exchange`, whose answer the driver's loop will not read.
        calls = [*close_calls.values()]
        calls += [member.pending_call for member in ready if member.pending_call is not None]
        finished_calls = set()
        if calls:
            finished_calls = set(
                ray.wait(calls, num_returns=len(calls), timeout=CLOSE_TIMEOUT_S)[0]
            )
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
                ray.kill(handle)
        self.members = {}
        self.idle = []

    def _fetch_report(self, member: PoolActor, call: Any) -> ActorReport | None:
        """Record and return the report of a finished call, or return None if the call failed."""
        try:
            report = cast(ActorReport, ray.get(call))
        except RayError as error:
            logger.warning(
                "A worker could not seal its rows, so the driver seals them. The cause: %s",
                describe_actor_error(error),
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
            ray.kill(member.handle)
        return set()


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
    if not lines:
        return type(cause).__name__
    # Ray ends its messages with the cause. PyTorch begins with it, and appends advice on debugging.
    if not isinstance(cause, RayError):
        return format_one_line(cause) if isinstance(cause, UsageError) else lines[0]
    _, is_usage_error, message = " ".join(lines).rpartition("UsageError: ")
    gpu_errors = (line for line in lines if GPU_ERROR_PATTERN.search(line))
    return next(gpu_errors, message if is_usage_error else lines[-1])
