"""The backend for a single-node Slurm job that requeues itself until its work is done.

Slurm sends SIGTERM `notice_s` before the time limit. The job then finishes its images in flight
within `cluster.grace_s`, and the script requeues it, so that the same command computes the rest.
The script gives up after `MAX_STALLED_ROUNDS` rounds in a row in which no image was finished.

Slurm may also requeue a job by itself. A stored failure therefore does not count while the job is
still pending or running in the queue.

The script requeues a job only while Slurm reports it as running. Otherwise, a cancelled job would
come back.
"""

import math
import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ...core.compat.old_members import serve_old_members
from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import RunError, UsageError
from ..run.progress_marker import PROGRESS_MARKER_VARIABLE
from ..run.settings import DEFAULT_THREADS
from .backend import Backend, Job, Log, State, get_cluster_settings
from .job_folder import SubmissionFolder
from .programs import run_command
from .sbatch_options import choose_resources, find_option, parse_time_limit, split_options
from .templates import render_template

PENDING_STATES = """PENDING CONFIGURING POWER_UP_NODE REQUEUED REQUEUE_FED REQUEUE_HOLD
RESV_DEL_HOLD SPECIAL_EXIT EXPEDITING SUSPENDED""".split()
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
PHASE_PRIORITY = ("running", "pending", "failed", "stopped", "succeeded")
"""A job array is in the first of these phases that any of its jobs is in."""
TRANSIENT_ERROR_PATTERN = re.compile(
    r"Unable to contact slurm|timed out|Zero Bytes|temporarily|try again", re.IGNORECASE
)
"""Matches the errors of a controller that is busy or is being replaced."""
SBATCH_OUTPUT_PATTERN = re.compile(
    r"^(?:Submitted batch job )?(\d+)(?:;| on cluster )?(\S+)?\s*$", re.MULTILINE
)
"""Captures the job number and the optional cluster name, with or without `--parsable`."""
REGISTRATION_DELAY_S = 60.0
"""For this long after its submission, a job may still be unknown to some parts of Slurm."""
EARLY_SIGNAL_S = 60
"""Slurm may send its signal this much earlier than it was asked to."""
MIN_WORK_S = 60
"""The least time before the signal in which a job can load its model and finish some images."""
MAX_STALLED_ROUNDS = 3
IGNORED_VARIABLE_PATTERN = re.compile(r"SQUEUE_.*|SCANCEL_.*|SBATCH_WAIT")
"""Matches the user's variables that would hide a job from a command, or make the command wait."""


@serve_old_members
@dataclass(frozen=True, kw_only=True)
class Slurm(Backend):
    """Submits a job with sbatch. The nodes must share `folder` and the working directory.

    `conf/submit/slurm.yaml` explains the fields.
    """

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

    @property
    def runtime(self) -> object:
        """The lines that prepare the job's environment."""
        return list(self.setup)

    def preview(self, job: Job, id: str) -> str:
        """Return the script for sbatch."""
        return render_template(
            "job.sh.j2",
            id=id,
            directives=self._list_directives(job, id),
            setup=self.setup,
            requeue=True,
            marker_variable=PROGRESS_MARKER_VARIABLE,
            max_stalled_rounds=MAX_STALLED_ROUNDS,
            cwd=Path.cwd(),
            command=shlex.join(job.command(sys.executable)),
            folder=SubmissionFolder(self.folder, id).path,
        )

    def check(self, job: Job, log: Log) -> None:
        """Verify that the job has time to work and to stop, and let Slurm test the script.

        Raises:
            UsageError: If `cluster.grace_s` is not shorter than `notice_s`, or `time` is too short.
            RunError: If Slurm refuses the job.
        """
        if job.grace_s >= self.notice_s:
            raise UsageError(
                f"cluster.grace_s={job.grace_s:g}: The job must finish its images in flight within "
                f"submit.notice_s={self.notice_s}. Lower cluster.grace_s or raise submit.notice_s."
            )
        self._check_time_limit()
        options = split_options(self._list_directives(job, job.id))
        try:
            output = _slurm("sbatch", "--test-only", *options, stdin=self.preview(job, job.id))
        except RunError as error:
            if "node configuration is not available" not in str(error):
                raise
            raise RunError(
                f"{error} --dry-run shows what the job requests. Change it with submit.gpus, "
                "'submit.options=[--cpus-per-task=2,--mem=8G]' or, for a whole node, "
                "'submit.options=[--exclusive]'."
            ) from None
        if output:
            log(output)

    def start(self, job: Job, id: str) -> None:
        """Submit the script with sbatch, and record the job number.

        Raises:
            RunError: If sbatch fails or prints no job number.
        """
        folder = SubmissionFolder(self.folder, id)
        options = split_options(self._list_directives(job, id))
        folder.create({"inputs": job.inputs or "", "job.sh": self.preview(job, id)})
        try:
            output = _slurm("sbatch", "--parsable", *options, str(folder.path / "job.sh"))
        except RunError:
            if _find_job_number(folder) is not None:  # The job is queued. Only the reply was lost.
                return
            shutil.rmtree(folder.path)
            raise
        match = SBATCH_OUTPUT_PATTERN.search(output)
        if match is None:
            raise RunError(
                f"The output of sbatch has no job number ({format_one_line(output)}). Use squeue "
                "to check whether the job was submitted."
            )
        folder.write("number", ";".join(filter(None, match.groups())))

    def get_state(self, id: str) -> State | None:
        """Return the state from the queue, the job's exit status or Slurm's accounting records.

        The result is None if there is no submission with this ID.
        """
        folder = SubmissionFolder(self.folder, id)
        return folder.add_inputs(self._read_state(folder))

    def _read_state(self, folder: SubmissionFolder) -> State | None:
        if folder.read("job.sh") is None:
            return None
        is_recent = time.time() - (folder.path / "job.sh").stat().st_mtime < REGISTRATION_DELAY_S
        number = _find_job_number(folder)
        if number is None:
            if is_recent:
                return State(phase="pending", message="The job is being submitted.")
            return State(phase="failed", message="The job never reached Slurm. Submit it again.")
        # The queue is read first. In the other order, the job could end between the two checks.
        queue_state = _read_queue_state(number)
        final_state = folder.read_final_state()
        is_active = queue_state is not None and not queue_state.is_over
        if final_state and (final_state.phase == "succeeded" or not is_active):
            return final_state
        if queue_state is None and is_recent:
            return State(phase="pending", message=f"Slurm does not list job {number} yet.")
        return queue_state or _read_accounting_state(number)

    def read_log(self, id: str) -> str:
        """Return the job's log file, which covers all of its requeued attempts.

        The result is empty if the job has not started yet.
        """
        return SubmissionFolder(self.folder, id).read("log") or ""

    def stop(self, id: str) -> None:
        """Cancel a waiting job, or send SIGTERM to a running job's script so that it ends in order.

        Raises:
            RunError: If Slurm has no such job.
        """
        folder = SubmissionFolder(self.folder, id)
        number = _find_job_number(folder)
        if number is None:
            raise RunError(f"{id}: Slurm has no such job. Use squeue to list your jobs.")
        folder.write("stop", "")  # This file keeps the script from requeueing the job.
        queue_state = _read_queue_state(number)
        is_running = queue_state is not None and queue_state.phase == "running"
        signal_options = ["--batch", "--signal=TERM"] if is_running else []
        job_id, cluster_options = _split_job_number(number)
        _slurm("scancel", *cluster_options, *signal_options, job_id)

    def _list_directives(self, job: Job, id: str) -> list[str]:
        """Return the quoted options of sbatch. The user's options come last, so that they win.

        They are written into the script and also passed on the command line, because only the
        command line takes precedence over variables such as `SBATCH_PARTITION`.

        Raises:
            UsageError: If Slurm cannot write a log into `folder`, or an option is malformed.
        """
        log_path = str(SubmissionFolder(self.folder, id).path / "log")
        if "\\" in log_path or "\n" in log_path:
            raise UsageError(
                f"submit.folder={self.folder}: Slurm cannot write to a path that contains a "
                "backslash or a line break. Set submit.folder to another absolute path."
            )
        log_pattern = log_path.replace("%", "%%")  # Slurm would replace %a, %j and others.
        values = {
            "job-name": id,
            "nodes": 1,
            "ntasks": 1,
            "time": self.time,
            "signal": f"B:TERM@{self.notice_s}",
            "open-mode": "append",
            "output": log_pattern,
            "error": log_pattern if "SBATCH_ERROR" in os.environ else None,
            "partition": self.partition,
            "account": self.account,
        }
        directives = [
            f"--{name}={shlex.quote(str(value))}"
            for name, value in values.items()
            if value is not None
        ]
        cluster = get_cluster_settings(job.settings) or {}
        extra_cores = cluster.get("cpu_actors", 0) * (cluster.get("threads") or DEFAULT_THREADS)
        resources = choose_resources(split_options(self.options), self.gpus, extra_cores)
        return ["--requeue", *resources, *directives, *self.options]

    def _check_time_limit(self) -> None:
        """Raise `UsageError` if the signal could come before the job has done any work."""
        option = find_option(split_options(self.options), "--time", "-t")
        needed_s = self.notice_s + EARLY_SIGNAL_S + MIN_WORK_S
        if parse_time_limit(option or str(self.time)) < needed_s:
            setting = f"submit.options=[--time={option}]" if option else f"submit.time={self.time}"
            raise UsageError(
                f"{setting}: The job would have no time to work, because Slurm asks it to stop up "
                f"to {self.notice_s + EARLY_SIGNAL_S} s before this limit (submit.notice_s="
                f"{self.notice_s}). Raise the limit to at least {math.ceil(needed_s / 60)} minutes."
            )


def parse_slurm_state(output: str) -> State | None:
    """Return the state of the least finished job that squeue or sacct lists, or None for no job.

    Each line holds Slurm's state and an optional reason. A job array has several lines.
    """
    states = []
    for line in output.splitlines():
        name, _, reason = line.strip().partition(" ")
        name = name.rstrip("+").upper()
        if name and name != "CLUSTER:":
            states.append(_translate_state(name, reason.strip()))
    return min(states, key=lambda state: PHASE_PRIORITY.index(state.phase), default=None)


def _translate_state(name: str, reason: str) -> State:
    """Translate a state of Slurm. Any state that is neither pending nor final counts as running."""
    phase = "pending" if name in PENDING_STATES else FINAL_STATE_PHASES.get(name, "running")
    message = "" if reason == "None" else reason
    if name not in ("PENDING", "RUNNING", "COMPLETED"):
        message = end_sentence(f"Slurm reports {name} {message}".strip())
    if name == "OUT_OF_MEMORY":
        message += " Request more memory, for example with 'submit.options=[--mem=64G]'."
    if phase in ("failed", "stopped"):
        message += " The images in flight are lost. Run the same command again to compute the rest."
    return State(phase=phase, code=0 if phase == "succeeded" else None, message=message)


def _find_job_number(folder: SubmissionFolder) -> str | None:
    """Return the Slurm job number of a submission, or None if Slurm has no such job.

    If no number is recorded because sbatch's reply was lost, the queue is searched by name, and the
    number is written to the submission's directory.
    """
    recorded = folder.read("number")
    if recorded is not None:
        return recorded.strip()
    filters = [f"--name={folder.id}", f"--user={os.getuid()}"]
    output = _slurm("squeue", "--noheader", *filters, "--format=%A")
    numbers = re.findall(r"^\s*(\d+)", output, re.MULTILINE)
    if not numbers:
        return None
    folder.write("number", numbers[-1])
    return numbers[-1]


def _read_queue_state(number: str) -> State | None:
    """Return a job's state according to squeue, or None if the job has left the queue.

    Any other failure of squeue raises `RunError`.
    """
    job_id, cluster_options = _split_job_number(number)
    options = ["--noheader", f"--jobs={job_id}", "--states=all", "--format=%T %r"]
    try:
        return parse_slurm_state(_slurm("squeue", *cluster_options, *options))
    except RunError as error:
        if "Invalid job id" in str(error):
            return None
        raise


def _read_accounting_state(number: str) -> State:
    """Return how a job that has left the queue ended. Without a record, it counts as failed."""
    job_id, cluster_options = _split_job_number(number)
    options = ["--noheader", "--parsable2", "--allocations", f"--jobs={job_id}", "--format=State"]
    try:
        state = parse_slurm_state(_slurm("sacct", *cluster_options, *options))
    except (RunError, UsageError):  # Not every cluster has accounting.
        state = None
    if state is not None and state.is_over:
        return state
    return State(
        phase="failed",
        message=f"Slurm job {number} is gone without an exit status. It was cancelled, or its node "
        "died. Run the same command again to compute the rest.",
    )


def _split_job_number(number: str) -> tuple[str, list[str]]:
    """Split `<job ID>[;<cluster>]` into the job ID and the options that select the cluster."""
    job_id, _, cluster = number.partition(";")
    return job_id, [f"--clusters={cluster}"] if cluster else []


def _slurm(*command: str, stdin: str | None = None) -> str:
    """Run a Slurm command and return its output. Only queries are retried.

    Raises:
        UsageError: If the command is not installed.
        RunError: If the command fails.
    """
    program = command[0]
    is_query = program in ("squeue", "sacct")
    retry_pattern = TRANSIENT_ERROR_PATTERN if is_query else None
    environment = {
        name: value
        for name, value in os.environ.items()
        if not IGNORED_VARIABLE_PATTERN.fullmatch(name)
    }
    try:
        process = run_command(
            command, stdin=stdin, retry_pattern=retry_pattern, environment=environment
        )
    except FileNotFoundError:
        raise UsageError(
            f"submit=slurm: {program} is not installed on this machine, or is not on the PATH. "
            "Submit the job from a login node of the cluster."
        ) from None
    except RunError as error:
        raise RunError(f"{program} failed: {end_sentence(str(error))}") from None
    output = process.stdout if is_query else process.stdout + process.stderr
    return output.strip()
