"""Identify a process reliably, although process IDs are reused and differ between namespaces.

On Linux, the values come from `/proc`, because they do not change when the clock is set. On other
systems, they come from psutil.
"""

import os
from pathlib import Path

import psutil


def read_machine_id() -> str | None:
    """Identify the scope in which a process ID is unique: one boot and one PID namespace.

    Returns:
        On Linux, the boot ID followed by the namespace, or None if they cannot be read. On other
        systems, which have no namespaces, the time of the boot.
    """
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
        return f"{boot_id} {os.readlink('/proc/self/ns/pid')}"
    except OSError:
        return None if psutil.LINUX else f"booted at {psutil.boot_time():.0f}"


def read_process_start_time(pid: int) -> str | None:
    """Read when a process started, which distinguishes it from a later process with the same ID.

    Returns:
        The start time, in a unit that depends on the system, or None if the process has ended.
    """
    try:
        # The process name in this file may be truncated in the middle of a UTF-8 character.
        stat = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace")
    except OSError:
        return _read_start_time_without_proc(pid)
    state, *fields = stat.rpartition(")")[2].split()
    is_zombie_or_dead = state in "ZX"
    return None if is_zombie_or_dead else fields[18]


def _read_start_time_without_proc(pid: int) -> str | None:
    """Return the start time in seconds since 1970, or None if the process has ended."""
    try:
        process = psutil.Process(pid)
        if process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD):
            return None
        return f"{process.create_time():.2f}"
    except psutil.Error, OSError:
        return None
