"""Find the CPU cores and the memory that this process may use.

Under a job scheduler, in a container or in a systemd unit, that is only a part of the machine. The
limits come from the CPU affinity, from Slurm's variables and from Linux control groups (cgroups) of
version 1 or 2. A limit of a cgroup also applies to all cgroups below it.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

PROCESS_DIR = Path("/proc/self")
"""Describes this process on Linux. Other systems have neither this directory nor cgroups."""
NO_MEMORY_LIMIT_BYTES = 2**62
"""Version 1 of cgroups reports the absence of a limit as a number of at least this size."""


def count_usable_cores() -> int:
    """Count the CPU cores that this process may keep busy.

    Returns:
        The smallest of all limits, rounded down, and at least 1.
    """
    get_affinity = getattr(os, "sched_getaffinity", None)  # macOS and Windows lack it.
    limits: list[float] = [len(get_affinity(0)) if get_affinity else os.cpu_count() or 1]
    if "SLURM_CPUS_ON_NODE" in os.environ:  # Not every cluster enforces its allocations.
        values = [os.environ.get(f"SLURM_CPUS_{scope}", "") for scope in ("ON_NODE", "PER_TASK")]
        limits += [int(value) for value in values if value.isdecimal()]
    for cgroup in _list_cgroups("cpu"):
        quota_and_period = _read_numbers(cgroup, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us")
        if len(quota_and_period) == 2:
            limits.append(quota_and_period[0] / quota_and_period[1])
    return max(1, int(min(limits)))


def read_memory_limit() -> int | None:
    """Read how much memory this process and its children may use together.

    Returns:
        The smallest limit in bytes at which a cgroup kills or throttles its processes, or None if
        only the machine's memory limits them.
    """
    limits = [
        limit
        for cgroup in _list_cgroups("memory")
        for limit in _read_numbers(cgroup, "memory.max", "memory.high", "memory.limit_in_bytes")
    ]
    return min((limit for limit in limits if limit < NO_MEMORY_LIMIT_BYTES), default=None)


def measure_free_memory() -> int:
    """Return the bytes that are free on the host, but at most half of a container's limit."""
    import psutil

    available = psutil.virtual_memory().available
    limit = read_memory_limit()
    return available if limit is None else min(available, limit // 2)


def _list_cgroups(controller: str) -> Iterator[Path]:
    """Yield the directories of this process's cgroups for a controller, and of their ancestors."""
    path_by_file_system = {}
    for line in _read_text(PROCESS_DIR / "cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            path_by_file_system["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    for line in _read_text(PROCESS_DIR / "mountinfo").splitlines():
        mount, _, description = line.partition(" - ")
        file_system, *_, options = description.split(" ")
        path = path_by_file_system.get(file_system)
        if path is None or (file_system == "cgroup" and controller not in options.split(",")):
            continue
        # A container mounts only its own part of the hierarchy, which begins at `root`.
        root, mount_point = map(_decode_mount_path, mount.split(" ")[3:5])
        relative_path = path.relative_to(root) if path.is_relative_to(root) else PurePosixPath()
        for ancestor in (relative_path, *relative_path.parents):
            yield Path(mount_point, ancestor)


def _decode_mount_path(text: str) -> str:
    """Undo the octal escapes with which the kernel writes spaces and backslashes in a path."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), text)


def _read_numbers(directory: Path, *names: str) -> list[int]:
    """Return the numbers in some files of a cgroup, without `max` and -1, which mean no limit."""
    words = [word for name in names for word in _read_text(directory / name).split()]
    return [int(word) for word in words if word.isdecimal()]


def _read_text(path: Path) -> str:
    """Return the content of a file, or an empty string if it is missing or unreadable."""
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
