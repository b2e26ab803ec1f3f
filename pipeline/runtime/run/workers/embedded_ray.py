"""Choose the resources, environment and directory of an embedded Ray, and end its processes."""

import logging
import os
import re
import signal
import sys
import threading
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from ....core.system.allocation import count_usable_cores, read_memory_limit
from ....core.system.files import is_writable
from ....core.system.platforms import refuse_windows
from ....core.system.ray_token import create_ray_token
from ....errors import UsageError
from ..settings import WORKER_ENVIRONMENT

MAX_TEMP_DIR_LENGTH = 32 if sys.platform == "darwin" else 36
"""The longest path to which Ray can append its socket names within 107 bytes, or 103 on macOS."""
PLAIN_PATH_PATTERN = re.compile(r"/[\w./+=@-]*", re.ASCII)
RAY_DEFAULT_ENVIRONMENT = {
    "RAY_USAGE_STATS_ENABLED": "0",
    # On every system, this makes Ray listen only on the loopback interface.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    # On a busy machine, Ray's agent may take longer to start than the 15 s that its node waits.
    "RAY_agent_register_timeout_ms": "60000",
    # Actors cannot use prestarted workers, because they have an environment of their own.
    "RAY_prestart_worker_first_driver": "0",
    "RAY_enable_worker_prestart": "0",
    # Without a dashboard, nothing reads the metrics that Ray's agent would keep collecting.
    "RAY_enable_metrics_collection": "0",
    # The workers keep the command's priority. Beside a training, they would get little of a core.
    "RAY_worker_niceness": "0",
}
"""Variables that apply unless the user has set them. Ray ignores any that it does not support."""
PREPARED_RESOURCE = "prepared"
"""A custom Ray resource that marks an embedded Ray, whose workers inherit `WORKER_ENVIRONMENT`."""
LIMITED_OBJECT_STORE_BYTES = 2**28
"""The size of Ray's object store under a memory limit. Images and rows do not pass through it."""
UNUSABLE_PORT = -1
"""Ray continues without the dashboard's process if it cannot bind the dashboard's port.

Otherwise that process starts despite `include_dashboard=False`, and queries the metadata servers of
cloud providers even if usage statistics are disabled.
"""
EXIT_TIMEOUT_S = 5.0
"""The longest wait for killed processes, which need time to free their memory on a busy machine."""
POLL_INTERVAL_S = 0.01


def set_default_ray_variables() -> None:
    """Set the variables of an embedded Ray. It reads some of them when it is first imported."""
    os.environ.update(RAY_DEFAULT_ENVIRONMENT | os.environ)


def prepare_embedded_ray() -> dict[str, Any]:
    """Set the environment variables that an embedded Ray and its workers inherit.

    The result holds the arguments of `ray.init` that are specific to an embedded Ray.
    """
    refuse_windows("A run")
    set_default_ray_variables()
    os.environ.update(WORKER_ENVIRONMENT)
    create_ray_token()
    options: dict[str, Any] = {
        "include_dashboard": False,
        "dashboard_port": UNUSABLE_PORT,
        "logging_level": logging.CRITICAL,  # Ray would report that port as an error.
        "resources": {PREPARED_RESOURCE: 1},
    }
    # Ray by itself sees only the limits of a whole container, and not those of a job or a process.
    options["num_cpus"] = count_usable_cores()
    if n_slices := os.environ.get("CUDA_VISIBLE_DEVICES", "").count("MIG-"):
        options["num_gpus"] = n_slices  # Ray would count the physical GPUs.
    if read_memory_limit() is not None:
        options["object_store_memory"] = LIMITED_OBJECT_STORE_BYTES
    temp_dir = os.environ.get("RAY_TMPDIR") or os.environ.get("TMPDIR") or "/tmp"
    fits_sockets = len(temp_dir) <= MAX_TEMP_DIR_LENGTH and PLAIN_PATH_PATTERN.fullmatch(temp_dir)
    if not (fits_sockets and is_writable(temp_dir)):
        os.environ["RAY_TMPDIR"] = choose_short_temp_dir(temp_dir)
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
def block_stop_signals() -> Iterator[None]:
    """Let the processes that this thread starts in the block inherit blocked stop signals.

    A terminal or a job scheduler signals all processes at once. The driver needs Ray to finish the
    images in flight, and `ray.init` would wait half a minute for a process that has died.
    """
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def list_ray_processes(session_directory: str) -> set[psutil.Process]:
    """List the children of this process that belong to a Ray session, with their descendants."""
    processes = set()
    for child in psutil.Process().children():
        with suppress(psutil.Error):
            if any(session_directory in word for word in child.cmdline()):
                processes |= {child, *child.children(recursive=True)}
    return processes


def list_helper_processes(session_directory: str) -> list[psutil.Process]:
    """List the Python processes that `ray.init` has started, which a disconnecting driver can lose.

    `ray.shutdown` would wait a second for each of them, because they have SIGTERM blocked.
    """
    helpers = []
    for child in psutil.Process().children():
        with suppress(psutil.Error):
            program, *arguments = child.cmdline() or [""]
            is_ours = any(session_directory in x or "ray_process_reaper" in x for x in arguments)
            if is_ours and program == sys.executable:
                helpers.append(child)
    return helpers


@contextmanager
def kill_on_sigterm(processes: Collection[psutil.Process]) -> Iterator[None]:
    """During a block, kill each process as soon as a SIGTERM that it has blocked is sent to it.

    `ray.shutdown` needs the raylet and the GCS server until it has disconnected. It then sends
    SIGTERM to each of them, and waits a second before it kills them. An earlier SIGTERM, as from a
    job scheduler, does not show that it has disconnected, and is ignored.
    """
    watched = [process for process in processes if not _has_pending_sigterm(process)]
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(POLL_INTERVAL_S):
            for process in filter(_has_pending_sigterm, watched):
                with suppress(psutil.NoSuchProcess):
                    process.kill()

    watcher = threading.Thread(target=watch, name="shutdown", daemon=True)
    watcher.start()
    try:
        yield
    finally:
        has_ended.set()
        watcher.join()


def _has_pending_sigterm(process: psutil.Process) -> bool:
    """Check whether a process has been sent a SIGTERM that it blocks. Only Linux shows this."""
    try:
        status = Path(f"/proc/{process.pid}/status").read_bytes()
    except OSError:
        return False
    pending = re.search(rb"^ShdPnd:\s*(\w+)", status, re.MULTILINE)
    return pending is not None and bool(int(pending[1], 16) & (1 << (signal.SIGTERM - 1)))


def kill_processes(processes: Collection[psutil.Process]) -> None:
    """Kill those of the processes that are still running, and wait until they have ended."""
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            while process.status() != psutil.STATUS_ZOMBIE and time.monotonic() < deadline:
                time.sleep(POLL_INTERVAL_S)
