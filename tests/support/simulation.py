"""A cluster in simulated time, with the real schedule and without Ray or waiting."""

import heapq
import itertools
import math
import time
from collections import deque
from dataclasses import dataclass, field

import numpy as np

from pixel_quorum.runtime.run.schedule import CrashBisection, Image, Schedule

SHARD_SIZE = 1000
LATENCY_S = 0.01
MESSAGE_S = 0.001
"""The driver's time per report (`python -m benchmarks.leases`). It handles one at a time."""


@dataclass
class SimulatedActor:
    """An actor that computes its images in order, `slowdown` times slower than normal."""

    name: str
    slowdown: float
    started_at: float
    queue: deque = field(default_factory=deque)  # (image, cost)
    head_started_at: float = 0.0  # The time at which the first image in the queue started.
    busy_s: float = 0.0
    has_pending_call: bool = False

    def advance(self, now: float) -> list[Image]:
        """Remove and return the images that are finished at this time."""
        done = []
        while self.queue and self.head_started_at + self.queue[0][1] <= now:
            image, cost = self.queue.popleft()
            self.head_started_at += cost
            self.busy_s += cost
            done.append(image)
        return done

    def put(self, now: float, images: list[tuple[Image, float]]) -> None:
        """Append images with their costs to the queue."""
        if not self.queue:
            self.head_started_at = now
        self.queue.extend(
            (i, cost * self.slowdown if cost >= 0 else math.inf) for i, cost in images
        )

    def predict_reply_time(self, now: float, low: int, timeout_s: float) -> float:
        """Return when an `exchange` returns: once an image is done and at most `low` are left."""
        end = self.head_started_at
        for i, (_, cost) in enumerate(self.queue):
            end += cost
            if end > now + timeout_s:
                break
            if len(self.queue) - i - 1 <= low:
                return max(now, end)
        return now + timeout_s


class SimulatedCluster:
    """A discrete-event simulation of actors that the real `Schedule` controls.

    `cost_n` holds the seconds of each image. An infinite cost hangs, and a negative cost kills the
    actor.
    """

    def __init__(
        self,
        cost_n: np.ndarray,
        *,
        actors: int,
        window: int,
        deadline_s: float = 600.0,
        kill_every_s: float | None = None,
        start_s: float = 30.0,
        stragglers: float = 0.0,
        seed: int = 0,
    ):
        self.cost_n, self.window, self.start_s = cost_n, window, start_s
        self.rng = np.random.default_rng(seed)
        self.schedule = Schedule(CrashBisection(3), deadline_s=deadline_s)
        self.actors: dict[str, SimulatedActor] = {}
        self.events: list = []
        self.count = itertools.count()
        self.stragglers, self.kill_every_s = stragglers, kill_every_s
        self.computed: dict[Image, int] = {}
        self.given_up: list[Image] = []
        self.deaths = 0
        self.lifetimes: list[tuple[float, float]] = []  # The start and the end of each actor.
        self.completions: list[tuple[float, float]] = []  # The finish time and cost of each image.
        self.driver_s = 0.0
        self.driver_free_at = 0.0  # The time at which the driver has handled all reports so far.
        self.schedule.add_images(divmod(i, SHARD_SIZE) for i in range(len(cost_n)))
        for _ in range(actors):
            self.call_at(self.rng.uniform(0, start_s), self._start)
        self.schedule.starting_actors = actors
        if kill_every_s:
            self.call_at(kill_every_s, self._kill_some)
        self.call_at(1.0, self._check_actors)

    def call_at(self, when: float, action, *args) -> None:
        """Schedule a call of `action(when, *args)`."""
        heapq.heappush(self.events, (when, next(self.count), action, args))

    def run(self) -> float:
        """Run the simulation, and return the time at which all images are done."""
        now = 0.0
        while self.events and not self.schedule.is_finished:
            now, _, action, args = heapq.heappop(self.events)
            action(now, *args)
        for actor in self.actors.values():
            self.lifetimes.append((actor.started_at, now))
        return now

    def compute_utilisation(self, until: float) -> float:
        """Return the fraction of the actors' lifetime up to this time that they spent working."""
        lifetime_s = sum(
            max(0.0, min(ended_at, until) - started_at) for started_at, ended_at in self.lifetimes
        )
        return sum(s for when, s in self.completions if when <= until) / lifetime_s

    def _start(self, now: float) -> None:
        """Add a ready actor and give it images."""
        name = f"a{next(self.count)}"
        slowdown = 5.0 if self.rng.random() < self.stragglers else 1.0
        actor = self.actors[name] = SimulatedActor(name, slowdown, now)
        self.schedule.starting_actors = max(0, self.schedule.starting_actors - 1)
        self.schedule.add_actor(name, self.window, now)
        self._call(now, actor)

    def _call(self, now: float, actor: SimulatedActor) -> None:
        """Top up an actor's queue and schedule its next report."""
        started_at = time.perf_counter()
        images = self.schedule.assign_images(actor.name, now)
        state = self.schedule.states[actor.name]
        self.driver_s += time.perf_counter() - started_at
        actor.put(now, [(i, self._get_cost(i)) for i in images])
        actor.has_pending_call = bool(state.held)
        if not actor.has_pending_call:
            return
        self._schedule_crash(now, actor)
        due = actor.predict_reply_time(now, *self.schedule.plan_next_report(actor.name))
        self.call_at(due + LATENCY_S, self._queue_report, actor.name)

    def _queue_report(self, now: float, name: str) -> None:
        """Queue a report at the driver."""
        self.driver_free_at = max(now, self.driver_free_at) + MESSAGE_S
        self.call_at(self.driver_free_at, self._handle_report, name)

    def _handle_report(self, now: float, name: str) -> None:
        """Let the driver handle an actor's report."""
        actor = self.actors.get(name)
        if actor is None:
            return
        done = actor.advance(now)
        self._record_finished(now, actor, done)
        started_at = time.perf_counter()
        self.schedule.record_report(name, done, now)
        self.driver_s += time.perf_counter() - started_at
        self._call(now, actor)

    def _record_finished(self, now: float, actor: SimulatedActor, done: list[Image]) -> None:
        """Record finished images."""
        for image in done:
            self.computed[image] = self.computed.get(image, 0) + 1
            self.completions.append((now, self._get_cost(image) * actor.slowdown))

    def _get_cost(self, image: Image) -> float:
        """Return the cost of an image."""
        return float(self.cost_n[image[0] * SHARD_SIZE + image[1]])

    def _schedule_crash(self, now: float, actor: SimulatedActor) -> None:
        """Schedule the actor's death if a crashing image is in its window."""
        end = max(now, actor.head_started_at)
        for image, cost in itertools.islice(actor.queue, self.window):
            if self._get_cost(image) < 0:
                self.call_at(end + 0.01, self._kill_actor, actor.name)
                return
            end += cost

    def _kill_actor(self, now: float, name: str, likely_culprits: tuple[Image, ...] = ()) -> None:
        """Kill an actor and schedule its replacement."""
        actor = self.actors.pop(name, None)
        if actor is None:
            return
        self.deaths += 1
        durable = actor.advance(now)
        self._record_finished(now, actor, durable)
        self.lifetimes.append((actor.started_at, now))
        given_up = self.schedule.remove_actor(
            name, durable, blame_images=True, likely_culprits=likely_culprits
        )
        self.given_up += [] if given_up is None else [given_up]
        self.schedule.starting_actors += 1
        self.call_at(now + self.start_s, self._start)

    def _kill_some(self, now: float) -> None:
        """Kill 1% of the actors at random, and schedule the next such event."""
        names = list(self.actors)
        for i in self.rng.choice(len(names), max(1, len(names) // 100), replace=False):
            self._kill_actor(now, names[i])
        self.call_at(now + self.kill_every_s, self._kill_some)

    def _check_actors(self, now: float) -> None:
        """Do the driver's periodic work: kill hung actors and call idle actors."""
        oldest = {
            a.name: now - max(a.head_started_at, a.started_at)
            for a in self.actors.values()
            if a.queue and a.head_started_at < now
        }
        silence_s = {
            name: now - state.last_report_at for name, state in self.schedule.states.items()
        }
        oldest = {name: max(0.0, s - silence_s[name]) for name, s in oldest.items()}
        for name in self.schedule.find_overdue_actors(oldest, now):
            self._kill_actor(now, name, (self.actors[name].queue[0][0],))
        for actor in list(self.actors.values()):
            if not actor.has_pending_call:
                self._call(now, actor)
        self.call_at(now + 1.0, self._check_actors)


def draw_costs(n: int, crashing: list[int], hanging: list[int]) -> np.ndarray:
    """Draw the seconds of each image, with a mean of 1 and a long tail."""
    cost_n = np.random.default_rng(0).lognormal(-0.5, 1.0, n)
    cost_n[crashing], cost_n[hanging] = -1, np.inf
    return cost_n
