"""A fake actor pool without processes, for the tests of the driver."""

import queue
from unittest.mock import Mock

from pixel_quorum.runtime.run.workers.placement import ActorGroup, ActorLayout
from pixel_quorum.runtime.run.workers.pool import PoolActor, PoolJob, WorkerPool


class FakeActorPool:
    """Replaces `WorkerPool`. Its actors record their calls and never answer by themselves.

    Attributes:
        assigned_positions: The positions of the images that each actor has received.
        durable_rows: The rows that are recovered when an actor ends. A test sets them.
        last_reported_images: The images that an actor reports when it is closed. A test sets them.
        killed: The names of the killed actors.
        closed: The names of the closed actors.
        drained: The names of the actors that were asked to drain.
    """

    def __init__(self, actors: int = 1, shared_gpus: int = 0):
        resources = {"num_gpus": shared_gpus / actors} if shared_gpus else {}
        group = ActorGroup(actors=actors, resources=resources)
        self.layout = ActorLayout(groups=(group,), threads=1, divides_gpus=shared_gpus > 0)
        self.idle: list = []
        self.members: dict[str, PoolActor] = {}
        self.inbox: queue.SimpleQueue = queue.SimpleQueue()
        self.job = PoolJob(Mock(), {}, Mock())
        self.assigned_positions: dict[str, list[int]] = {}
        self.durable_rows: dict[str, set] = {}
        self.last_reported_images: dict[str, list] = {}
        self.killed: list[str] = []
        self.closed: list[str] = []
        self.drained: list[str] = []
        self._names = iter("abcdefghijklmnopqrstuvwxyz")

    def add_members(self, count, now):
        for name in [next(self._names) for _ in range(count)]:
            self.members[name] = PoolActor(name, Mock(), self.layout.groups[0], now)
            self.assigned_positions[name] = []

    def call_actor(self, member, method, leases=(), low_watermark=0, timeout_s=0.0):
        if method == "drain":
            self.drained.append(member.name)
        self.assigned_positions[member.name] += [lease.image[1] for lease in leases]
        return object()

    can_replace_hung_workers = True
    wait_for_answer = WorkerPool.wait_for_answer
    watch_cluster = WorkerPool.watch_cluster
    record_report = WorkerPool.record_report
    change_layout = WorkerPool.change_layout
    stop_sharing_gpus = WorkerPool.stop_sharing_gpus

    def kill_member(self, member):
        del self.members[member.name]
        self.killed.append(member.name)
        return self.durable_rows.get(member.name, set())

    def close_members(self, members, *, run_is_complete):
        for member in members:
            del self.members[member.name]
            self.closed.append(member.name)
        return {
            member.name: (
                self.last_reported_images.get(member.name, []),
                self.durable_rows.get(member.name, set()),
            )
            for member in members
        }

    def kill_all(self):
        self.members.clear()
