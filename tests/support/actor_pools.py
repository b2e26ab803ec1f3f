"""Actors without processes, for tests of the driver."""

import queue
from unittest.mock import Mock

from pipeline.run.actors import ActorPool, PoolActor, PoolJob
from pipeline.run.cluster import ActorGroup, ActorLayout

GROUP = ActorGroup(actors=2, resources={})


class Crew:
    """Actors that remember what they were given, and say what they are told to."""

    def __init__(self, actors: int = 1):
        group = ActorGroup(actors=actors, resources={})
        self.plan = ActorLayout(groups=(group,), threads=1)
        self.members: dict[str, PoolActor] = {}
        self.inbox: queue.SimpleQueue = queue.SimpleQueue()
        self.job = PoolJob(Mock(), {})
        self.given: dict[str, list[int]] = {}
        self.durable: dict[str, set] = {}
        self.told: dict[str, list] = {}
        self.ended: list[str] = []
        self.closed: list[str] = []
        self.drained: list[str] = []
        self._names = iter("abcdefghijklmnopqrstuvwxyz")

    def start(self, count, now):
        for name in [next(self._names) for _ in range(count)]:
            self.members[name] = PoolActor(name, Mock(), GROUP, now)
            self.given[name] = []

    def ask(self, member, what, leases=(), low=0, patience_s=0.0):
        if what == "drain":
            self.drained.append(member.name)
        self.given[member.name] += [lease.image[1] for lease in leases]
        return object()

    reported = ActorPool.record_report

    def end(self, member):
        del self.members[member.name]
        self.ended.append(member.name)
        return self.durable.get(member.name, set())

    def close(self, members, *, whole):
        for member in members:
            del self.members[member.name]
            self.closed.append(member.name)
        return {
            m.name: (self.told.get(m.name, []), self.durable.get(m.name, set())) for m in members
        }

    def kill(self):
        self.members.clear()
