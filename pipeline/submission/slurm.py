"""A Slurm job on one node that requeues itself until the work is done.

sbatch sends SIGTERM `notice_s` before the end; the job finishes what is under way (cluster.grace_s)
and the script puts it back into the queue, where the same command does the rest. Slurm itself may
queue a job anew too: while its queue has one that is not over, no exit status of before counts.
"""

import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from pipeline.errors import RunError, UsageError
from pipeline.submission import Job, Log, State, get_cluster_settings, render_template, run_command
from pipeline.submission.local import SubmissionFolder
from pipeline.system.error_messages import format_one_line

PENDING_STATES = """PENDING CONFIGURING POWER_UP_NODE REQUEUED REQUEUE_FED REQUEUE_HOLD RESV_DEL_HOLD
SPECIAL_EXIT EXPEDITING SUSPENDED""".split()
RUNNING_STATES = "RUNNING COMPLETING RESIZING SIGNALING STAGE_OUT STOPPED REVOKED".split()
"""REVOKED: another cluster of a federation runs it."""
FINAL_STATE_PHASES = {
    "COMPLETED": "succeeded",
    "CANCELLED": "stopped",
    "FAILED": "failed",
    "BOOT_FAIL": "failed",
    "DEADLINE": "failed",
    "LAUNCH_FAILED": "failed",
    "NODE_FAIL": "failed",
    "OUT_OF_MEMORY": "failed",
    "PREEMPTED": "failed",
    "RECONFIG_FAIL": "failed",
    "TIMEOUT": "failed",
}
AWAY = re.compile(r"Unable to contact slurm|timed out|Zero Bytes|temporarily|try again", re.I)
"""Of a controller that is busy, or is being replaced."""
NUMBER = re.compile(r"^(?:Submitted batch job )?(\d+)(?:;| on cluster )?(\S+)?\s*$", re.M)
"""What sbatch says, with and without --parsable: a job's number and, of several, the cluster."""
REGISTRATION_DELAY_S = 60.0
"""A job that was sent no longer ago may be one that not all of Slurm knows."""


@dataclass(frozen=True, kw_only=True)
class Slurm:
    """Submits with sbatch from a machine that shares `folder` and this one with the nodes."""

    folder: str
    partition: str | None
    account: str | None
    gpus: int
    time: str
    notice_s: int
    setup: Sequence[str]
    options: Sequence[str]

    remote: ClassVar[bool] = False
    recurring: ClassVar[bool] = False

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """None: a node is a machine with an embedded Ray."""
        return []

    def preview(self, job: Job, id: str) -> str:
        """The script for sbatch."""
        folder = SubmissionFolder(self.folder, id).path
        given = {
            "job-name": id,
            "nodes": 1,
            "ntasks": 1,
            "mem": 0,  # all that the node has
            "gres": f"gpu:{self.gpus}" if self.gpus else None,
            "time": self.time,
            "signal": f"B:TERM@{self.notice_s}",
            "open-mode": "append",
            "output": folder / "log",
            "partition": self.partition,
            "account": self.account,
        }
        named = [f"--{name}={value}" for name, value in given.items() if value is not None]
        return render_template(
            "job.sh.j2",
            id=id,
            directives=["--exclusive", "--requeue", *named, *self.options],
            setup=self.setup,
            requeue=True,
            cwd=Path.cwd(),
            command=shlex.join(job.command(sys.executable)),
            folder=folder,
        )

    def check(self, job: Job, say: Log) -> None:
        """Whether the job drains in time, and what Slurm itself says of the script."""
        grace = (get_cluster_settings(job.settings) or {}).get("grace_s", 0)
        if grace >= self.notice_s:
            raise UsageError(
                f"cluster.grace_s={grace:g}: the job must finish what is under way within "
                f"submit.notice_s={self.notice_s}; give less, or a longer notice"
            )
        said = _slurm("sbatch", "--test-only", stdin=self.preview(job, job.id))
        if said:
            say(said)

    def start(self, job: Job, id: str) -> None:
        """By sbatch."""
        folder = SubmissionFolder(self.folder, id)
        folder.create({"job.sh": self.preview(job, id)})
        try:
            said = _slurm("sbatch", "--parsable", str(folder.path / "job.sh"))
        except RunError:
            if self._number(folder) is None:  # else it was queued, and the answer was lost
                shutil.rmtree(folder.path)
                raise
            return
        if (found := NUMBER.search(said)) is None:
            raise RunError(f"sbatch names no job: {format_one_line(said)}")
        folder.write("number", ";".join(filter(None, found.groups())))

    def get_state(self, id: str) -> State | None:
        """By its place in the queue, then by its exit status, then by Slurm's accounting."""
        folder = SubmissionFolder(self.folder, id)
        if folder.read("job.sh") is None:
            return None
        age = time.time() - (folder.path / "job.sh").stat().st_mtime
        if (number := self._number(folder)) is None:
            if age < REGISTRATION_DELAY_S:
                return State(phase="pending", message="it is being submitted")
            return State(phase="failed", message="it never got to Slurm")
        queued = _queued(number)  # asked for first: it may end meanwhile
        ended = folder.read_final_state()
        if ended and (ended.phase == "succeeded" or queued is None or queued.is_over):
            return ended
        if queued is None and age < REGISTRATION_DELAY_S:
            return State(phase="pending", message=f"Slurm does not know job {number} yet")
        return queued or _accounted(number)

    def read_log(self, id: str) -> str:
        """What it printed, all of its times."""
        return SubmissionFolder(self.folder, id).read("log") or ""

    def stop(self, id: str) -> None:
        """SIGTERM to the script alone, which has the job finish what is under way; one that does
        not run is cancelled."""
        folder = SubmissionFolder(self.folder, id)
        if (number := self._number(folder)) is None:
            raise RunError(f"{id}: Slurm has no such job")
        folder.write("stop", "")  # so that it is not queued anew
        queued = _queued(number)
        runs = queued is not None and queued.phase == "running"
        job, where = _of(number)
        _slurm("scancel", *where, *(["--batch", "--signal=TERM"] if runs else []), job)

    def _number(self, folder: SubmissionFolder) -> str | None:
        """A job's number; by its name where whoever sent it has not heard the answer."""
        if (known := folder.read("number")) is not None:
            return known.strip()
        mine = f"--user={os.getuid()}"
        found = _slurm("squeue", "--noheader", f"--name={folder.id}", mine, "--format=%A")
        if numbers := re.findall(r"^\s*(\d+)", found, re.M):
            folder.write("number", numbers[-1])
        return numbers[-1] if numbers else None


def parse_slurm_state(said: str) -> State | None:
    """What a state of squeue or sacct means, with what follows it: a reason, or who cancelled it;
    of an array's jobs, that which is least over. None where there is none."""
    found = []
    for line in said.splitlines():
        word, _, more = line.strip().partition(" ")
        word, more = word.rstrip("+").upper(), more.strip()
        if not word or word == "CLUSTER:":
            continue
        phase = "pending" if word in PENDING_STATES else FINAL_STATE_PHASES.get(word, "running")
        message = "" if more in ("", "None") else more
        if phase == "failed" or word not in ("PENDING", "RUNNING", "COMPLETED"):
            message = f"Slurm says {word} {message}".strip()
        if phase in ("failed", "stopped"):
            message += "; what was under way is lost, the same command does the rest"
        code = 0 if phase == "succeeded" else None
        found.append(State(phase=phase, code=code, message=message))
    order = ("running", "pending", "failed", "stopped", "succeeded")
    return min(found, key=lambda one: order.index(one.phase), default=None)


def _queued(number: str) -> State | None:
    """A job as the queue has it; None where it is not there any more."""
    job, where = _of(number)
    try:
        asked = ["--noheader", f"--jobs={job}", "--states=all", "--format=%T %r"]
        return parse_slurm_state(_slurm("squeue", *where, *asked))
    except RunError as error:
        if "Invalid job id" in str(error):
            return None
        raise


def _accounted(number: str) -> State:
    """How a job ended that the queue has forgotten, where Slurm keeps accounts."""
    job, where = _of(number)
    lost = State(
        phase="failed",
        message=f"Slurm's job {number} is gone without an exit status: cancelled, or its node died",
    )
    try:
        asked = ["--noheader", "--parsable2", "--allocations", f"--jobs={job}", "--format=State"]
        found = parse_slurm_state(_slurm("sacct", *where, *asked))
    except (RunError, UsageError):
        return lost
    return found if found is not None and found.is_over else lost


def _of(number: str) -> tuple[str, list[str]]:
    """A job's number, and the option that names its cluster where there are several."""
    job, _, cluster = number.partition(";")
    return job, [f"--clusters={cluster}"] if cluster else []


def _slurm(*command: str, stdin: str | None = None) -> str:
    """What one of Slurm's commands says; of questions alone, asked again where nobody answers."""
    question = command[0] in ("squeue", "sacct")
    try:
        done = run_command(command, stdin=stdin, retry_pattern=AWAY if question else None)
    except FileNotFoundError:
        raise UsageError(
            f"submit=slurm: there is no {command[0]} here; submit from a login node of the cluster"
        ) from None
    except RunError as error:
        raise RunError(f"{command[0]} refuses: {error}") from None
    return (done.stdout + ("" if question else done.stderr)).strip()
