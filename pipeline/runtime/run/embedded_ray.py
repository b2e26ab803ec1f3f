"""Start and stop an embedded Ray that has only the processes that one run needs.

By default Ray starts everything that a cluster needs, one after another: a dashboard, an
autoscaler, agents, a log monitor and spare workers for tasks. Each is a Python process, and
together they take longer to start than PyTorch takes to import. Ray has no settings to omit them,
so this module replaces some of Ray's private functions while the node starts, and restores them
afterwards.
"""

import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import psutil
import ray
from ray import _raylet
from ray._private import services, utils
from ray._private.node import Node

from ...core.system.allocation import count_usable_cores, read_memory_limit
from ...core.system.files import is_writable
from ...core.system.platforms import refuse_windows
from ...errors import UsageError
from .settings import WORKER_ENVIRONMENT

MAX_TEMP_DIR_LENGTH = 32 if sys.platform == "darwin" else 36
"""The longest path to which Ray can append its socket names within 107 bytes, or 103 on macOS."""
PLAIN_PATH_PATTERN = re.compile(r"/[\w./+=@-]*", re.ASCII)
RAY_DEFAULT_ENVIRONMENT = {
    "RAY_USAGE_STATS_ENABLED": "0",
    # On a busy machine, Ray's agent may take longer to start than the 15 s that its node waits.
    "RAY_agent_register_timeout_ms": "60000",
    # Actors cannot use prestarted workers, because they have an environment of their own.
    "RAY_prestart_worker_first_driver": "0",
    "RAY_enable_worker_prestart": "0",
    # The workers keep the command's priority. Beside a training, they would get little of a core.
    "RAY_worker_niceness": "0",
}
"""Variables that apply unless the user has set them. Ray ignores any that it does not support."""
PREPARED_RESOURCE = "prepared"
"""A custom Ray resource that marks an embedded Ray.

Its workers inherit `WORKER_ENVIRONMENT`, and it has no agent that could set up a `runtime_env`.
"""
IDLE_SCRIPT = "import os, time\nnode = os.getppid()\nwhile os.getppid() == node: time.sleep(3)"
"""A program that does nothing until its parent ends.

It is a single process. A shell loop could start a `sleep` during shutdown that outlives the run.
"""
IDLE_AGENT_COMMANDS = dict.fromkeys(
    ("--dashboard_agent_command", "--runtime_env_agent_command"),
    shlex.join([sys.executable, "-I", "-S", "-c", IDLE_SCRIPT]),
)
"""The raylet's arguments that start its agents, each with the command that replaces the agent."""
LIMITED_OBJECT_STORE_BYTES = 2**28
"""The size of Ray's object store under a memory limit. Images and rows do not pass through it."""
EXIT_TIMEOUT_S = 5.0
"""The longest wait for killed processes, which need time to free their memory on a busy machine."""


def prepare_embedded_ray() -> dict[str, Any]:
    """Set the environment variables that an embedded Ray and its workers inherit.

    The result holds the arguments of `ray.init` that are specific to an embedded Ray.
    """
    refuse_windows("A run")
    os.environ.update(RAY_DEFAULT_ENVIRONMENT | os.environ | WORKER_ENVIRONMENT)
    options: dict[str, Any] = {"include_dashboard": False, "resources": {PREPARED_RESOURCE: 1}}
    # Ray by itself sees only the limits of a whole container, and not those of a job or a process.
    options["num_cpus"] = count_usable_cores()
    if n_slices := os.environ.get("CUDA_VISIBLE_DEVICES", "").count("MIG-"):
        options["num_gpus"] = n_slices  # Ray would count the physical cards.
    if read_memory_limit() is not None:
        options["object_store_memory"] = LIMITED_OBJECT_STORE_BYTES
    temp_dir = os.environ.get("RAY_TMPDIR") or os.environ.get("TMPDIR") or "/tmp"
    fits_sockets = len(temp_dir) <= MAX_TEMP_DIR_LENGTH and PLAIN_PATH_PATTERN.fullmatch(temp_dir)
    if not (fits_sockets and is_writable(temp_dir)):
        options["_temp_dir"] = choose_short_temp_dir(temp_dir)
    return options


def choose_short_temp_dir(default_dir: str) -> str:
    """Choose a directory for Ray's sockets when the default temporary directory is unusable.

    A socket's path is limited to 107 bytes, which the temporary directories of Slurm and macOS
    exceed. Ray also accepts only plain ASCII characters in it.
    """
    for directory in ("/tmp", "/var/tmp", "/dev/shm"):
        if is_writable(directory):
            return f"{directory}/ray_{os.getuid()}"
    raise UsageError(
        f"TMPDIR={default_dir}: Ray needs a writable directory for its sockets, with a path of at "
        f"most {MAX_TEMP_DIR_LENGTH} ASCII characters and no spaces. Set RAY_TMPDIR=<directory>."
    )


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


def kill_embedded_ray(node: Any) -> None:
    """Disconnect from an embedded Ray, kill all of its processes, and wait until they have ended.

    Ray's own shutdown waits a second for each process, which is too short for the process to exit
    in order, so that time is wasted. A killed raylet does not end its children, so they are killed
    too.
    """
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
