"""The tasks of a submission that is a Slurm array.

<folder>/<id>/             The last job, which joins the tasks' rows and writes the report.
<folder>/<id>/owners       For each task, the ID of the submission that runs it.
<folder>/<id>/tasks/       The script and the number of the array.
<folder>/<id>/tasks/<i>/   The log and the exit status of one task.

A submission takes over the tasks of the one before that have succeeded or have not ended yet, so
its own array holds only the others.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from .backend import State
from .job_folder import SubmissionFolder
from .slurm_queue import find_job_number, read_task_states

OWNERS_FILE = "owners"


@dataclass(frozen=True)
class Task:
    """One task, and the submission whose array runs it."""

    index: int
    owner: SubmissionFolder

    @property
    def folder(self) -> SubmissionFolder:
        """The directory of the task's log and exit status."""
        return get_array_folder(self.owner).get_child(str(self.index))

    @property
    def number(self) -> str:
        """The task's job number, in the form `<array>_<index>[;<cluster>]`."""
        array, *cluster = str(find_job_number(get_array_folder(self.owner))).split(";")
        return ";".join([f"{array}_{self.index}", *cluster])


def get_array_folder(submission: SubmissionFolder) -> SubmissionFolder:
    """Return the directory of a submission's own array."""
    return submission.get_child("tasks")


def list_tasks(submission: SubmissionFolder) -> list[Task]:
    """List the tasks of a submission. A single job has none."""
    owners = (submission.read(OWNERS_FILE) or "").splitlines()
    return [Task(index, replace(submission, id=id)) for index, id in enumerate(owners)]


def read_states(tasks: Sequence[Task]) -> dict[Task, State]:
    """Return the state of each task, with one query for each array."""
    states: dict[Task, State] = {}
    for owner in {task.owner for task in tasks}:
        owned = [task for task in tasks if task.owner == owner]
        found = read_task_states(get_array_folder(owner), [task.index for task in owned])
        states.update(zip(owned, found, strict=True))
    return {task: states[task] for task in tasks}


def combine_states(tasks: Sequence[State], last_job: State) -> State:
    """Return the state of a whole submission, which succeeds only with its last job."""
    if all(task.phase == "succeeded" for task in tasks):
        message = f"All {len(tasks)} tasks have succeeded, and this job joins them. "
        message += last_job.message
        return replace(last_job, message=message.strip())
    indices: dict[str, list[int]] = {}
    for index, task in enumerate(tasks):
        indices.setdefault(task.phase, []).append(index)
    phases = "; ".join(
        f"task{'s' * (len(own) > 1)} {format_indices(own)} {phase}"
        for phase, own in indices.items()
    )
    phase = next(name for name in ("running", "pending", "failed", "stopped") if name in indices)
    missing = indices.get("failed") or indices.get("stopped")
    sentences = [f"{phases.capitalize()}."]
    culprit = (missing or indices[phase])[0]
    if tasks[culprit].message:
        sentences.append(f"Task {culprit}: {tasks[culprit].message}")
    if missing:
        sentences.append("No table is written until the same command has completed the tasks.")
    return State(
        phase=phase,
        code=tasks[indices[phase][0]].code,
        message=" ".join(sentences),
        has_missing_parts=bool(missing) or last_job.is_over,
    )


def format_indices(indices: Iterable[int]) -> str:
    """Write ascending numbers as Slurm does, such as `0-2,5`."""
    groups = groupby(enumerate(indices), key=lambda pair: pair[1] - pair[0])
    spans = ([index for _, index in group] for _, group in groups)
    return ",".join(f"{span[0]}-{span[-1]}" if span[1:] else str(span[0]) for span in spans)
