"""Measure whole commands with all their processes, and keep the finished measurements."""

import itertools
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

ROOT = Path(__file__).resolve().parents[2]
POLL_INTERVAL_S = 0.25
"""The CPU time that a process uses after the last poll is not counted."""
POLLS_PER_INSPECTION = 8
"""Reading the memory of all processes takes 50 ms, which the measured job then lacks."""


def get_python(checkout: Path) -> str:
    """Return the Python that has a checkout installed. Another checkout needs `make setup`."""
    return sys.executable if checkout == ROOT else str(checkout / ".venv/bin/python")


def measure_command(
    checkout: Path,
    arguments: Sequence[str],
    log: Path,
    marks: Sequence[str] = (),
    *,
    until: str | None = None,
    kill_when: Callable[[], bool] | None = None,
    variables: Mapping[str, str] | None = None,
    statuses: Sequence[int] = (0,),
) -> dict[str, Any]:
    """Run `python -m` in a checkout, and watch all its processes. A failure raises RuntimeError.

    Args:
        checkout: The root folder of the code, whose own Python is used.
        arguments: The module and its arguments. Paths must be absolute.
        log: The file that receives the output.
        marks: Texts of the output at whose first appearance the times are noted.
        until: A text of the output at which the measurement ends, and the command is stopped.
        kill_when: Once this is true, the measurement ends, and all processes get SIGKILL.
        variables: Further environment variables.
        statuses: The exit statuses that are no failure.

    Returns:
        `wall_s` and `cpu_s`, each by mark and for the `end`, and `peak_gb`, the largest sum of the
        processes' proportional set sizes.
    """
    command = [get_python(checkout), "-u", "-m", *arguments]
    environment = {**os.environ, **(variables or {})}
    cpu_by_process: dict[psutil.Process, float] = {}
    result: dict[str, Any] = {"wall_s": {}, "cpu_s": {}, "peak_gb": 0.0}
    started_at = time.monotonic()
    with log.open("wb") as output:
        job = psutil.Popen(command, cwd=checkout, env=environment, stdout=output, stderr=output)
        polls = itertools.count()
        while job.poll() is None:
            memory, inspects = 0, next(polls) % POLLS_PER_INSPECTION == 0
            with suppress(psutil.Error):
                for process in [job, *job.children(recursive=True)]:
                    with suppress(psutil.Error):
                        cpu_by_process[process] = sum(process.cpu_times()[:2])
                        memory += process.memory_full_info().pss if inspects else 0
            result["peak_gb"] = max(result["peak_gb"], memory / 1e9)
            text = log.read_text(encoding="utf-8", errors="replace")
            reached = [mark for mark in marks if mark in text and mark not in result["cpu_s"]]
            for mark in [*reached, "end"]:
                result["wall_s"][mark] = time.monotonic() - started_at
                result["cpu_s"][mark] = sum(cpu_by_process.values())
            if until and until in text:
                job.send_signal(signal.SIGINT)
                job.wait()
                return result
            if inspects and kill_when and kill_when():
                for process in cpu_by_process:
                    with suppress(psutil.Error):
                        process.kill()
                job.wait()
                return result
            with suppress(psutil.TimeoutExpired):
                job.wait(POLL_INTERVAL_S)
    result["wall_s"]["end"] = time.monotonic() - started_at
    if job.returncode not in statuses or until or kill_when:
        raise RuntimeError(f"`{' '.join(command)}` has failed. Its output is in {log}.")
    return result


class Results(dict):
    """The finished measurements by name, which are kept in a JSON file."""

    def __init__(self, path: Path):
        super().__init__(json.loads(path.read_bytes()) if path.exists() else {})
        self._path = path

    def compute_once(self, name: str, compute: Callable[..., Any], *arguments: Any) -> Any:
        """Return a stored measurement, or compute and store it."""
        if name not in self:
            self[name] = compute(*arguments)
            unfinished = self._path.with_suffix(".tmp")
            unfinished.write_text(json.dumps(self), encoding="utf-8")
            unfinished.replace(self._path)
        return self[name]
