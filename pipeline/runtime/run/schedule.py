"""Decide which actor computes which images, and what happens when an actor dies.

This module uses neither Ray nor a clock. The caller passes in events with their times and gets
decisions back.

An actor holds its images in the order in which they were assigned. Only the first `window` of them
can be in flight. The others wait in the actor's queue, so that the actor never waits for the
driver. An actor may hold its window plus the images that it computes in `PREFETCH_S` at its
measured speed. It never holds more than its share of the remaining images, in proportion to its
speed. Assignments are therefore large at first and shrink to one or two images at the end, so that
no actor is idle while another has a queue (guided self-scheduling; Polychronopoulos and Kuck,
1987).
"""

import math
from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ...core.counters import Counters
from ...core.storage import PartRef
from ...data import SampleRef

Image = tuple[int, int]
"""An image as the number of its shard in the worklist and its position in that shard's index."""
PREFETCH_S = 20.0
"""The seconds of work that an actor holds in its queue."""
MIN_LARGE_WINDOW = 32
"""An actor that needs this many images to fill its batches takes its last share all at once."""
REPORT_INTERVAL_S = 2.0
MAX_REPORTS_PER_S = 500
"""The reports that a driver can handle in total. With many actors, each one reports less often."""
MIN_SPEED_INTERVAL_S = 1.0
"""The shortest interval over which an actor's speed is measured."""
SPEED_DECAY_S = 60.0
"""The time constant with which old measurements lose their weight in an actor's speed."""


class Lease(NamedTuple):
    """The assignment of one image to a worker, with everything that the worker needs for it.

    Attributes:
        image: The identifier with which the worker reports the image as done.
        ref: The location of the image's bytes.
        missing_rows: The (method, variant) of each row to compute.
        orders: For rows whose order is already stored, the part that holds the order.
    """

    image: Image
    ref: SampleRef
    missing_rows: Sequence[tuple[str, Any]]
    orders: Mapping[tuple[str, Any], PartRef] = {}


@dataclass(frozen=True, kw_only=True)
class ActorReport:
    """A worker's progress since its previous report.

    Attributes:
        done: The images whose rows have become durable.
        rows: The number of those rows.
        failures: The number of those rows that failed, for each error message.
        oldest: The image that has been in flight longest and its seconds in flight, or None.
        longest_image_s: The most time that any image in flight has used. The time of a shared
            engine is divided among its images.
        slow_images: The images in flight that have used more than half of the deadline.
        counters: The engine's total work in this run.
        seconds: The wall time since the worker became ready.
        sealed: The number of the writer's last claim. Rows of later claims are not reported yet.
        commit_error: The error with which the store refused rows, if any.
        window: The number of images that can be in flight until the next report, if it is known.
        gpu: A name of the worker's GPU that is unique in the cluster, or "" on a CPU.
        gpu_busy: In the last report, the busy share of that GPU by its own counter, if it has one.
        step_problem: In the last report, why the worker had no compiled step although others had.
        output: The lines that the user's code has printed in another process.
        patches: In the last report, the patches by which that code has falsified the gradients.
    """

    done: list[Image]
    rows: int = 0
    failures: Mapping[str, int]
    in_flight: int = 0
    oldest: tuple[Image, float] | None = None
    longest_image_s: float = 0.0
    slow_images: Sequence[Image] = ()
    counters: Counters
    seconds: float
    sealed: int = 0
    commit_error: Exception | None = None
    window: int | None = None
    gpu: str = ""
    gpu_busy: float | None = None
    step_problem: str = ""
    output: str = ""
    patches: Sequence[str] = ()


@dataclass
class ActorState:
    """The schedule's view of one actor.

    Attributes:
        window: The number of images that the actor can have in flight.
        held: The images that are assigned to the actor and not done, as an ordered set.
        speed: The actor's images per second, or 0 until that is measured.
        report_interval_s: The longest time that the actor may wait before it reports.
        holds_suspects: Whether the held images are a group from `CrashBisection`.
        leaving: Whether the actor is about to end, and so gets no more images.
        speed_updated_at: The time of the last speed measurement.
        done_since_update: The number of images that the actor has finished since then.
        measured_s: The time that `speed` is based on, with older intervals discounted.
    """

    window: int
    last_report_at: float
    held: dict[Image, None] = field(default_factory=dict)
    done: int = 0
    speed: float = 0.0
    report_interval_s: float = REPORT_INTERVAL_S
    holds_suspects: bool = False
    leaving: bool = False
    speed_updated_at: float = 0.0
    done_since_update: int = 0
    measured_s: float = 0.0

    def record_done(self, n_images: int, now: float) -> None:
        """Count finished images and update the moving average of the speed.

        Measurements are weighted by their duration, not per report. Images that share batches
        finish together, and such a burst must not count as a high speed.
        """
        self.done += n_images
        self.done_since_update += n_images
        elapsed_s = now - self.speed_updated_at
        if elapsed_s >= MIN_SPEED_INTERVAL_S and self.done_since_update:
            self.measured_s = self.measured_s * math.exp(-elapsed_s / SPEED_DECAY_S) + elapsed_s
            self.speed += (self.done_since_update - self.speed * elapsed_s) / self.measured_s
            self.speed_updated_at = now
            self.done_since_update = 0


@dataclass
class CrashBisection:
    """Finds an image that crashes its actors, by bisection.

    The images that a dead actor had in flight are suspects. They go to one idle actor as a group.
    If that actor dies too, the group is halved, until the culprit is alone. An image is given up
    after it has killed `tries` actors alone. One culprit among n images costs at most
    2 + log2(n) + tries actors, and no other image is lost.

    Attributes:
        tries: The number of deaths after which an image is given up.
        deaths: For each image, the number of actors that died while it was their only suspect.
        groups: The groups of suspects that wait for an idle actor.
    """

    tries: int
    deaths: Counter[Image] = field(default_factory=Counter)
    groups: deque[Sequence[Image]] = field(default_factory=deque)

    def add(self, images: Sequence[Image], deaths: int = 0) -> None:
        """Queue a group of suspects without counting a new death.

        For a group of one image, `deaths` counts the actors that it has killed so far.
        """
        if not images:
            return
        self.groups.append(images)
        if deaths:
            self.deaths[images[0]] = deaths

    def record_death(self, images: Sequence[Image], *, suspect: bool) -> Image | None:
        """Queue the images that a dead actor had in flight, and narrow down the culprit.

        Args:
            images: The images in flight whose rows were not durable.
            suspect: Whether the actor had received them as a group of suspects. If so, the group is
                halved.

        Returns:
            The image to give up, or None if no image has reached `tries` deaths.
        """
        if not images:
            return None
        if len(images) == 1:
            (image,) = images
            self.deaths[image] += 1
            if self.deaths[image] >= self.tries:
                return image
            self.groups.append(images)
        elif suspect:
            half = len(images) // 2
            self.groups.extend([images[:half], images[half:]])
        else:
            self.groups.append(images)
        return None


@dataclass(eq=False)
class Schedule:
    """Assigns images to actors until every image is done or given up.

    Attributes:
        deadline_s: The time after which an image counts as hung.
        states: The state of each ready actor, by name.
        done: The number of images that are done or given up.
        starting_actors: The number of actors that will be ready soon.
        stopping: Whether the run is stopping, so that no more images are assigned.
    """

    suspects: CrashBisection
    deadline_s: float
    states: dict[str, ActorState] = field(default_factory=dict)
    done: int = 0
    starting_actors: int = 0
    stopping: bool = False
    _queue: deque[Image] = field(default_factory=deque)
    # Running totals over `states`, which keep the cost of a report independent of the actor count.
    _total_held: int = 0
    _total_speed: float = 0.0
    _n_measured_actors: int = 0

    @property
    def waiting(self) -> int:
        """The number of unassigned images, without the suspects."""
        return len(self._queue)

    @property
    def is_finished(self) -> bool:
        """Whether every image that was added so far is done or given up."""
        return not (self.waiting or self.suspects.groups or self._total_held)

    def count_needed_actors(self) -> int:
        """Return the largest number of actors that the remaining images could keep busy."""
        n_busy = sum(1 for state in self.states.values() if state.held)
        return n_busy + self.waiting + len(self.suspects.groups)

    def add_images(self, images: Iterable[Image]) -> None:
        """Add images to the end of the queue."""
        self._queue.extend(images)

    def add_actor(self, actor: str, window: int, now: float) -> None:
        """Register a ready actor that can have `window` images in flight."""
        self.states[actor] = ActorState(window=window, last_report_at=now, speed_updated_at=now)

    def take_back_images(self, actor: str, images: Collection[Image]) -> None:
        """Put the images that a leaving actor has not started back into the queue."""
        held = self.states[actor].held
        returned = [image for image in images if image in held]
        for image in returned:
            del held[image]
        self._total_held -= len(returned)
        self._requeue(returned)

    def assign_images(self, actor: str, now: float) -> list[Image]:
        """Top up an actor's queue. An idle actor gets a group of suspects first, and nothing else.

        The result holds the newly assigned images.
        """
        state = self.states[actor]
        if not state.held:
            state.last_report_at = now  # An idle actor has nothing to report, so it is not late.
        if self.stopping or state.leaving or (state.holds_suspects and state.held):
            return []
        state.holds_suspects = bool(self.suspects.groups) and not state.held
        if state.holds_suspects:
            images = list(self.suspects.groups.popleft())
        else:
            n_wanted = self._compute_target_level(state) - len(state.held)
            images = [self._queue.popleft() for _ in range(min(self.waiting, n_wanted))]
        self._total_held += len(images)
        state.held.update(dict.fromkeys(images))
        return images

    def plan_next_report(self, actor: str) -> tuple[int, float]:
        """Decide when an actor should report next, so that it never runs out of images.

        Returns:
            A number of images and a timeout in seconds. The actor reports as soon as it has only
            that many images left, or when the timeout has passed.
        """
        state = self.states[actor]
        n_actors = len(self.states) + self.starting_actors
        state.report_interval_s = max(REPORT_INTERVAL_S, n_actors / MAX_REPORTS_PER_S)
        low_watermark = min(len(state.held) - 1, state.window + int(state.speed * PREFETCH_S / 2))
        return low_watermark, state.report_interval_s

    def record_report(self, actor: str, done: Collection[Image], now: float) -> None:
        """Record that an actor is alive and has finished some images, and update its speed.

        Images that the actor does not hold are ignored.
        """
        state = self.states[actor]
        state.last_report_at = now
        n_held_before = len(state.held)
        for image in done:
            state.held.pop(image, None)
        n_done = n_held_before - len(state.held)
        self._total_held -= n_done
        self.done += n_done
        previous_speed = state.speed
        state.record_done(n_done, now)
        self._total_speed += state.speed - previous_speed
        self._n_measured_actors += bool(state.speed) - bool(previous_speed)

    def remove_actor(
        self,
        actor: str,
        durable: Collection[Image],
        *,
        blame_images: bool,
        likely_culprits: Collection[Image] | None = None,
    ) -> Image | None:
        """Remove an actor that has ended, and requeue its unfinished images.

        Args:
            actor: The actor's name.
            durable: Its images whose rows are durable, whether or not it has reported them.
            blame_images: Whether an image may have killed the actor. This is False if the store,
                the node or the driver ended it.
            likely_culprits: If known, the only images to suspect. By default, all images in flight
                become suspects.

        Returns:
            An image that has killed too many actors and must be given up, or None.
        """
        state = self.states.pop(actor)
        self._total_held -= len(state.held)
        self._total_speed -= state.speed
        self._n_measured_actors -= bool(state.speed)
        lost = [image for image in state.held if image not in durable]
        self.done += len(state.held) - len(lost)
        if not lost:
            return None
        if not blame_images and not state.holds_suspects:
            suspects = []
            innocent = lost
        elif likely_culprits and not state.holds_suspects:
            suspects = [image for image in lost if image in likely_culprits]
            innocent = [image for image in lost if image not in likely_culprits]
        else:
            suspects = lost[: state.window]
            innocent = lost[state.window :]
        self._requeue(innocent)
        if not blame_images:
            self.suspects.add(suspects)
            return None
        given_up = self.suspects.record_death(suspects, suspect=state.holds_suspects)
        if given_up is not None:
            self.done += 1
        return given_up

    def find_overdue_actors(self, longest_image_s: dict[str, float], now: float) -> list[str]:
        """Find the actors that seem to hang, because an image has exceeded the deadline.

        The time since an actor's last report counts towards the deadline. Idle actors never hang.
        `longest_image_s` is the time that each actor's slowest image had used at its last report.
        """
        return [
            name
            for name, state in self.states.items()
            if state.held
            and now - state.last_report_at + longest_image_s.get(name, 0.0) > self.deadline_s
        ]

    def _compute_target_level(self, state: ActorState) -> int:
        """Return how many images an actor should hold now, in flight and in its queue together."""
        level = state.window + math.ceil(state.speed * PREFETCH_S)
        # Actors without a measured speed are assumed to be as fast as the average.
        n_measured = self._n_measured_actors
        n_unmeasured = len(self.states) - n_measured + self.starting_actors
        mean_speed = self._total_speed / n_measured if n_measured else 1.0
        fraction = (state.speed or mean_speed) / (self._total_speed + mean_speed * n_unmeasured)
        level = min(level, math.ceil(self.waiting * fraction))
        n_in_flight = min(state.window, int((self.waiting + self._total_held) * fraction))
        return max(level, n_in_flight if n_in_flight >= MIN_LARGE_WINDOW else 1)

    def _requeue(self, images: Sequence[Image]) -> None:
        """Put images at the front of the queue, so that early images also finish early."""
        self._queue.extendleft(reversed(images))
