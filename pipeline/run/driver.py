"""The driver: hands images to actors as the schedule decides. It holds counts, no rows."""

import logging
import queue
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ray.exceptions import RayError, RayTaskError

from pipeline.errors import RunError, UsageError
from pipeline.run.actors import ActorPool, PoolActor, PoolJob, describe_actor_error
from pipeline.run.cluster import HealthMonitor
from pipeline.run.lock import StopSignal
from pipeline.run.outcome import translate_write_errors
from pipeline.run.progress import ActorStatus, Status
from pipeline.run.schedule import (
    CrashBisection,
    Image,
    Schedule,
    Span,
)
from pipeline.run.settings import ClusterSettings
from pipeline.run.worklist import SUSPECTS_FILE, CrashHistory, Worklist
from pipeline.storage import RunDir, Writer
from pipeline.storage.writer import RowIdentity, register_writer
from pipeline.studies.work import build_provenance

if TYPE_CHECKING:
    from pipeline.run.early_stopping import EarlyStopping

logger = logging.getLogger(__name__)

TICK_S = 0.25
COMING_S = 60.0
"""Actors that were started no longer ago are counted on when work is shared out."""


class Driver:
    """Gets every missing row committed, whatever happens to actors."""

    def __init__(
        self,
        settings: Mapping[str, Any],
        worklist: Worklist,
        pool: ActorPool,
        progress: Callable[[Status], None],
        check: Callable[[], None],
        stop: "StopSignal | EarlyStopping",
        take: Callable[[Worklist], list[Span]] = Worklist.take_spans,
    ):
        """`check` raises where another holds the lock; `take`: what is found missing, in order."""
        self.settings, self.worklist, self.pool = settings, worklist, pool
        self.cluster: ClusterSettings = settings["cluster"]
        self.progress, self.check, self.stop, self.take = progress, check, stop, take
        self.run = RunDir(settings["out"], worklist.work.kind)
        suspects, before = (
            CrashBisection(self.cluster["tries"]),
            self.run.read_optional_json(SUSPECTS_FILE, list),
        )
        self.schedule = Schedule(suspects, self.cluster["image_deadline_s"])
        self.crashes = CrashHistory(self.run, suspects, worklist, before, kept=bool(before))
        self._places = sum(group.actors for group in pool.layout.groups)
        self._started = time.monotonic()
        self._early_deaths = 0  # in a row, of actors that were never ready
        self._unfilled = 0  # places for actors that cannot start
        self._placed = any(member.is_ready for member in pool.members.values())  # ever
        self._refusals = Counter[str]()  # by node, since the last commit
        self._ticked = 0.0
        self._grace_ends: float | None = None

    @property
    def is_finished(self) -> bool:
        """Every image is done or given up; not where shards are unread, which `take` tells."""
        whole = self.worklist.is_scanned and self.worklist.scan_error is None
        return whole and not self.worklist.spans and self.schedule.is_finished

    def evaluate(self) -> Status:
        """Run until everything is committed, or `stop` says so and the grace is over; how it was.

        Raises UsageError or RunError where it cannot be done: then no actor is left.
        """
        self.pool.job = PoolJob(self.run, dict(self.settings))
        self.health = HealthMonitor()
        try:
            while not (self.is_finished if self._grace_ends is None else self._grace_over()):
                if time.monotonic() - self._ticked > TICK_S:
                    self._tick()
                try:
                    name, what, future = self.pool.inbox.get(timeout=TICK_S)
                except queue.Empty:
                    continue
                if member := self.pool.members.get(name):
                    self._answered(member, what, future)
            actors = self.get_status().actors
            self._close(list(self.pool.members.values()), whole=self.is_finished)
            if self.is_finished and self.crashes.kept:
                self.run.remove(self.run.path(SUSPECTS_FILE))
            last = replace(self.get_status(), actors=actors)
            self.progress(last)
            return last
        except BaseException:
            self.pool.kill_all()
            raise
        finally:
            self.health.stop()

    def get_status(self) -> Status:
        """What an operator sees."""
        members, found, job = self.pool.members.values(), self.worklist.counts, self.pool.job
        now, actors = time.monotonic(), list[ActorStatus]()
        for member in members:
            known, report = self.schedule.states.get(member.name), member.report
            state = "starting" if known is None else "draining" if known.leaving else "working"
            if (
                known is not None
                and known.held
                and now - known.last_report_at > 5 * known.report_interval_s
            ):
                state = "silent"
            one = ActorStatus(
                name=member.name,
                node=member.host,
                images=known.done if known else 0,
                in_flight=report.in_flight if report else 0,
                images_per_s=known.speed if known else 0.0,
                busy=report.counters.seconds / max(1e-9, report.seconds) if report else 0.0,
                state=state,
            )
            actors.append(one)
        oldest = [m.report.oldest for m in members if m.report and m.report.oldest]
        image, seconds = max(oldest, key=lambda one: one[1], default=(None, 0.0))
        # searches tell only their usual forwards: images that are done say what others will take,
        # and count for more the more they are
        usual, counters = found.forwards / max(1, found.missing_images), job.counters
        forwards = found.missing_images * (usual + counters.finished) / (1 + counters.images)
        return Status(
            images=found.missing_images,
            total_is_known=self.worklist.is_scanned,
            done=self.schedule.done,
            rows=found.missing_rows,
            rows_done=job.rows,
            failures=dict(job.failures),
            in_flight=sum(actor.in_flight for actor in actors),
            forwards=max(round(forwards), counters.forwards),
            counters=job.counters,
            actors=actors,
            slowest=image and ("/".join(self.worklist.get_shard_and_key(image)), seconds),
        )

    def _grace_over(self) -> bool:
        held = any(state.held for state in self.schedule.states.values())
        return self._grace_ends is not None and (not held or time.monotonic() > self._grace_ends)

    def _tick(self) -> None:
        """What is looked after again and again."""
        now = self._ticked = time.monotonic()
        members, schedule = self.pool.members, self.schedule
        self.check()
        schedule.expects_more_images = not self.worklist.is_scanned
        spans = self.take(self.worklist)
        for span in self.crashes.extract_suspects(spans) if self.crashes.before else spans:
            schedule.add_span(span)
        leaving = self.health.check()
        if self._grace_ends is None and self.stop.reason is not None:
            self._begin_grace(now)

        if self._grace_ends is None:  # more actors, while there are places and work for them
            at_work = sum(1 for state in schedule.states.values() if state.held)
            needed = at_work + schedule.waiting + len(schedule.suspects.groups)
            places = self._places - self._unfilled
            if (
                lacking := (places if schedule.expects_more_images else min(places, needed))
                - len(members)
            ) > 0:
                self.pool.add_members(lacking, now)
            starting = (member for member in members.values() if not member.is_ready)
            schedule.starting_actors = sum(
                now - member.started_at < COMING_S for member in starting
            )
            if not self._placed and now - self._started > self.cluster["placement_timeout_s"]:
                raise self._unplaced(now - self._started)

        longest = {name: one.report.longest_image_s for name, one in members.items() if one.report}
        for name in schedule.find_overdue_actors(longest, now):
            self._end_late(members[name], now)
        for member in list(members.values()):
            if member.node in leaving:
                self._leave(member, "its node is about to go")
            if member.is_ready and member.pending_call is None:
                self._call(member)
        self.progress(self.get_status())

    def _begin_grace(self, now: float) -> None:
        """Nobody gets anything more."""
        grace = self.cluster["grace_s"]
        logger.warning("%s: finishing what is under way, for %g s at most", self.stop.reason, grace)
        self._grace_ends = now + grace
        self.schedule.stopping = True
        for member in self.pool.members.values():
            self._leave(member)

    def _end_late(self, member: PoolActor, now: float) -> None:
        """Ray never notices a hung actor; ending it makes it a death like any other."""
        limit = self.cluster["image_deadline_s"]
        silent = now - self.schedule.states[member.name].last_report_at
        old = member.report.slow_images if member.report and silent < limit / 2 else None
        self._died(member, f"an image took longer than image_deadline_s={limit:g}", among=old)

    def _leave(self, member: PoolActor, reason: str = "") -> None:
        """A member finishes what it has begun, and no more."""
        if not member.is_ready or self.schedule.states[member.name].leaving:
            return
        if reason:
            logger.warning("a worker finishes and is replaced: %s", reason)
        self.schedule.states[member.name].leaving = True
        self.pool.call_actor(member, "drain")

    def _unplaced(self, waited_s: float) -> UsageError:
        needs = " or ".join(str(dict(group.resources)) for group in self.pool.layout.groups)
        return UsageError(
            f"no actor could be placed in {waited_s:.0f} s: the cluster lacks {needs}; lower "
            "cluster.actors, cluster.threads or add nodes"
        )

    def _call(self, member: PoolActor) -> None:
        """Give a member more and have it report, unless there is nothing to give or to hear of."""
        leases = list(
            self.worklist.build_leases(self.schedule.assign_images(member.name, time.monotonic()))
        )
        state = self.schedule.states[member.name]
        if state.held:
            low, patience_s = self.schedule.plan_next_report(member.name)
            member.pending_call = self.pool.call_actor(member, "exchange", leases, low, patience_s)
        elif state.leaving and self._grace_ends is None:
            self._close([member])  # a node that goes, before the run ends

    def _answered(self, member: PoolActor, what: str, future: Future) -> None:
        """A member has done what it was asked, could not, or is no more."""
        try:
            answer = future.result()
        except RayTaskError as error:
            self._refused(member, error.cause or error, at_work=what != "begin")
            return
        except RayError as error:  # whatever ended it, as a machine short of memory
            self._died(member, describe_actor_error(error), guilty="its node" not in str(error))
            return
        if what == "drain":
            self.schedule.take_back_images(member.name, answer)
            return
        if what == "begin":
            window, member.node, member.host = answer
            member.is_ready = self._placed = True
            self._early_deaths = 0
            self.schedule.starting_actors = max(0, self.schedule.starting_actors - 1)
            self.schedule.add_actor(member.name, window, time.monotonic())
        else:
            self.pool.record_report(member, answer)
            self.schedule.record_report(member.name, answer.done, time.monotonic())
            if answer.done:
                self._refusals.clear()
            if answer.commit_error is not None:
                self._refused(member, answer.commit_error)
                return
        self._call(member)

    def _refused(self, member: PoolActor, error: BaseException, *, at_work: bool = True) -> None:
        """The actor lives, but could not start or commit: the settings' fault, or the store's,
        which may pass, or its node's. Replaced, unless all actors have been for `cluster.tries`
        times, and no node is left whose actors have not."""
        reason = describe_actor_error(error)
        if isinstance(error, UsageError):
            raise UsageError(f"a worker cannot go on: {reason}") from None
        self._refusals[member.node] += 1
        often = self._refusals.total() >= self.cluster["tries"] * self._places
        others = {one.node for one in self.pool.members.values() if one.is_ready} - {
            *self._refusals
        }
        if not at_work or (often and not others):
            raise RunError(
                f"a worker cannot go on: {reason}; what is committed stays: mend it and run the "
                "same command again"
            ) from None
        logger.warning("a worker could not commit and is replaced: %s", reason)
        self._died(member, reason, guilty=False)

    def _died(
        self,
        member: PoolActor,
        reason: str,
        *,
        guilty: bool = True,
        among: Collection[Image] | None = None,
    ) -> None:
        """An actor is no more, or shall be; what it had under way goes back."""
        rows = self.pool.kill_member(member)
        if member.name in self.schedule.states:
            logger.info("a worker died: %s", reason)
            durable = self._durable(member.name, rows)
            poison = self.schedule.remove_actor(
                member.name, durable, blame_images=guilty, likely_culprits=among
            )
            if poison is not None:
                self._give_up(poison, reason)
            self.crashes.save()
            return
        self._early_deaths += 1
        if self._early_deaths >= self.cluster["tries"]:
            ready = sum(member.is_ready for member in self.pool.members.values())
            if not ready:
                raise RunError(f"workers cannot start: {reason}")
            self._unfilled += 1
            logger.warning("workers cannot start (%s); going on with %d", reason, ready)

    def _durable(self, name: str, rows: Collection[RowIdentity]) -> set[Image]:
        """Images of an actor that is no more which are done, by the rows that were found."""
        places = {row[:2] for row in rows}
        held = self.schedule.states[name].held if rows else ()
        theirs = [image for image in held if self.worklist.get_shard_and_key(image) in places]
        lacking = sum(len(self.worklist.get_missing_rows(image)) for image in theirs)
        durable = {image for image in theirs if self.worklist.mark_durable_rows(image, rows)}
        self.pool.job.rows += lacking - sum(
            len(self.worklist.get_missing_rows(image)) for image in theirs
        )
        return durable

    def _give_up(self, image: Image, reason: str) -> None:
        """Failed rows for an image that kills its workers."""
        said = f"its worker process died {self.cluster['tries']} times: {reason}"
        work, job = self.worklist.work, self.pool.job
        with translate_write_errors(self.run.out):
            writer = Writer(
                self.run, register_writer(self.run), build_provenance(self.settings, work)
            )
            rows = work.build_failed_rows(
                *self.worklist.get_shard_and_key(image), self.worklist.get_missing_rows(image), said
            )
            writer.stage(rows)
            writer.close()
        job.rows += len(rows)
        job.failures[said] += len(rows)

    def _close(self, members: list[PoolActor], *, whole: bool = False) -> None:
        """Members end in order; `whole`: so does the run."""
        for name, (done, rows) in self.pool.close_members(members, run_is_complete=whole).items():
            if name in self.schedule.states:
                self.schedule.record_report(name, done, time.monotonic())
                self.schedule.remove_actor(
                    name, self._durable(name, rows) if rows else (), blame_images=False
                )
