"""The driver's event loop: it hands images to actors as the schedule decides.

The driver keeps only counts. The workers write their rows to the run directory themselves.
"""

import logging
import time
from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import Future
from dataclasses import replace
from typing import TYPE_CHECKING

from ...core.storage import RunDir, Writer
from ...core.storage.writer import RowIdentity, register_writer
from ...core.system.devices import reports_out_of_memory
from ...core.system.error_messages import end_sentence
from ...core.system.running_clock import RunningClock
from ...data import StorageUnavailableError
from ...errors import StorageError, UsageError
from ...studies.base.work import build_provenance
from .crash_history import CrashHistory
from .errors import translate_write_errors
from .requested_gpus import refuse_unusable_gpu
from .reuse.worklist import Worklist
from .schedule import ActorReport, CrashBisection, Image, Schedule
from .settings import RunOptions
from .status import ActorStatus, Status
from .stopping import StopSignal
from .workers.pool import PoolActor, PoolJob, WorkerDiedError, WorkerPool, describe_worker_error
from .workers.worker_errors import (
    OCCUPIED_GPU_PHRASE,
    build_fatal_error,
    build_placement_error,
    build_start_error,
    explain_failed_start,
    has_ended_without_error,
)

if TYPE_CHECKING:
    from .early_stopping import EarlyStopping

logger = logging.getLogger(__name__)

TICK_INTERVAL_S = 0.25
EXPECTED_STARTUP_S = 60.0
"""For this long after an actor is started, the schedule saves a share of the images for it."""
MISSED_REPORTS_UNTIL_SILENT = 5
"""The number of report intervals without a report after which an actor is shown as silent."""


class Driver:
    """Gets every missing row of a worklist committed, replacing actors that die or hang.

    Args:
        options: The options of the run. The workers get them with the settings of the request.
        worklist: The missing rows, in the order in which they are computed.
        pool: The actors, which hold the model of these options.
        report_progress: Called with the status of the run several times per second.
        check_lock: Raises an error if this process no longer holds the run directory's lock.
        stop: Its `reason` is set when the run should stop early.
    """

    def __init__(
        self,
        options: RunOptions,
        worklist: Worklist,
        pool: WorkerPool,
        report_progress: Callable[[Status], None],
        check_lock: Callable[[], None],
        stop: StopSignal | EarlyStopping,
    ):
        self.options = options
        self.worklist = worklist
        self.pool = pool
        self.report_progress = report_progress
        self.check_lock = check_lock
        self.stop = stop
        self.limits = options.cluster
        self.run = RunDir(options.out, worklist.work.kind)
        suspects = CrashBisection(self.limits["tries"])
        self.schedule = Schedule(suspects, self.limits["image_deadline_s"])
        self.crash_history = CrashHistory(self.run, suspects, worklist)
        suspected = self.crash_history.extract_suspects()
        self.schedule.add_images(image for image in worklist.images if image not in suspected)
        self._n_abandoned_slots = 0  # Slots that stay empty, because their actors cannot start.
        self._n_consecutive_startup_deaths = 0
        self._has_had_ready_actor = any(member.is_ready for member in pool.members.values())
        self._commit_errors_by_node = Counter[str]()  # Counted since the last successful commit.
        self._clock = RunningClock()
        self._started_at = self._clock.read()
        self._last_tick_at = 0.0
        self._grace_deadline: float | None = None
        self._check_cluster: Callable[[], None] = lambda: None

    @property
    def is_finished(self) -> bool:
        """Whether every image is done or given up."""
        return self.schedule.is_finished

    @property
    def _n_slots(self) -> int:
        return sum(group.actors for group in self.pool.layout.groups)

    def evaluate(self) -> Status:
        """Run until all rows are committed, or until the grace period after a stop has ended.

        If this raises, all actors are killed.

        Raises:
            UsageError: If no actor can be placed, or a worker rejects the settings.
            RunError: If workers cannot start or commit, the lock is lost, or Ray dies.
        """
        self.pool.job = PoolJob(self.run, dict(self.worklist.request.settings), self.options)
        try:
            with self.pool.watch_cluster() as self._check_cluster:
                while not self._should_end():
                    if self._clock.read() - self._last_tick_at > TICK_INTERVAL_S:
                        self._tick()
                    self._handle_next_answer()
                return self._finish()
        except BaseException:
            self.pool.kill_all()
            raise

    def get_status(self) -> Status:
        """Return the current progress of the run and of each actor."""
        job = self.pool.job
        actors = [self._get_actor_status(member) for member in self.pool.members.values()]
        return Status(
            images=len(self.worklist.images),
            done=self.schedule.done,
            rows=self.worklist.n_missing_rows,
            rows_done=job.rows,
            failures=dict(job.failures),
            in_flight=sum(actor.in_flight for actor in actors),
            forwards=self._estimate_total_forwards(),
            counters=job.counters,
            actors=actors,
            slowest=self._find_slowest_image(),
        )

    def _get_actor_status(self, member: PoolActor) -> ActorStatus:
        """Combine the schedule's view of an actor with the actor's latest report."""
        state = self.schedule.states.get(member.name)
        report = member.report
        if state is None:
            activity = "starting"
        elif state.held and (
            self._clock.read() - state.last_report_at
            > MISSED_REPORTS_UNTIL_SILENT * state.report_interval_s
        ):
            activity = "silent"
        else:
            activity = "draining" if state.leaving else "working"
        return ActorStatus(
            name=member.name,
            node=member.host,
            images=state.done if state else 0,
            in_flight=report.in_flight if report else 0,
            images_per_s=state.speed if state else 0.0,
            busy=report.counters.seconds / max(1e-9, report.seconds) if report else 0.0,
            state=activity,
        )

    def _estimate_total_forwards(self) -> int:
        """Estimate the forward passes of the whole run.

        A search can state only its typical cost. That estimate is therefore averaged with the cost
        of the finished images, in which it has the weight of one image.
        """
        n_images, counters = len(self.worklist.images), self.pool.job.counters
        typical_per_image = self.worklist.n_forwards / max(1, n_images)
        total = n_images * (typical_per_image + counters.finished) / (1 + counters.images)
        return max(round(total), counters.forwards)

    def _find_slowest_image(self) -> tuple[str, float] | None:
        """Return `<shard>/<key>` and the seconds of the image that has been in flight longest.

        The result is None if no actor reports an image in flight.
        """
        reports = (member.report for member in self.pool.members.values())
        candidates = [report.oldest for report in reports if report and report.oldest]
        if not candidates:
            return None
        image, seconds = max(candidates, key=lambda candidate: candidate[1])
        return "/".join(self.worklist.get_shard_and_key(image)), seconds

    def _should_end(self) -> bool:
        """Return whether the run is finished or, after a stop, has nothing more to wait for."""
        if self._grace_deadline is None:
            return self.is_finished
        has_held_images = any(state.held for state in self.schedule.states.values())
        return not has_held_images or time.monotonic() > self._grace_deadline

    def _finish(self) -> Status:
        """Close all actors, and report and return the final status."""
        actors = self.get_status().actors  # Closed actors are no longer in the status.
        self._close_members(list(self.pool.members.values()), run_is_complete=self.is_finished)
        if self.is_finished:
            self.crash_history.delete()
        status = replace(self.get_status(), actors=actors)
        self.report_progress(status)
        return status

    def _tick(self) -> None:
        """Do the periodic work: check the lock and the cluster, and manage images and actors.

        It raises if the lock or the cluster is lost, or if no actor became ready in time. No new
        actors are started once a stop was requested.
        """
        now = self._clock.read()
        self._last_tick_at = now
        self.check_lock()
        self._check_cluster()
        if self._grace_deadline is None and self.stop.reason is not None:
            self._begin_grace()
        if self._grace_deadline is None:
            self._fill_actor_slots(now)
            waited_s = now - self._started_at
            if not self._has_had_ready_actor and waited_s > self.limits["placement_timeout_s"]:
                raise build_placement_error(self.pool.layout, waited_s)
        if self.pool.can_replace_hung_workers:
            self._kill_overdue_actors(now)
        for member in list(self.pool.members.values()):
            if member.is_ready and member.pending_call is None:
                self._send_images(member)
        self.report_progress(self.get_status())

    def _begin_grace(self) -> None:
        """Start the grace period, in which actors finish their images in flight and get no more."""
        logger.info(
            "Stopping because of %s. Waiting up to %g s for the images in flight.",
            self.stop.reason,
            self.limits["grace_s"],
        )
        # Whoever has sent the signal goes by the wall clock.
        self._grace_deadline = time.monotonic() + self.limits["grace_s"]
        self.schedule.stopping = True
        for member in self.pool.members.values():
            if member.is_ready and not self.schedule.states[member.name].leaving:
                self.schedule.states[member.name].leaving = True
                self.pool.call_actor(member, "drain")  # It gives back the images in its queue.

    def _fill_actor_slots(self, now: float) -> None:
        """Start actors until all slots are taken, or until more actors would have no work."""
        n_wanted = self._n_slots - self._n_abandoned_slots
        n_wanted = min(n_wanted, self.schedule.count_needed_actors())
        if n_wanted > len(self.pool.members):
            self.pool.add_members(n_wanted - len(self.pool.members), now)
        self.schedule.starting_actors = sum(
            not member.is_ready and now - member.started_at < EXPECTED_STARTUP_S
            for member in self.pool.members.values()
        )

    def _kill_overdue_actors(self, now: float) -> None:
        """Kill the actors that have an image past its deadline."""
        longest_image_s = {
            name: member.report.longest_image_s
            for name, member in self.pool.members.items()
            if member.report
        }
        for name in self.schedule.find_overdue_actors(longest_image_s, now):
            self._end_late(self.pool.members[name], now)

    def _end_late(self, member: PoolActor, now: float) -> None:
        """Kill an actor whose image has exceeded the deadline, and requeue its unfinished images.

        Ray itself never notices that an actor hangs.
        """
        deadline_s = self.limits["image_deadline_s"]
        silent_s = now - self.schedule.states[member.name].last_report_at
        # Only a recent report can show which of the images hang.
        has_recent_report = silent_s < deadline_s / 2
        culprits = member.report.slow_images if member.report and has_recent_report else None
        reason = f"An image took longer than cluster.image_deadline_s={deadline_s:g}."
        self._handle_death(member, reason, likely_culprits=culprits)

    def _send_images(self, member: PoolActor) -> None:
        """Top up an actor's queue and request its next report, if it then has unfinished images.

        An actor without unfinished images gets no request.
        """
        now = self._clock.read()
        images = [] if member.is_spare else self.schedule.assign_images(member.name, now)
        leases = list(self.worklist.build_leases(images))
        if self.schedule.states[member.name].held:
            low_watermark, timeout_s = self.schedule.plan_next_report(member.name)
            member.pending_call = self.pool.call_actor(
                member, "exchange", leases, low_watermark, timeout_s
            )

    def _handle_next_answer(self) -> None:
        """Wait up to one tick for an actor call to end, and handle it unless the actor is gone."""
        if answer := self.pool.wait_for_answer(TICK_INTERVAL_S):
            name, method, future = answer
            if member := self.pool.members.get(name):
                self._handle_answer(member, method, future)

    def _handle_answer(self, member: PoolActor, method: str, future: Future) -> None:
        """Handle the result of a call to an actor: a value, an exception, or the actor's death.

        `UsageError` or `RunError` is raised if the failure of the actor must end the run.
        """
        error = future.exception()
        if isinstance(error, WorkerDiedError):
            self._handle_death(member, str(error), blame_images=not error.has_node_died)
        elif error is not None:
            handle = self._handle_begin_error if method == "begin" else self._handle_worker_error
            handle(member, error)
        elif method == "begin":
            self._handle_ready(member, *future.result())
        elif method == "drain":
            self.schedule.take_back_images(member.name, future.result())
        else:
            self._handle_report(member, future.result())

    def _handle_ready(
        self,
        member: PoolActor,
        window: int,
        node: str,
        host: str,
        gpu_problem: str = "",
        max_workers: int | None = None,
    ) -> None:
        """Register an actor whose `begin` call has returned, and send it its first images.

        It stays without images if `max_workers` actors of its node already get some.
        """
        if gpu_problem and gpu_problem not in self.pool.gpu_problems:
            refuse_unusable_gpu(host, gpu_problem)
            self.pool.gpu_problems.add(gpu_problem)
            logger.error(
                "A worker on %s holds a GPU but computes on the CPU. %s To use all CPU cores "
                "instead, set cluster.gpus_per_actor=0.",
                host,
                gpu_problem,
            )
        n_working = sum(
            other.is_ready and not other.is_spare and other.node == node
            for other in self.pool.members.values()
        )
        member.is_spare = max_workers is not None and n_working >= max_workers
        member.node = node
        member.host = host
        member.is_ready = True
        self._has_had_ready_actor = True
        self._n_consecutive_startup_deaths = 0
        self.schedule.starting_actors = max(0, self.schedule.starting_actors - 1)
        self.schedule.add_actor(member.name, window, self._clock.read())
        self._send_images(member)

    def _handle_report(self, member: PoolActor, report: ActorReport) -> None:
        """Record an actor's progress, and send it more images unless it failed to commit.

        After a failed commit the actor is replaced, or an error is raised if the run must end.
        """
        self.pool.record_report(member, report)
        self.schedule.record_report(member.name, report.done, self._clock.read())
        if report.window is not None:
            self.schedule.states[member.name].window = report.window
        if report.done:
            self._commit_errors_by_node.clear()
        if report.commit_error is not None:
            self._handle_worker_error(member, report.commit_error)
        else:
            self._send_images(member)

    def _handle_begin_error(self, member: PoolActor, error: BaseException) -> None:
        """Replace an actor that lacked memory or its input, and end the run for any other error.

        An input that the store has refused ends the run too if no other actor is left.
        """
        reason = end_sentence(describe_worker_error(error))
        is_refused = isinstance(error, StorageError) and len(self.pool.members) > 1
        is_input_missing = is_refused or isinstance(error, StorageUnavailableError)
        if is_input_missing:
            logger.error("A worker could not read its input: %s", reason)
        elif not reports_out_of_memory(reason):
            raise build_fatal_error(error) from None
        self.pool.kill_member(member)
        self._handle_startup_death(reason, is_input_missing=is_input_missing)

    def _handle_worker_error(self, member: PoolActor, error: BaseException) -> None:
        """Replace an actor that is alive but could not commit its rows.

        That may be a passing problem of the store or of one node. It ends the run after
        `cluster.tries` failures per slot, and only if every node with an actor has had one.
        Invalid settings end the run at once.
        """
        self._commit_errors_by_node[member.node] += 1
        is_persistent = self._commit_errors_by_node.total() >= self.limits["tries"] * self._n_slots
        active_nodes = {actor.node for actor in self.pool.members.values() if actor.is_ready}
        healthy_nodes = active_nodes - self._commit_errors_by_node.keys()
        if isinstance(error, UsageError) or (is_persistent and not healthy_nodes):
            raise build_fatal_error(error) from None
        reason = end_sentence(describe_worker_error(error))
        logger.error("A worker could not commit its rows and is replaced: %s", reason)
        self._handle_death(member, reason, blame_images=False)

    def _handle_death(
        self,
        member: PoolActor,
        reason: str,
        *,
        blame_images: bool = True,
        likely_culprits: Collection[Image] | None = None,
    ) -> None:
        """Kill an actor if it still lives, recover its rows, and requeue its unfinished images.

        With `blame_images`, an image that keeps crashing workers is given up instead of requeued.
        An actor that was never ready only counts as a failed start, which may raise `RunError`.
        """
        recovered_rows = self.pool.kill_member(member)
        if member.name not in self.schedule.states:
            self._handle_startup_death(reason)
            return
        logger.info("A worker died: %s", reason)
        durable = self._record_recovered_rows(member.name, recovered_rows)
        culprit = self.schedule.remove_actor(
            member.name, durable, blame_images=blame_images, likely_culprits=likely_culprits
        )
        if culprit is not None:
            self._give_up_image(culprit, reason)
        self.crash_history.save()

    def _handle_startup_death(self, reason: str, *, is_input_missing: bool = False) -> None:
        """Count an actor that died before it was ready.

        After `cluster.tries` such deaths in a row, the run continues with one actor fewer. If no
        actor is ready, `RunError` is raised instead. If the cause may be that of one host or one
        GPU, an actor that is still starting is enough to continue. Actors that cannot share their
        GPUs first get whole GPUs.
        """
        self._n_consecutive_startup_deaths += 1
        has_tries_left = self._n_consecutive_startup_deaths < self.limits["tries"]
        n_ready = sum(member.is_ready for member in self.pool.members.values())
        is_occupied = OCCUPIED_GPU_PHRASE in reason
        lacks_memory = reports_out_of_memory(reason) or has_ended_without_error(reason)
        cannot_share = is_occupied or (lacks_memory and not has_tries_left and not n_ready)
        if self.pool.layout.divides_gpus and cannot_share:
            self._fall_back_to_whole_gpus(reason)
            return
        if has_tries_left:
            return
        others_may_start = is_input_missing or is_occupied or reports_out_of_memory(reason)
        if not n_ready and not (others_may_start and self.pool.members):
            raise build_start_error(reason)
        self._n_abandoned_slots += 1
        logger.error(
            "More workers cannot start: %s Continuing with %d workers.",
            end_sentence(reason),
            n_ready or len(self.pool.members),
        )

    def _fall_back_to_whole_gpus(self, reason: str) -> None:
        """End the actors that share GPUs. The next tick starts one actor for each GPU."""
        logger.error(
            "The workers cannot share a GPU: %s Continuing with one worker for each GPU, as with "
            "cluster.gpus_per_actor=1.",
            explain_failed_start(reason),
        )
        members = self.pool.members.values()
        self._close_members([member for member in members if "GPU" in member.group.demand])
        self.pool.stop_sharing_gpus()
        self._n_abandoned_slots = self._n_consecutive_startup_deaths = 0

    def _record_recovered_rows(self, actor: str, rows: Collection[RowIdentity]) -> set[Image]:
        """Count the rows recovered from an ended actor, and return its images that are complete."""
        if not rows:
            return set()
        worklist = self.worklist
        recovered_samples = {row[:2] for row in rows}
        complete: set[Image] = set()
        for image in self.schedule.states[actor].held:
            if worklist.get_shard_and_key(image) not in recovered_samples:
                continue
            n_missing_before = len(worklist.get_missing_rows(image))
            if worklist.mark_durable_rows(image, rows):
                complete.add(image)
            self.pool.job.rows += n_missing_before - len(worklist.get_missing_rows(image))
        return complete

    def _give_up_image(self, image: Image, reason: str) -> None:
        """Write failed rows for an image that keeps killing its workers."""
        message = f"The worker process died {self.limits['tries']} times on this image: {reason}"
        work = self.worklist.work
        shard, key = self.worklist.get_shard_and_key(image)
        with translate_write_errors(self.run.out):
            provenance = build_provenance(self.worklist.request.settings, work)
            writer = Writer(self.run, register_writer(self.run), provenance)
            missing_rows = self.worklist.get_missing_rows(image)
            rows = work.build_failed_rows(shard, key, missing_rows, message)
            writer.stage(rows)
            writer.close()
        self.pool.job.rows += len(rows)
        self.pool.job.failures[message] += len(rows)

    def _close_members(self, members: list[PoolActor], *, run_is_complete: bool = False) -> None:
        """End actors in an orderly way, and record their last work in the schedule."""
        progress = self.pool.close_members(members, run_is_complete=run_is_complete)
        for name, (done, recovered_rows) in progress.items():
            if name in self.schedule.states:
                self.schedule.record_report(name, done, self._clock.read())
                durable = self._record_recovered_rows(name, recovered_rows)
                self.schedule.remove_actor(name, durable, blame_images=False)
