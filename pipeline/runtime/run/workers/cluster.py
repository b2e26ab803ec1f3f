"""Connect to Ray for the duration of a run: join a cluster, or start an embedded Ray."""

import atexit
import logging
import os
import shutil
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Any

from ....core.system.error_messages import format_one_line
from ....core.system.ray_token import read_ray_token
from ....errors import UsageError
from ..errors import ClusterLostError
from ..settings import ClusterSettings
from .embedded_ray import (
    block_stop_signals,
    kill_on_sigterm,
    kill_processes,
    list_helper_processes,
    list_ray_processes,
    prepare_embedded_ray,
)

ABANDON_TIMEOUT_S = 5.0
"""The longest wait for `ray.shutdown` after the cluster has died."""


@contextmanager
def connect_to_ray(cluster: ClusterSettings) -> Iterator[None]:
    """Connect this process to Ray for the duration of the block.

    An embedded Ray leaves no process behind. Its session directory with the logs is removed too,
    unless the block raises. Without `cluster.address`, an embedded Ray is started. After a
    `ClusterLostError`, the process leaves Ray without waiting for it.

    Ray reads some of its variables when it is imported, so import it only inside the block.
    """
    address = cluster["address"]
    with _show_amd_gpus_to_ray():
        context = _init_ray(address)
        read_ray_token()  # This also makes the token's file unreadable for other users.
        own_directory = context.address_info["session_dir"] if address is None else None
        with _disconnect_afterwards(own_directory):
            yield
    if own_directory:
        shutil.rmtree(own_directory, ignore_errors=True)


@contextmanager
def _show_amd_gpus_to_ray() -> Iterator[None]:
    """Set HIP_VISIBLE_DEVICES inside the block if only ROCR_VISIBLE_DEVICES is set.

    Slurm sets the latter, which Ray rejects alone. HIP numbers the GPUs that it leaves.
    """
    amd_gpus = os.environ.get("ROCR_VISIBLE_DEVICES")
    if amd_gpus is None or "HIP_VISIBLE_DEVICES" in os.environ:
        yield
        return
    n_gpus = len(amd_gpus.split(",")) if amd_gpus else 0
    os.environ["HIP_VISIBLE_DEVICES"] = ",".join(map(str, range(n_gpus)))
    try:
        yield
    finally:
        os.environ.pop("HIP_VISIBLE_DEVICES", None)


@contextmanager
def _disconnect_afterwards(own_directory: str | None) -> Iterator[None]:
    """Leave Ray after the block. `own_directory` is the session directory of an embedded Ray.

    A raylet that is killed, by `ray.shutdown` or during the run, leaves its agents and workers
    running. They are therefore listed while it lives, and killed at the end.
    """
    import ray

    processes = list_ray_processes(own_directory) if own_directory else set()
    disconnect = ray.shutdown
    try:
        yield
    except ClusterLostError:
        disconnect = _abandon_dead_cluster
        raise
    finally:
        if own_directory:
            processes |= list_ray_processes(own_directory)
            kill_processes(list_helper_processes(own_directory))
        with kill_on_sigterm(processes):
            disconnect()
        kill_processes(processes)


def _init_ray(address: str | None) -> Any:
    """Return the result of `ray.init`, and turn any failure into a `UsageError`.

    This also sets environment variables of this process for Ray and its workers, and does not
    restore them.
    """
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")
    # Ray's native handler takes SIGTERM for a crash, and aborts the process three seconds later.
    os.environ.setdefault("RAY_DISABLE_FAILURE_SIGNAL_HANDLER", "1")
    # Under `uv run`, Ray would copy the working directory and build a new environment in the copy.
    os.environ.setdefault("RAY_ENABLE_UV_RUN_RUNTIME_ENV", "0")
    options: dict[str, Any] = {"log_to_driver": False, "logging_level": logging.ERROR}
    if address is None:
        options |= prepare_embedded_ray()
    import ray

    try:
        with block_stop_signals() if address is None else nullcontext():
            return ray.init(address=address or "local", **options)
    except Exception as error:  # Ray raises a plain `Exception` if a node starts too slowly.
        raise _build_connection_error(address, error) from None


def _abandon_dead_cluster() -> None:
    """Leave a Ray that no longer responds, for which `ray.shutdown` may never return.

    When this process ends later, it skips Python's normal shutdown and exits with status 1.
    """
    import ray

    shutdown = threading.Thread(target=ray.shutdown, daemon=True)
    shutdown.start()
    shutdown.join(timeout=ABANDON_TIMEOUT_S)
    atexit.register(_exit_immediately)


def _exit_immediately() -> None:
    """Exit with status 1 and skip Python's shutdown, which may crash while Ray's threads run."""
    for stream in filter(None, (sys.stdout, sys.stderr)):
        with suppress(OSError, ValueError):
            stream.flush()
    os._exit(1)


def _build_connection_error(address: str | None, error: Exception) -> UsageError:
    """Explain why `ray.init` failed, and what the user can try."""
    cause = format_one_line(error)
    if address is None:
        return UsageError(
            f"cluster.address=null: Ray could not be started on this machine ({cause}). If the "
            "machine is busy, run the command again. To use a running cluster, set cluster.address."
        )
    message = (
        f"cluster.address={address}: The Ray cluster could not be joined ({cause}). Check the "
        "address, or leave it out to run on this machine."
    )
    if os.environ.get("RAY_AUTH_MODE") != "token":
        message += " If the cluster requires a token, export RAY_AUTH_MODE=token."
    return UsageError(message)
