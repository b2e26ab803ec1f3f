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

from pipeline import RunError, UsageError
from pipeline.rows import RunDir, Writer
from pipeline.rows.writer import Identity, register
from pipeline.run.actors import ActorPool, PoolActor, reason_of
from pipeline.run.cluster import Health
from pipeline.run.lock import StopSignal
from pipeline.run.outcome import write_errors_named
from pipeline.run.progress import ActorStatus, Status
from pipeline.run.schedule import (
    Image,
    Schedule,
    Span,
    patience,
    watermark,
)
from pipeline.run.settings import ClusterSettings
from pipeline.run.worklist import CrashHistory, Worklist, expected
from pipeline.work import provenance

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
        take: Callable[[Worklist], list[Span]] = Worklist.take,
    ):
        """`check` raises where another holds the lock; `take`: what is found missing, in order."""
        self.settings, self.worklist, self.pool = settings, worklist, pool
        self.cluster: ClusterSettings = settings["cluster"]
        self.progress, self.check, self.stop, self.take = progress, check, stop, take
        self.run = RunDir(settings["out"], worklist.work.kind)
        tries, deadline = self.cluster["tries"], self.cluster["image_deadline_s"]
        self.schedule = Schedule(tries=tries, deadline_s=deadline)
        self.crashes = CrashHistory(self.run, self.schedule.suspects, worklist)
        self._started = time.monotonic()
        self._early_deaths = 0  # in a row, of actors that were never ready
        self._unfilled = 0  # places for actors that cannot start
        self._placed = any(member.up for member in pool.members.values())  # ever
        self._refusals = Counter[str]()  # by node, since the last commit
        self._ticked = 0.0
        self._grace_ends: float | None = None

    @property
    def finished(self) -> bool:
        """Every image is done or given up; not where shards are unread, which `take` tells."""
        whole = self.worklist.complete and self.worklist.trouble is None
        return whole and not self.worklist.spans and self.schedule.finished

    def evaluate(self) -> Status:
        """Run until everything is committed, or `stop` says so and the grace is over; how it was.

        Raises UsageError or RunError where it cannot be done: then no actor is left.
        """
        self.pool.serve(self.run, self.settings)
        self.health = Health()
        try:
            while not self._over():
                if time.monotonic() - self._ticked > TICK_S:
                    self._tick()
                try:
                    name, what, future = self.pool.inbox.get(timeout=TICK_S)
                except queue.Empty:
                    continue
                if member := self.pool.members.get(name):
                    self._answered(member, what, future)
            actors = self.status().actors
            self._close(list(self.pool.members.values()), whole=self.finished)
            if self.finished and self.crashes.kept:
                self.run.remove(self.run.path("suspects.json"))
            last = replace(self.status(), actors=actors)
            self.progress(last)
            return last
        except BaseException:
            self.pool.kill()
            raise
        finally:
            self.health.stop()

    def status(self) -> Status:
        """What an operator sees."""
        members, found, spent = self.pool.members.values(), self.worklist.found, self.pool.spent
        now, patient_s, actors = time.monotonic(), 5 * patience(len(members)), list[ActorStatus]()
        for member in members:
            known, report = self.schedule.states.get(member.name), member.report
            state = "starting" if known is None else "draining" if known.leaving else "working"
            if known is not None and known.held and now - known.heard > patient_s:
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
        return Status(
            images=found.missing_images,
            known=self.worklist.complete,
            done=self.schedule.done,
            failures=dict(spent.failures),
            in_flight=sum(actor.in_flight for actor in actors),
            forwards=expected(found, spent.counters),
            counters=spent.counters,
            actors=actors,
            slowest=image and ("/".join(self.worklist.place(image)), seconds),
        )

    def _over(self) -> bool:
        if self._grace_ends is None:
            return self.finished
        held = any(state.held for state in self.schedule.states.values())
        return not held or time.monotonic() > self._grace_ends

    def _tick(self) -> None:
        """What is looked after again and again."""
        now = self._ticked = time.monotonic()
        members = self.pool.members
        self.check()
        self.schedule.more = not self.worklist.complete
        spans = self.take(self.worklist)
        for span in self.crashes.without_suspects(spans) if self.crashes.before else spans:
            self.schedule.offer(span)
        leaving = self.health.check()
        if self._grace_ends is None and self.stop.reason is not None:
            grace = self.cluster["grace_s"]
            logger.warning(
                "%s: finishing what is under way, for %g s at most", self.stop.reason, grace
            )
            self._grace_ends = now + grace
            self.schedule.stopping = True
            for member in members.values():
                self._leave(member)
        if self._grace_ends is None:
            self._fill_places(now)

        # Ray never notices a hung actor; ending it makes it a death like any other
        longest = {name: one.report.longest for name, one in members.items() if one.report}
        for name in self.schedule.late(longest, now):
            limit = self.cluster["image_deadline_s"]
            report, silent = members[name].report, now - self.schedule.states[name].heard
            old = report.old if report and silent < limit / 2 else None
            reason = f"an image took longer than image_deadline_s={limit:g}"
            self._died(members[name], reason, among=old)

        for member in list(members.values()):
            if member.node in leaving:
                self._leave(member, "its node is about to go")
            if member.up and member.call is None:
                self._call(member)
        self.progress(self.status())

    def _leave(self, member: PoolActor, reason: str = "") -> None:
        """A member finishes what it has begun, and no more."""
        if not member.up or self.schedule.states[member.name].leaving:
            return
        if reason:
            logger.warning("a worker finishes and is replaced: %s", reason)
        self.schedule.states[member.name].leaving = True
        self.pool.ask(member, "drain")

    def _fill_places(self, now: float) -> None:
        """Start actors while there are places and work for them."""
        wanted = min(self.pool.plan.actors - self._unfilled, self.schedule.actors_needed)
        if (lacking := wanted - len(self.pool.members)) > 0:
            self.pool.start(lacking, now)
        starting = (member for member in self.pool.members.values() if not member.up)
        self.schedule.coming = sum(now - member.started_at < COMING_S for member in starting)
        waited = now - self._started
        if not self._placed and waited > self.cluster["placement_timeout_s"]:
            needs = " or ".join(str(dict(group.resources)) for group in self.pool.plan.groups)
            raise UsageError(
                f"no actor could be placed in {waited:.0f} s: the cluster lacks {needs}; lower "
                "cluster.actors, cluster.threads or add nodes"
            )

    def _call(self, member: PoolActor) -> None:
        """Give a member more and have it report, unless there is nothing to give or to hear of."""
        leases = list(self.worklist.leases(self.schedule.give(member.name, time.monotonic())))
        state = self.schedule.states[member.name]
        if state.held:
            low, patience_s = watermark(state), patience(len(self.pool.members))
            member.call = self.pool.ask(member, "exchange", leases, low, patience_s)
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
            self._died(member, reason_of(error), guilty="its node" not in str(error))
            return
        if what == "drain":
            self.schedule.returned(member.name, answer)
            return
        if what == "begin":
            window, member.node, member.host = answer
            member.up = self._placed = True
            self._early_deaths = 0
            self.schedule.coming = max(0, self.schedule.coming - 1)
            self.schedule.up(member.name, window, time.monotonic())
        else:
            self.pool.reported(member, answer)
            self.schedule.heard(member.name, answer.done, time.monotonic())
            if answer.done:
                self._refusals.clear()
            if answer.refused is not None:
                self._refused(member, answer.refused)
                return
        self._call(member)

    def _refused(self, member: PoolActor, error: BaseException, *, at_work: bool = True) -> None:
        """The actor lives, but could not start or commit: the settings' fault, or the store's,
        which may pass, or its node's. Replaced, unless all actors have been for `cluster.tries`
        times, and no node is left whose actors have not."""
        reason = reason_of(error)
        if isinstance(error, UsageError):
            raise UsageError(f"a worker cannot go on: {reason}") from None
        self._refusals[member.node] += 1
        often = self._refusals.total() >= self.cluster["tries"] * self.pool.plan.actors
        others = {one.node for one in self.pool.members.values() if one.up} - {*self._refusals}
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
        rows = self.pool.end(member)
        if member.name in self.schedule.states:
            logger.info("a worker died: %s", reason)
            poison = self._down(member.name, rows, guilty=guilty, among=among)
            if poison is not None:
                self._give_up(poison, reason)
            self.crashes.keep()
            return
        self._early_deaths += 1
        if self._early_deaths >= self.cluster["tries"]:
            ready = sum(member.up for member in self.pool.members.values())
            if not ready:
                raise RunError(f"workers cannot start: {reason}")
            self._unfilled += 1
            logger.warning("workers cannot start (%s); going on with %d", reason, ready)

    def _down(self, name: str, rows: Collection[Identity], **why: Any) -> Image | None:
        """An actor is no more, of whose images those are done whose rows were found. Returns the
        one to give up, if there is one (see `Schedule.down`)."""
        places = {row[:2] for row in rows}
        held = self.schedule.states[name].held if rows else ()
        theirs = [image for image in held if self.worklist.place(image) in places]
        lacking = sum(len(self.worklist.wanted(image)) for image in theirs)
        durable = {image for image in theirs if self.worklist.settle(image, rows)}
        self.pool.spent.rows += lacking - sum(len(self.worklist.wanted(image)) for image in theirs)
        return self.schedule.down(name, durable, **why)

    def _give_up(self, image: Image, reason: str) -> None:
        """Failed rows for an image that kills its workers."""
        said = f"its worker process died {self.cluster['tries']} times: {reason}"
        work, spent = self.worklist.work, self.pool.spent
        with write_errors_named(self.run.out):
            writer = Writer(self.run, register(self.run), provenance(self.settings, work))
            rows = work.failures(*self.worklist.place(image), self.worklist.wanted(image), said)
            writer.stage(rows)
            writer.close()
        spent.rows += len(rows)
        spent.failures[said] += len(rows)

    def _close(self, members: list[PoolActor], *, whole: bool = False) -> None:
        """Members end in order; `whole`: so does the run."""
        for name, (done, rows) in self.pool.close(members, whole=whole).items():
            if name in self.schedule.states:
                self.schedule.heard(name, done, time.monotonic())
                self._down(name, rows, guilty=False)
