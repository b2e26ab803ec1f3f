"""Talk to Slurm: submit a script, read the states of jobs and tasks, and stop them."""

import os
import re
import time
from collections.abc import Callable, Sequence
from functools import cache, partial

from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import RunError, UsageError
from ..run.requested_gpus import GPU_USER_VARIABLE
from .backend import State
from .job_folder import SubmissionFolder
from .programs import run_command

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
IGNORED_VARIABLE_PATTERN = re.compile(
    "SQUEUE_.*|SCANCEL_.*|SBATCH_WAIT"  # They would hide a job, or make a command wait.
    "|SBATCH_GPUS.*"  # They would conflict with the GPUs of the settings.
    # They describe the allocation from which a job is submitted. Slurm passes on the first as 1.
    f"|SLURM_(CPUS|TRES)_PER_TASK|{GPU_USER_VARIABLE}"
)
"""Matches the variables that Slurm's commands, and thus the job, do not inherit."""


def submit_script(folder: SubmissionFolder, options: Sequence[str]) -> str:
    """Submit the script of a directory, and record and return its job number."""
    try:
        output = run_slurm("sbatch", "--parsable", *options, str(folder.path / "job.sh"))
        if (match := SBATCH_OUTPUT_PATTERN.search(output)) is None:
            raise RunError(
                f"The output of sbatch has no job number ({format_one_line(output)}). Use squeue "
                "to check whether the job was submitted."
            )
    except RunError:
        if number := find_job_number(folder):  # The job is queued. Only the reply was lost.
            return number
        raise
    number = ";".join(filter(None, match.groups()))
    folder.write("number", number)
    return number


def cancel_jobs(numbers: Sequence[str], *, are_running: bool = False) -> None:
    """Cancel waiting jobs, or send SIGTERM to the scripts of running jobs, which end in order."""
    if not numbers:
        return
    signal_options = ["--batch", "--signal=TERM"] if are_running else []
    job_ids = [split_job_number(number)[0] for number in numbers]
    try:
        run_slurm("scancel", *split_job_number(numbers[0])[1], *signal_options, *job_ids)
    except RunError as error:
        if not re.search("Invalid job id|already completing", str(error)):  # It has just ended.
            raise


def read_job_state(folder: SubmissionFolder) -> State:
    """Return a job's state from the queue, its exit status or Slurm's accounting records."""
    if (number := find_job_number(folder)) is None:
        return _describe_unsubmitted(folder)

    def explain_absence() -> State:
        if _is_recent(folder):
            return State(phase="pending", message=f"Slurm does not list job {number} yet.")
        return _parse_accounting_state(number, _query_accounting(number, "--format=State"))

    return _decide_state(folder, _query_queue(number, "--format=%T %r"), explain_absence)


def read_task_states(array: SubmissionFolder, indices: Sequence[int]) -> list[State]:
    """Return the states of some tasks of an array, each of which has a directory in `array`."""
    if (number := find_job_number(array)) is None:
        return [_describe_unsubmitted(array)] * len(indices)
    queue = _query_queue(number, "--array", "--format=%K %T %r")
    queued = dict(re.findall(r"^\s*(\d+) (.*)", queue, re.MULTILINE))

    @cache
    def read_records() -> dict[str, str]:
        return dict(re.findall(r"_(\d+)\|(.*)", _query_accounting(number, "--format=JobID,State")))

    def explain_absence(index: str) -> State:
        if not queue and _is_recent(array):
            return State(phase="pending", message=f"Slurm does not list job {number} yet.")
        return _parse_accounting_state(f"{number}_{index}", read_records().get(index, ""))

    return [
        _decide_state(array.get_child(i), queued.get(i, ""), partial(explain_absence, i))
        for i in map(str, indices)
    ]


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


def find_job_number(folder: SubmissionFolder) -> str | None:
    """Return the Slurm job number of a submission, or None if Slurm has no such job.

    If no number is recorded because sbatch's reply was lost, the queue is searched by name, and the
    number is written to the submission's directory.
    """
    recorded = folder.read("number")
    if recorded is not None:
        return recorded.strip()
    filters = [f"--name={folder.job_name}", f"--user={os.getuid()}"]
    output = run_slurm("squeue", "--noheader", *filters, "--format=%F")
    numbers = re.findall(r"^\s*(\d+)", output, re.MULTILINE)
    if not numbers:
        return None
    folder.write("number", numbers[-1])
    return numbers[-1]


def _decide_state(
    folder: SubmissionFolder, queue_entry: str, explain_absence: Callable[[], State]
) -> State:
    """Choose between the queue and the exit status, which a requeued job may have left behind.

    The queue must be read first. In the other order, the job could end between the two checks.
    """
    queue_state = parse_slurm_state(queue_entry)
    final_state = folder.read_final_state()
    is_active = queue_state is not None and not queue_state.is_over
    if final_state and (final_state.phase == "succeeded" or not is_active):
        return final_state
    if queue_state is None and folder.read("stop") is not None:
        return State(phase="stopped")
    return queue_state or explain_absence()


def _is_recent(folder: SubmissionFolder) -> bool:
    script = folder.path / "job.sh"
    return script.exists() and time.time() - script.stat().st_mtime < REGISTRATION_DELAY_S


def _describe_unsubmitted(folder: SubmissionFolder) -> State:
    if _is_recent(folder):
        return State(phase="pending", message="The job is being submitted.")
    return State(phase="failed", message="The job never reached Slurm. Submit it again.")


def _query_queue(number: str, *options: str) -> str:
    """Return what squeue says of a job, which is nothing once the job has left the queue."""
    job_id, cluster_options = split_job_number(number)
    selection = [*cluster_options, f"--jobs={job_id}", "--states=all"]
    try:
        return run_slurm("squeue", "--noheader", *selection, *options)
    except RunError as error:
        if "Invalid job id" in str(error):
            return ""
        raise


def _query_accounting(number: str, *options: str) -> str:
    """Return what sacct says of a job. Not every cluster has accounting."""
    job_id, cluster_options = split_job_number(number)
    selection = [*cluster_options, f"--jobs={job_id}", "--allocations"]
    try:
        return run_slurm("sacct", "--noheader", "--parsable2", *selection, *options)
    except RunError, UsageError:
        return ""


def _parse_accounting_state(number: str, record: str) -> State:
    """Return how a job that has left the queue ended. Without a record, it counts as failed."""
    state = parse_slurm_state(record)
    if state is not None and state.is_over:
        return state
    return State(
        phase="failed",
        message=f"Slurm job {number} is gone without an exit status. It was cancelled, or its node "
        "died. Run the same command again to compute the rest.",
    )


def split_job_number(number: str) -> tuple[str, list[str]]:
    """Split `<job ID>[;<cluster>]` into the job ID and the options that select the cluster."""
    job_id, _, cluster = number.partition(";")
    return job_id, [f"--clusters={cluster}"] if cluster else []


def run_slurm(*command: str, stdin: str | None = None) -> str:
    """Run a Slurm command and return its output. Only queries are retried."""
    program = command[0]
    is_query = program in ("squeue", "sacct")
    retry_pattern = TRANSIENT_ERROR_PATTERN if is_query else None
    environment = {
        name: value
        for name, value in os.environ.items()
        if not IGNORED_VARIABLE_PATTERN.fullmatch(name)
        and not (name == "SBATCH_GRES" and "gpu" in value)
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
