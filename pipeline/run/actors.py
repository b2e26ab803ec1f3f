"""The Ray actors of a run: what each is, how they are started, called and ended.

Where a worker runs, this module is imported first, and PyTorch only with the model.
"""

import asyncio
import gc
import logging
import os
import queue
import socket
import time
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, cast

import ray
from ray.exceptions import OutOfMemoryError, RayError

from pipeline.counters import Counters
from pipeline.errors import UsageError
from pipeline.run.cluster import PREPARED_RESOURCE, ActorGroup, ActorLayout
from pipeline.run.outcome import translate_write_errors
from pipeline.run.schedule import ActorReport, Image, Lease
from pipeline.run.settings import WORKER_ENVIRONMENT
from pipeline.storage import RunDir
from pipeline.storage.writer import RowIdentity, register_writer, remove_writer, take_over_writer

logger = logging.getLogger(__name__)

CLOSE_TIMEOUT_S = 60.0
AT_ONCE = 16


class Worker:
    """The Ray actor: loads a model once, and evaluates images with it for one run after another."""

    def __init__(self, settings: Mapping[str, Any], threads: int, folder: str):
        """`folder`: where the driver stands."""
        gc.disable()  # a fifth of the import would go to looking for garbage among what stays
        import torch

        from pipeline.engine import Engine
        from pipeline.studies.work import load_configured_model

        gc.freeze()  # nor does a device wait later while all that is looked through
        gc.enable()
        try:  # relative paths mean the same here as to the driver, wherever this Ray was started
            os.chdir(folder)
        except OSError:
            _check_absolute(folder, settings["out"])
        device = "cuda" if torch.cuda.is_available() and ray.get_gpu_ids() else "cpu"
        torch.set_num_threads(threads)
        self.threads = threads
        self.model = load_configured_model(settings, device)
        self.engine = Engine(self.model, tokens_per_batch=settings["engine"]["tokens_per_batch"])

    async def begin(
        self, study: str, settings: Mapping[str, Any], writer: str
    ) -> tuple[int, str, str]:
        """Be ready for a run's images, whose rows go to this writer: how many can be under way
        here, this node's id and its host's name. Nothing else is asked meanwhile."""
        from pipeline import studies
        from pipeline.run.image_pipeline import ImagePipeline
        from pipeline.storage import Writer
        from pipeline.studies.work import build_provenance

        work = studies.build_work(study, settings, model=self.model)
        if self.model.device.type != "cpu":  # as the driver has checked it
            work.check_settings()
        self.pipeline = ImagePipeline(
            work,
            self.engine,
            Writer(RunDir(settings["out"], work.kind), writer, build_provenance(settings, work)),
            images_in_engine=settings["engine"]["images_in_flight"]
            or self.engine.choose_images_in_flight(*work.measure_smallest_request()),
            threads=self.threads,
            deadline_s=settings["cluster"]["image_deadline_s"],
            on_fatal_error=_end,
        )
        return self.pipeline.window, ray.get_runtime_context().get_node_id(), socket.gethostname()

    async def exchange(self, leases: Sequence[Lease], low: int, patience_s: float) -> ActorReport:
        """Take images on; answer when others are done and at most `low` are left, or in time."""
        self.pipeline.add_leases(leases)
        return await asyncio.to_thread(self.pipeline.wait_for_report, low, patience_s)

    async def drain(self) -> list[Image]:
        """Begin nothing more; images that had not begun."""
        return self.pipeline.drain()

    async def close(self) -> ActorReport:
        """Seal everything and leave nothing staged; what is under way is lost."""
        return await asyncio.to_thread(self.pipeline.close)


def _check_absolute(folder: str, out: str) -> None:
    """Refuse a run directory that is found from a folder which this host has not."""
    if "://" not in out and not os.path.isabs(out):
        raise UsageError(
            f"out={out}: {socket.gethostname()} has no {folder}, so give an absolute path that "
            "all nodes see, or a URL"
        ) from None


def _end(error: BaseException) -> None:
    """The driver sees a dead actor and replaces it."""
    time.sleep(0.1)  # for the log
    os._exit(1)


@dataclass(eq=False)
class PoolActor:
    """One actor, whose name is its writer's. `call`: what it has been asked and will report."""

    name: str
    handle: Any
    group: ActorGroup
    started_at: float
    node: str = ""
    host: str = ""
    is_ready: bool = False
    report: ActorReport | None = None
    pending_call: Any = None


@dataclass
class PoolJob:
    """The run that a pool works on. What has been spent on it, durable rows and why some failed,
    over all actors; `ended`: the writers of those that are no more."""

    run: RunDir
    settings: Mapping[str, Any]
    counters: Counters = field(default_factory=Counters)
    rows: int = 0
    failures: Counter[str] = field(default_factory=Counter)
    ended_writers: list[str] = field(default_factory=list)


@dataclass(eq=False)
class ActorPool:
    """Members by name; what they answer arrives in `inbox` as (name, what was asked, answer).

    `settings`: of the model, and of what all actors are like. Actors that have no `job` are `idle`:
    they have loaded the model, and wait for the next one.
    """

    settings: Mapping[str, Any]
    layout: ActorLayout
    idle: list[tuple[Any, ActorGroup]] = field(default_factory=list)
    members: dict[str, PoolActor] = field(default_factory=dict)
    inbox: queue.SimpleQueue[tuple[str, str, Future]] = field(default_factory=queue.SimpleQueue)
    job: PoolJob = field(init=False)

    def add_idle_actor(self) -> None:
        """One more idle actor, of the group that lacks most."""
        there = [*(group for _, group in self.idle), *(m.group for m in self.members.values())]
        present = Counter(map(id, there))
        group = max(self.layout.groups, key=lambda g: g.actors - present[id(g)])
        options: dict[str, Any] = dict(group.resources)
        if PREPARED_RESOURCE not in ray.cluster_resources():
            options["runtime_env"] = {"env_vars": WORKER_ENVIRONMENT}
        made = ray.remote(Worker).options(
            max_restarts=0, max_task_retries=0, max_concurrency=8, **options
        )
        actor = made.remote(dict(self.settings), self.layout.threads, os.getcwd())
        self.idle.append((actor, group))

    def add_members(self, count: int, now: float) -> None:
        """More members, idle actors first."""
        with translate_write_errors(self.job.run.out), ThreadPoolExecutor(AT_ONCE) as pool:
            names = list(pool.map(lambda _: register_writer(self.job.run), range(count)))
        for name in names:
            if not self.idle:
                self.add_idle_actor()
            handle, group = self.idle.pop(0)
            member = self.members[name] = PoolActor(name, handle, group, now)
            self.call_actor(member, "begin", self.job.run.kind.study, self.job.settings, name)

    def call_actor(self, member: PoolActor, what: str, *given: Any) -> Any:
        """Call a method of a member's `Worker`, whose answer will arrive."""

        def answered(future: Future) -> None:
            self.inbox.put((member.name, what, future))

        call = getattr(member.handle, what).remote(*given)
        call.future().add_done_callback(answered)
        return call

    def record_report(self, member: PoolActor, report: ActorReport) -> None:
        """Add up what is new since its last report."""
        job, before = self.job, member.report.counters if member.report else Counters()
        job.rows += report.rows
        job.failures.update(report.failures)
        for name, value in vars(report.counters).items():
            value += getattr(job.counters, name) - getattr(before, name)
            setattr(job.counters, name, value)
        member.report, member.pending_call = report, None

    def kill_member(self, member: PoolActor) -> set[RowIdentity]:
        """A member is no more, or shall be: rows that it made durable without having told."""
        ray.kill(member.handle)
        del self.members[member.name]
        self.job.ended_writers.append(member.name)
        with translate_write_errors(self.job.run.out):
            return take_over_writer(
                self.job.run, member.name, member.report.sealed if member.report else 0
            )

    def close_members(
        self, members: Collection[PoolActor], *, run_is_complete: bool
    ) -> dict[str, tuple[list[Image], set[RowIdentity]]]:
        """Have members seal what they hold; for those that cannot, it is done here. Of each the
        images that it had not told of, and rows that were found without it.

        They end, or where the run is `whole`, of which nothing is left but its parts, are idle if
        nothing is under way there.
        """
        asked = {m.name: m.handle.close.remote() for m in members if m.is_ready}
        # what they had been asked before is answered now too, and nobody else will hear it
        calls = [
            *asked.values(),
            *(m.pending_call for m in members if m.is_ready and m.pending_call is not None),
        ]
        answered = set(
            ray.wait(calls, num_returns=len(calls), timeout=CLOSE_TIMEOUT_S)[0] if calls else []
        )
        found: dict[str, tuple[list[Image], set[RowIdentity]]] = {}
        for member in list(members):
            done = list[Image]()
            for call in (member.pending_call, asked.get(member.name)):
                last: ActorReport | None = None
                if call in answered:
                    try:
                        last = cast(ActorReport, ray.get(call))  # type: ignore[call-overload]
                    except RayError as error:
                        logger.warning(
                            "a worker could not seal its rows: %s", describe_actor_error(error)
                        )
                        continue
                    self.record_report(member, last)
                    done += last.done
            if last is None or last.commit_error is not None:
                found[member.name] = done, self.kill_member(member)
                continue
            found[member.name] = done, set[RowIdentity]()
            del self.members[member.name]
            if run_is_complete and not last.in_flight:
                self.idle.append((member.handle, member.group))
            else:
                ray.kill(member.handle)
        if run_is_complete:
            with translate_write_errors(self.job.run.out):
                for name in self.job.ended_writers:
                    remove_writer(self.job.run, name)
        return found

    def kill_all(self) -> None:
        """End all; what they have staged is for the next run to seal."""
        for handle in [*(m.handle for m in self.members.values()), *(h for h, _ in self.idle)]:
            with suppress(Exception):  # of a Ray that is gone: what ended the run says more
                ray.kill(handle)
        self.members, self.idle = {}, []


def describe_actor_error(error: BaseException) -> str:
    """The last line that says something: Ray's messages end with the cause."""
    if isinstance(error, OutOfMemoryError):
        return "memory was short, and Ray ended it; lower cluster.actors, or close other programs"
    cause = getattr(error, "cause", None) or error
    lines = [line.strip() for line in str(cause).splitlines() if line.strip()]
    return lines[-1] if lines else type(cause).__name__
