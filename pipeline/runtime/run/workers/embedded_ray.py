"""Choose the resources, the environment and the directory of an embedded Ray."""

import os
import re
import sys
from typing import Any

from ....core.system.allocation import count_usable_cores, read_memory_limit
from ....core.system.credentials import create_ray_token
from ....core.system.files import is_writable
from ....core.system.platforms import refuse_windows
from ....errors import UsageError
from ..settings import WORKER_ENVIRONMENT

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
LIMITED_OBJECT_STORE_BYTES = 2**28
"""The size of Ray's object store under a memory limit. Images and rows do not pass through it."""


def prepare_embedded_ray() -> dict[str, Any]:
    """Set the environment variables that an embedded Ray and its workers inherit.

    The result holds the arguments of `ray.init` that are specific to an embedded Ray.
    """
    refuse_windows("A run")
    os.environ.update(RAY_DEFAULT_ENVIRONMENT | os.environ | WORKER_ENVIRONMENT)
    create_ray_token()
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
