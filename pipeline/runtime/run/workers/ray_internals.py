"""All uses of Ray's private interfaces. Check them before raising its bound in `pyproject.toml`.

By default Ray starts everything that a cluster needs, one after another: a dashboard, an
autoscaler, agents, a log monitor and spare workers for tasks. Each is a Python process, and
together they take longer to start than PyTorch takes to import. Ray has no settings to omit them,
so this module replaces some of Ray's private functions while the node starts, and restores them
afterwards.
"""

import atexit
import os
import shlex
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import psutil
import ray
from ray import _raylet
from ray._private import ray_constants, services, state, utils, worker
from ray._private.node import Node
from ray.job_config import JobConfig
from ray.util.client import ray as client

IDLE_SCRIPT = "import os, time\nnode = os.getppid()\nwhile os.getppid() == node: time.sleep(3)"
"""A program that does nothing until its parent ends.

It is a single process. A shell loop could start a `sleep` during shutdown that outlives the run.
"""
IDLE_AGENT_COMMANDS = dict.fromkeys(
    ("--dashboard_agent_command", "--runtime_env_agent_command"),
    shlex.join([sys.executable, "-I", "-S", "-c", IDLE_SCRIPT]),
)
"""The raylet's arguments that start its agents, each with the command that replaces the agent."""
EXIT_TIMEOUT_S = 5.0
"""The longest wait for killed processes, which need time to free their memory on a busy machine."""
ABANDON_TIMEOUT_S = 5.0
"""The longest wait for `ray.shutdown` after the cluster has died."""


@contextmanager
def omit_cluster_services() -> Iterator[None]:
    """Make a Ray node that starts in this block omit the services that only a cluster needs.

    If a Ray release has renamed these start-up steps, the node starts all services as usual.

    The node's processes also inherit a blocked SIGTERM. A job scheduler may signal all processes of
    a job at once, and the driver needs Ray to stay alive while it finishes the images in flight.
    """
    start_without_agents = partial(_start_process_without_agents, services.start_ray_process)
    replacements: list[tuple[Any, str, Callable[..., Any]]] = [
        (Node, "start_api_server", _do_nothing),
        (Node, "start_monitor", _do_nothing),
        (Node, "start_log_monitor", _do_nothing),
        (utils, "get_dashboard_dependency_error", lambda: ImportError("no dashboard")),
        (services, "start_ray_process", start_without_agents),
    ]
    originals = []
    for owner, name, replacement in replacements:
        if hasattr(owner, name):
            originals.append((owner, name, getattr(owner, name)))
            setattr(owner, name, replacement)
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
        for owner, name, original in originals:
            setattr(owner, name, original)


def _do_nothing(*args: Any, **kwargs: Any) -> None:
    """Stand in for a start-up step of Ray that is omitted."""


def _start_process_without_agents(
    start_process: Callable[..., Any], command: list[str], *args: Any, **kwargs: Any
) -> Any:
    """Start one of Ray's processes. If it is the raylet, replace its agents with idle processes.

    The raylet waits until its agents for metrics and for runtime environments have recorded their
    ports. This function records the port -1 for them, so that no port is opened.
    """
    arguments = {name: value for name, _, value in (word.partition("=") for word in command)}
    persist_port = getattr(_raylet, "persist_port", None)
    if persist_port and os.name == "posix" and IDLE_AGENT_COMMANDS.keys() <= arguments.keys():
        for constant, port_name in vars(_raylet).items():
            if constant.endswith("_PORT_NAME") and not constant.startswith("GCS"):
                persist_port(arguments["--session_dir"], arguments["--node_id"], port_name, -1)
        command = [word for word in command if word.partition("=")[0] not in IDLE_AGENT_COMMANDS]
        command += [f"{name}={idle_command}" for name, idle_command in IDLE_AGENT_COMMANDS.items()]
    return start_process(command, *args, **kwargs)


def keep_signal_handlers() -> None:
    """Keep Ray from installing its native signal handler in this process, but not in the workers.

    That handler takes SIGTERM for a crash, and aborts the process three seconds later.
    """
    ray_constants.RAY_DISABLE_FAILURE_SIGNAL_HANDLER = True


def kill_embedded_ray() -> None:
    """Disconnect from an embedded Ray, kill all of its processes, and wait until they have ended.

    Ray's own shutdown waits a second for each process, which is too short for the process to exit
    in order, so that time is wasted. A killed raylet does not end its children, so they are killed
    too.
    """
    node: Any = worker._global_node
    pids = [info.process.pid for infos in node.all_processes.values() for info in infos]
    ray_processes = [psutil.Process(pid) for pid in pids if psutil.pid_exists(pid)]
    children = [child for process in ray_processes for child in process.children(recursive=True)]
    kill_all = node.kill_all_processes
    node.kill_all_processes = lambda **_: kill_all(check_alive=False, allow_graceful=False)
    ray.shutdown()
    for process in children:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    for process in (*ray_processes, *children):
        with suppress(psutil.NoSuchProcess):
            while process.status() != psutil.STATUS_ZOMBIE and time.monotonic() < deadline:
                time.sleep(0.01)


def get_session_directory() -> str | None:
    """Return the directory with the logs and sockets of this process's node, if it has a node."""
    node: Any = worker._global_node
    return node.get_session_dir_path() if node else None


def list_dead_processes() -> list[str]:
    """Return the names of the Ray processes that this process has started, and that have ended."""
    node: Any = worker._global_node
    return [name for name, _ in node.dead_processes()] if node else []


def list_draining_nodes() -> list[str]:
    """Return the IDs of the nodes that will be removed soon. Ray Client needs a task for this."""
    return list(state.state.get_draining_nodes())


def uses_ray_client() -> bool:
    """Return whether this process has joined its cluster through a `ray://` address."""
    return client.is_connected()


def build_job_config() -> JobConfig:
    """Return the settings with which the workers get only this process's import paths."""
    job_config = JobConfig()
    job_config._py_driver_sys_path = _WorkerImportPaths()
    return job_config


class _WorkerImportPaths(list[str]):
    """The directories that Ray adds to a worker's `sys.path`, limited to those of this process.

    Ray always adds the working directory. That may be a user's project with its own `pipeline` or
    `jobs` package, which a worker must not import instead of ours.
    """

    def extend(self, paths: Iterable[str]) -> None:
        """Append only the paths that are also on this process's `sys.path`."""
        driver_paths = {os.path.abspath(path) for path in sys.path}
        super().extend(path for path in paths if os.path.abspath(path) in driver_paths)


def abandon_dead_cluster() -> None:
    """Leave a Ray that no longer responds: kill its local processes and avoid any long wait.

    When this process ends later, it skips Python's normal shutdown and exits with status 1.
    """
    node: Any = worker._global_node
    if node is not None:
        with suppress(Exception):
            node.kill_all_processes(check_alive=False, allow_graceful=False)
    shutdown = threading.Thread(target=ray.shutdown, daemon=True)
    shutdown.start()
    shutdown.join(timeout=ABANDON_TIMEOUT_S)
    atexit.unregister(worker.shutdown)
    atexit.register(_exit_immediately)


def _exit_immediately() -> None:
    """Exit with status 1 and skip Python's shutdown, which may crash while Ray's threads run."""
    for stream in filter(None, (sys.stdout, sys.stderr)):
        with suppress(OSError, ValueError):
            stream.flush()
    os._exit(1)
