"""Decide which actor computes which images, and what happens when one dies.

No Ray and no clock: events go in with the seconds at which they happened, and what is to be done
comes out. An actor holds images in the order given; only the first `window` of them can be under
way, the others wait beside it so that it never waits for the driver.

What an actor may hold is its window and what it computes in AHEAD_S, as measured, but never more
than its share, by speed, of all that is left: slices are large first and single images at the tail
(guided self-scheduling; Polychronopoulos and Kuck, 1987), so that nobody is idle while others have
a queue.
"""

import math
from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pipeline.counters import Counters
from pipeline.data import SampleRef
from pipeline.storage import PartRef

Image = tuple[int, int]
"""Number of a shard, and a place in its index."""
PREFETCH_S = 20.0
REPORT_INTERVAL_S = 2.0
REPORTS_PER_S = 500
"""What a driver can hear in all: of many actors, each reports less often."""
SETTLED_S, MEMORY_S = 1.0, 60.0
"""Speeds are measured over at least so long, and forget what is much older than that."""


class Span(NamedTuple):
    """Neighbours in a shard: places from `start` up to `stop`."""

    shard: int
    start: int
    stop: int

    def list_images(self) -> list[Image]:
        """Each."""
        return [(self.shard, place) for place in range(self.start, self.stop)]


class Lease(NamedTuple):
    """An image and the rows that it lacks; `orders`: the parts that hold the order of some."""

    image: Image
    ref: SampleRef
    wanted: Sequence[tuple[str, Any]]
    orders: Mapping[tuple[str, Any], PartRef] = {}


@dataclass(frozen=True, kw_only=True)
class ActorReport:
    """What has become of a worker's images since it reported last.

    `done`: images that are durable now; `rows`: how many they have, and `failures` those of them
    that failed, by reason; `in_flight`, `oldest`: images under way, the one that takes longest and
    for how many seconds; `longest`: the most seconds that one has taken, those of a shared engine
    shared out; `old`: those that have taken more than half of the deadline;
    `counters`: what the engine has spent in all, in `seconds` since it was ready;
    `sealed`: the last claim, by number; `refused`: why rows could not be committed.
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


@dataclass
class ActorState:
    """What is known of one actor. Speed is in images a second."""

    window: int
    last_report_at: float
    held: dict[Image, None] = field(default_factory=dict)
    done: int = 0
    speed: float = 0.0
    report_interval_s: float = REPORT_INTERVAL_S
    suspect: bool = False
    leaving: bool = False  # it gets nothing more
    since: float = 0.0
    """When its speed was measured last, and images `lately` done, after that."""
    lately: int = 0
    measured_s: float = 0.0
    """Seconds that its speed rests on."""


@dataclass
class CrashBisection:
    """Finds the image that kills its actors. What a dead one had in flight are suspects, of which
    perhaps one is poison. They go back together to one idle actor; if that dies too they are
    halved, until the poison is alone; alone it is given up after `tries` deaths. One poison among n
    costs at most 2 + log2(n) + tries deaths, and no other image is lost."""

    tries: int
    deaths: Counter[Image] = field(default_factory=Counter)
    """Of each image, while it was alone in flight."""
    groups: deque[Sequence[Image]] = field(default_factory=deque)
    """Those that wait for an idle actor."""

    def add(self, images: Sequence[Image], deaths: int = 0) -> None:
        """A group that waits; `deaths`: of a single image so far."""
        if not images:
            return
        self.groups.append(images)
        if deaths:
            self.deaths[images[0]] = deaths

    def record_death(self, images: Sequence[Image], *, suspect: bool) -> Image | None:
        """Take back what a dead actor had in flight; `suspect` if it was given as a group.

        Returns the image to give up, if there is one.
        """
        if not images:  # all were durable
            return None
        if len(images) == 1:
            (image,) = images
            self.deaths[image] += 1
            if self.deaths[image] >= self.tries:
                return image
            self.groups.append(images)
        elif suspect:
            half = len(images) // 2
            self.groups += images[:half], images[half:]
        else:
            self.groups.append(images)
        return None


@dataclass(eq=False)
class Schedule:
    """Gives images to actors until each is done or given up."""

    suspects: CrashBisection
    deadline_s: float
    states: dict[str, ActorState] = field(default_factory=dict)
    waiting: int = 0
    done: int = 0
    expects_more_images: bool = False  # whether images will be offered, nobody knows how many
    starting_actors: int = 0  # actors that will be up soon
    stopping: bool = False  # nobody gets anything more
    _todo: deque[Span] = field(default_factory=deque)
    _held: int = 0  # by all states
    _speed: float = 0.0  # of all states
    _measured: int = 0  # states whose speed is known

    @property
    def is_finished(self) -> bool:
        """Nothing waits and nothing is under way, of all that was offered."""
        return not (self.waiting or self.suspects.groups or self._held)

    def add_span(self, span: Span) -> None:
        """More to do."""
        self._todo.append(span)
        self.waiting += span.stop - span.start

    def add_actor(self, actor: str, window: int, now: float) -> None:
        """An actor is ready for work, of which `window` images can be under way."""
        self.states[actor] = ActorState(window=window, last_report_at=now, since=now)

    def take_back_images(self, actor: str, images: Collection[Image]) -> None:
        """What an actor that leaves has not begun, by its own account, goes to others."""
        held = self.states[actor].held
        back = [image for image in images if image in held]
        for image in back:
            del held[image]
        self._held -= len(back)
        self._return(back)

    def assign_images(self, actor: str, now: float) -> list[Span]:
        """What an actor is to have besides what it holds, perhaps nothing."""
        state = self.states[actor]
        if not state.held:
            state.last_report_at = now  # it had nothing to tell, however long
        if self.stopping or state.leaving or (state.suspect and state.held):
            return []
        state.suspect = bool(self.suspects.groups) and not state.held
        if state.suspect:
            taken = _spans(self.suspects.groups.popleft())
        else:
            unmeasured = len(self.states) - self._measured + self.starting_actors
            mean = self._speed / self._measured if self._measured else 1.0
            share = (state.speed or mean) / (self._speed + mean * unmeasured)
            level = state.window + math.ceil(state.speed * PREFETCH_S)  # what it should hold now
            if not self.expects_more_images:
                level = max(1, min(level, math.ceil(self.waiting * share)))
            taken, count = list[Span](), min(self.waiting, level - len(state.held))
            while count > 0:
                span = self._todo.popleft()
                stop = min(span.stop, span.start + count)
                if stop < span.stop:
                    self._todo.appendleft(span._replace(start=stop))
                taken.append(span._replace(stop=stop))
                count -= stop - span.start
                self.waiting -= stop - span.start
        images = [(shard, place) for shard, start, stop in taken for place in range(start, stop)]
        self._held += len(images)
        state.held.update(dict.fromkeys(images))
        return taken

    def plan_next_report(self, actor: str) -> tuple[int, float]:
        """When an actor is to report: with so many images left, so that it never waits for more, or
        else after so many seconds."""
        state = self.states[actor]
        state.report_interval_s = max(
            REPORT_INTERVAL_S, (len(self.states) + self.starting_actors) / REPORTS_PER_S
        )
        low = min(len(state.held) - 1, state.window + int(state.speed * PREFETCH_S / 2))
        return low, state.report_interval_s

    def record_report(self, actor: str, done: Collection[Image], now: float) -> None:
        """An actor has made these images durable, and is alive."""
        state = self.states[actor]
        state.last_report_at = now
        before, held = state.speed, len(state.held)
        for image in done:
            state.held.pop(image, None)
        known = held - len(state.held)
        self._held -= known
        self.done += known
        state.done += known
        state.lately += known
        if (past := now - state.since) >= SETTLED_S and state.lately:
            # by time, not by report: images that share batches end together, which is no speed
            state.measured_s = state.measured_s * math.exp(-past / MEMORY_S) + past
            state.speed += (state.lately - before * past) / state.measured_s
            state.since, state.lately = now, 0
        self._speed += state.speed - before
        self._measured += bool(state.speed) - bool(before)

    def remove_actor(
        self,
        actor: str,
        durable: Collection[Image],
        *,
        blame_images: bool,
        likely_culprits: Collection[Image] | None = None,
    ) -> Image | None:
        """An actor is no more; `durable`: images of it that are, told of or not. `guilty`: an image
        may have killed it, one of `among` where it is known so well, rather than a store, a node or
        the driver. Returns the image to give up, if there is one."""
        state = self.states.pop(actor)
        self._held -= len(state.held)
        self._speed -= state.speed
        self._measured -= bool(state.speed)
        lost = [image for image in state.held if image not in durable]
        self.done += len(state.held) - len(lost)
        if not lost:
            return None
        if not blame_images and not state.suspect:
            begun, rest = [], lost
        elif likely_culprits and not state.suspect:
            begun = [image for image in lost if image in likely_culprits]
            rest = [image for image in lost if image not in likely_culprits]
        else:
            begun, rest = lost[: state.window], lost[state.window :]
        self._return(rest)
        if not blame_images:
            self.suspects.add(begun)
            return None
        given_up = self.suspects.record_death(begun, suspect=state.suspect)
        self.done += given_up is not None
        return given_up

    def find_overdue_actors(self, longest: dict[str, float], now: float) -> list[str]:
        """Actors to end: silent, or with an image under way, longer than the deadline. `longest`:
        the most seconds that an image of each had taken when it was last heard of."""
        return [
            name
            for name, state in self.states.items()
            if state.held and now - state.last_report_at + longest.get(name, 0.0) > self.deadline_s
        ]

    def _return(self, images: Sequence[Image]) -> None:
        """To the front: whatever was begun first ends first."""
        for span in reversed(_spans(images)):
            self._todo.appendleft(span)
        self.waiting += len(images)


def _spans(images: Sequence[Image]) -> list[Span]:
    found: list[Span] = []
    for shard, place in images:
        if found and (found[-1].shard, found[-1].stop) == (shard, place):
            found[-1] = found[-1]._replace(stop=place + 1)
        else:
            found.append(Span(shard, place, place + 1))
    return found
