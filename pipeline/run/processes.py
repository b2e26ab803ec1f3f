"""Identify a process reliably, although process IDs are reused and differ between namespaces."""

import os
from pathlib import Path


def read_machine_id() -> str | None:
    """Identify the scope in which a process ID is unique: one boot and one PID namespace.

    Returns:
        The boot ID followed by the namespace, or None on a system without `/proc`.
    """
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
        return f"{boot_id} {os.readlink('/proc/self/ns/pid')}"
    except OSError:
        return None


def read_process_start_time(pid: int) -> str | None:
    """Read when a process started, which distinguishes it from a later process with the same ID.

    Args:
        pid: The process ID.

    Returns:
        The start time in clock ticks since boot, or None if the process has ended or the system has
        no `/proc`.
    """
    try:
        # The process name in this file may be truncated in the middle of a UTF-8 character.
        stat = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace")
    except OSError:
        return None
    state, *fields = stat.rpartition(")")[2].split()
    is_zombie_or_dead = state in "ZX"
    return None if is_zombie_or_dead else fields[18]
