"""Start or join Ray, lay out actors by its resources, watch its health.

An embedded Ray has no more than one run needs. What a cluster needs Ray starts one after another
and waits for it: a dashboard, an autoscaler, agents, somebody who hands logs on, workers for tasks
that never come. Each is a Python process, and together they take longer than PyTorch.
"""

import atexit
import logging
import math
import os
import re
import shlex
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import ray
from ray import _raylet
from ray._private import services, state, utils, worker
from ray._private.node import Node
from ray.job_config import JobConfig
from ray.util.client import ray as client

from pipeline.errors import UsageError
from pipeline.run.lock import ClusterLostError
from pipeline.run.settings import WORKER_ENVIRONMENT, ClusterSettings
from pipeline.system.credentials import read_ray_token
from pipeline.system.error_messages import format_one_line
from pipeline.system.files import is_writable

logger = logging.getLogger(__name__)

MAX_TEMP_DIR_LENGTH = 36
"""Letters of a temporary folder to which Ray can add the names of its sockets."""
PLAIN = re.compile(r"/[\w./+=@-]*", re.ASCII)
RAY_DEFAULT_ENVIRONMENT = {
    "RAY_USAGE_STATS_ENABLED": "0",
    # on a busy machine Ray's own agent may take longer than the 15 s that its node waits
    "RAY_agent_register_timeout_ms": "60000",
    # workers in stock are no good for actors, which have an environment of their own
    "RAY_prestart_worker_first_driver": "0",
    "RAY_enable_worker_prestart": "0",
}
"""What holds unless the environment says otherwise; a release of Ray ignores what it has not."""
PREPARED_RESOURCE = "prepared"
"""Resource of a Ray whose workers inherit ENVIRONMENT, and that could make them no other one."""
IDLE = "import os, time\nnode = os.getppid()\nwhile os.getppid() == node: time.sleep(3)"
AGENTS = dict.fromkeys(
    ("--dashboard_agent_command", "--runtime_env_agent_command"),
    shlex.join([sys.executable, "-I", "-S", "-c", IDLE]),
)
"""Arguments of a node, and what does nothing for as long as it lives: one process, since a shell's
`sleep` that begins while the node is ended would outlive the run."""
ENDING_S = 5.0
"""A killed process needs some time to give its memory back, more on a busy machine."""
EXACT = 1e4
"""Parts of a resource that Ray counts: what it rounds up would be more than there is."""
HEALTH_CHECK_INTERVAL_S = 3.0
CLUSTER_TIMEOUT_S = 20.0
"""A cluster that does not answer for so long is gone."""


@contextmanager
def connect_to_ray(cluster: ClusterSettings) -> Iterator[None]:
    """Be connected to the cluster at `cluster.address`, or to an embedded Ray of our own.

    An embedded one leaves no process behind, nor, where all went well, its session's folder.
    """
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")
    address = cluster["address"]
    options: dict[str, Any] = {"log_to_driver": False, "logging_level": logging.ERROR}
    if "://" not in str(address):
        options["job_config"] = job = JobConfig()
        job._py_driver_sys_path = _Ours()
    if address is None:
        os.environ.update(
            RAY_DEFAULT_ENVIRONMENT | os.environ | WORKER_ENVIRONMENT
        )  # which workers inherit
        options |= {"include_dashboard": False, "resources": {PREPARED_RESOURCE: 1}}
        usual = os.environ.get("RAY_TMPDIR") or os.environ.get("TMPDIR") or "/tmp"
        if not (
            len(usual) <= MAX_TEMP_DIR_LENGTH and PLAIN.fullmatch(usual) and is_writable(usual)
        ):
            options["_temp_dir"] = choose_short_temp_dir(usual)
    try:
        with _alone() if address is None else nullcontext():
            ray.init(address=address or "local", **options)
    except Exception as error:  # a node that starts too slowly is told as a plain one
        raise _refused(address, error) from None
    read_ray_token()  # so that nobody else reads it
    node: Any = worker._global_node if address is None else None
    leave = partial(_stop, node) if node else ray.shutdown
    try:
        yield
    except ClusterLostError:
        leave = _abandon
        raise
    finally:
        leave()
    if node:
        shutil.rmtree(node.get_session_dir_path(), ignore_errors=True)


def _refused(address: str | None, error: Exception) -> UsageError:
    locked = address is not None and os.environ.get("RAY_AUTH_MODE") != "token"
    hint = "; if it has a token, export RAY_AUTH_MODE=token" if locked else ""
    return UsageError(
        f"cluster.address={address}: cannot start or join Ray ({format_one_line(error)}){hint}; "
        "check it, or leave it out to run on this machine"
    )


class _Ours(list[str]):
    """Where workers look for modules. Ray adds the working directory, whose folders may be called
    as ours are: it counts only where this process imports from it too."""

    def extend(self, places: Iterable[str]) -> None:
        known = {os.path.abspath(place) for place in sys.path}
        super().extend(place for place in places if os.path.abspath(place) in known)


@contextmanager
def _alone() -> Iterator[None]:
    """A node that starts in this context has nothing of a cluster. Ray has no setting for that; a
    release that calls these steps otherwise starts all. Its processes do not hear SIGTERM: where
    all of a job are told to end at once, this one needs them to finish what is under way."""
    nothing: Callable[..., None] = lambda *_, **__: None  # noqa: E731
    steps: list[tuple[Any, str, Callable[..., Any]]] = [
        (Node, "start_api_server", nothing),
        (Node, "start_monitor", nothing),
        (Node, "start_log_monitor", nothing),
        (utils, "get_dashboard_dependency_error", lambda: ImportError("no dashboard")),
        (services, "start_ray_process", partial(_without_agents, services.start_ray_process)),
    ]
    before = [(place, name, getattr(place, name, None)) for place, name, _ in steps]
    for place, name, instead in steps:
        if hasattr(place, name):
            setattr(place, name, instead)
    heard = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, heard)
        for place, name, step in before:
            if step is not None:
                setattr(place, name, step)


def _without_agents(
    start: Callable[..., Any], command: list[str], *more: Any, **options: Any
) -> Any:
    """Start a process of Ray's. A node waits until its agents, of metrics and of environments that
    tasks ask for, have written down their ports: here idle processes are in their place, which end
    with it, and no port is in use."""
    said = {name: value for name, _, value in (one.partition("=") for one in command)}
    write = getattr(_raylet, "persist_port", None)
    if write and os.name == "posix" and {*AGENTS} <= {*said}:
        for name, port in vars(_raylet).items():
            if name.endswith("_PORT_NAME") and not name.startswith("GCS"):
                write(said["--session_dir"], said["--node_id"], port, -1)
        own = (f"{name}={idle}" for name, idle in AGENTS.items())
        command = [one for one in command if one.partition("=")[0] not in AGENTS] + [*own]
    return start(command, *more, **options)


def choose_short_temp_dir(usual: str) -> str:
    """Another folder for Ray's sockets than the usual one: their paths may not be longer than 107
    bytes, as those of Slurm and macOS are, and Ray knows plain letters only."""
    for other in ("/tmp", "/var/tmp", "/dev/shm"):
        if is_writable(other):
            return f"{other}/ray_{os.getuid()}"
    raise UsageError(
        f"TMPDIR={usual}: Ray needs a folder for its sockets that can be written, of at most "
        f"{MAX_TEMP_DIR_LENGTH} plain letters: give one, RAY_TMPDIR=<folder>"
    )


def _stop(node: Any) -> None:
    """Leave an embedded Ray and end it at once: it gives each of its processes a second to take its
    leave, which they need longer for. What a node has started ends with it only then, so that is
    ended here."""
    import psutil  # which Ray brings, and can be found since `import ray`

    ours = [one.process.pid for every in node.all_processes.values() for one in every]
    alive = [psutil.Process(pid) for pid in ours if psutil.pid_exists(pid)]
    begun = [child for process in alive for child in process.children(recursive=True)]
    kill = node.kill_all_processes
    node.kill_all_processes = lambda **_: kill(check_alive=False, allow_graceful=False)
    ray.shutdown()
    for process in begun:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    late = time.monotonic() + ENDING_S
    for process in (*alive, *begun):
        with suppress(psutil.NoSuchProcess):  # one that nobody has buried has ended too
            while process.status() != psutil.STATUS_ZOMBIE and time.monotonic() < late:
                time.sleep(0.01)


def _abandon() -> None:
    """Leave a Ray that does not answer: end what this process started, wait for nobody."""
    node: Any = worker._global_node
    if node is not None:
        with suppress(Exception):
            node.kill_all_processes(check_alive=False, allow_graceful=False)
    leaving = threading.Thread(target=ray.shutdown, daemon=True)
    leaving.start()
    leaving.join(timeout=5.0)
    atexit.unregister(worker.shutdown)
    atexit.register(_end)


def _end() -> None:
    """End this process with Ray's threads still in it, under which Python's own end may crash."""
    for stream in filter(None, (sys.stdout, sys.stderr)):
        with suppress(OSError, ValueError):
            stream.flush()
    os._exit(1)


@dataclass(frozen=True, kw_only=True)
class ActorGroup:
    """Actors that are alike: how many, and what Ray reserves for each."""

    actors: int
    resources: Mapping[str, float]


@dataclass(frozen=True, kw_only=True)
class ActorLayout:
    """The groups, and the threads of each actor."""

    groups: tuple[ActorGroup, ...]
    threads: int


def plan_actor_layout(
    cluster: ClusterSettings,
    total: Mapping[str, float] | None = None,
    nodes: Sequence[Mapping[str, float]] = (),
) -> ActorLayout:
    """A GPU, or a share of one, for each actor where there are any, else CPU cores; of the cluster
    that this process has joined, or of one that has `total`, on these nodes or on a single one. No
    actor spans two nodes, nor two GPUs with a share of one.

    Raises UsageError where an embedded Ray cannot give what is asked for.
    """
    if total is None:
        total = ray.cluster_resources()
        nodes = [one["Resources"] for one in ray.nodes() if one["Alive"]]
    nodes = nodes or [total]
    cpus, gpus = total.get("CPU", 1.0), total.get("GPU", 0.0)
    wanted, threads, share = cluster["actors"], cluster["threads"], cluster["gpus_per_actor"]
    if gpus:
        taken = cluster["cpu_actors"] * threads / max(cpus, 1.0)
        places, cores = _on_gpus(share, nodes, max(0.0, 1 - taken))
        if cluster["address"] is None and places:
            wanted = min(wanted or places, places)  # one more would wait for ever
        on_gpus = {"num_gpus": share, "num_cpus": cores}
        groups = [ActorGroup(actors=wanted or places or 1, resources=on_gpus)]
        if beside := cluster["cpu_actors"]:
            groups.append(ActorGroup(actors=beside, resources={"num_cpus": float(threads)}))
        _check(groups, total, cluster)
        return ActorLayout(groups=tuple(groups), threads=threads)
    places = sum(int(node.get("CPU", 0.0)) // threads for node in nodes)
    actors = wanted or cluster["cpu_actors"] or max(1, places)
    each = math.floor(cpus / actors * EXACT) / EXACT
    threads = max(1, min(threads, int(each)))
    group = ActorGroup(actors=actors, resources={"num_cpus": min(threads, each)})
    return ActorLayout(groups=(group,), threads=threads)


def _on_gpus(share: float, nodes: Sequence[Mapping[str, float]], free: float) -> tuple[int, float]:
    """How many actors with so much of a GPU have a place, and the core of each, or what it gets of
    one where there are few; `free`: the part of the cores that is left to them."""
    places, cores = 0, 1.0
    for node in nodes:
        gpus, cpus = node.get("GPU", 0.0), node.get("CPU", 0.0)
        here = int(gpus / share) if share >= 1 else int(gpus) * int(1 / share + 1e-9)
        if here and cpus:
            places, cores = places + here, min(cores, cpus * free / here)
    return places, math.floor(cores * EXACT) / EXACT


def _check(groups: list[ActorGroup], total: Mapping[str, float], cluster: ClusterSettings) -> None:
    """Say at once what this machine or cluster, as it is, cannot give to a single actor."""
    for group in groups:
        lacking = [
            f"{name.removeprefix('num_').upper()}: {wanted:g}"
            for name, wanted in group.resources.items()
            if total.get(name.removeprefix("num_").removesuffix("s").upper(), 0.0) < wanted
        ]
        if lacking and cluster["address"] is None:
            raise UsageError(f"this machine has not what one actor needs ({', '.join(lacking)})")
        if lacking:
            logger.warning(
                "the cluster has not what one actor needs (%s); waiting up to %g s for it to grow",
                ", ".join(lacking),
                cluster["placement_timeout_s"],
            )


class HealthMonitor:
    """Looks at the cluster on a thread of its own, since a dead one may never answer, until
    `stop` is called."""

    def __init__(self) -> None:
        self._node = ray.get_runtime_context().get_node_id()
        self._answered = time.monotonic()
        self._trouble: str | None = None
        self._leaving: frozenset[str] = frozenset()
        self._draining = (
            _DrainingNodes() if client.is_connected() else state.state.get_draining_nodes
        )
        self._over = threading.Event()
        self.stop = self._over.set
        threading.Thread(target=self._look, name="health", daemon=True).start()

    def check(self) -> frozenset[str]:
        """Nodes that are about to go. Raises LostError where Ray is no longer alive."""
        silent = time.monotonic() - self._answered
        trouble = self._trouble or (
            f"no answer for {silent:.0f} s" if silent > CLUSTER_TIMEOUT_S else None
        )
        if trouble is not None:
            self.stop()
            raise ClusterLostError(
                f"Ray has died ({trouble}); what is committed stays: run the same command to do "
                "the rest"
            )
        return self._leaving

    def _look(self) -> None:
        node: Any = worker._global_node
        while not self._over.wait(HEALTH_CHECK_INTERVAL_S):
            try:
                if dead := [kind for kind, _ in node.dead_processes()] if node else []:
                    self._trouble = f"its {', '.join(dead)} ended"
                elif not {one["NodeID"]: one["Alive"] for one in ray.nodes()}.get(self._node, True):
                    self._trouble = "the driver's own node is dead"
                self._answered = time.monotonic()
                self._leaving = frozenset(self._draining())
            except Exception as error:  # the driver decides when it has waited long enough
                logger.debug("the cluster does not answer: %s", error)


class _DrainingNodes:
    """Nodes that are about to go, as a task on the cluster sees them: Ray Client (ray://) cannot
    ask. Nobody waits for it: until it has answered there are those of the last time."""

    def __init__(self) -> None:
        self._task = ray.remote(num_cpus=0, max_retries=0)(_draining)
        self._under_way: Any = None
        self._known: Collection[str] = ()

    def __call__(self) -> Collection[str]:
        if self._under_way is None:
            self._under_way = self._task.remote()
        if ray.wait([self._under_way], timeout=0)[0]:
            answer, self._under_way = self._under_way, None
            self._known = ray.get(answer)
        return self._known


def _draining() -> list[str]:
    return list(state.state.get_draining_nodes())
