"""The backend for Slurm, whose jobs take one node each and requeue themselves until done.

Slurm sends SIGTERM `notice_s` before the time limit. The job then finishes its images in flight
within `cluster.grace_s`, and the script requeues it, so that the same command computes the rest.
The script gives up after `MAX_STALLED_ROUNDS` rounds in a row in which no image was finished.

Slurm may also requeue a job by itself. A stored failure therefore does not count while the job is
still pending or running in the queue.

The script requeues a job only while Slurm reports it as running. Otherwise, a cancelled job would
come back.

With several `tasks`, an array of such jobs computes slices, and a last job depends on all of them.
"""

import math
import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ...core.components import build_component
from ...core.components.limits import Component, at_least, setting
from ...core.components.options import read_options
from ...errors import RunError, UsageError
from ..run.progress_marker import PROGRESS_MARKER_VARIABLE
from ..run.settings import DEFAULT_THREADS, RunOptions
from .backend import Backend, Job, Log, State, Submission, get_cluster_settings
from .gpu_request import build_gpu_variables
from .job_folder import SubmissionFolder, list_folder_submissions
from .sbatch_options import (
    choose_resources,
    complete_gres,
    count_gpus,
    find_option,
    parse_time_limit,
    split_options,
)
from .slurm_array import (
    OWNERS_FILE,
    Task,
    combine_states,
    format_indices,
    get_array_folder,
    list_tasks,
    read_states,
)
from .slurm_queue import (
    cancel_jobs,
    find_job_number,
    read_job_state,
    split_job_number,
    submit_script,
)
from .slurm_queue import run_slurm as _slurm
from .templates import render_template

ARRAY_JOBS = ("run",)
ARRAY_MODULE = "pixel_quorum.jobs._array"
EARLY_SIGNAL_S = 60
"""Slurm may send its signal this much earlier than it was asked to."""
MIN_WORK_S = 60
"""The least time before the signal in which a job can load its model and finish some images."""
MAX_STALLED_ROUNDS = 3


@dataclass(frozen=True, kw_only=True)
class Slurm(Component, Backend):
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
    # With more, run becomes an array over slices of the images, and a last job joins
    # and reports them. Each job gets the requested resources.
    tasks: int = setting(1, at_least(1))
    # The most tasks of an array that may run at once. null leaves that to Slurm.
    max_running: int | None = setting(None, at_least(1))

    remote: ClassVar[bool] = False
    recurring: ClassVar[bool] = False

    @property
    def runtime(self) -> object:
        """The lines that prepare the job's environment."""
        return list(self.setup)

    def locate(self, path: str) -> str | None:
        """Return the path itself, unless it is in a store that only `setup` gives access to."""
        sets_up_store = re.search(r"\b(AWS|AZURE|GOOGLE|FSSPEC)_", " ".join(self.setup))
        return None if sets_up_store and "://" in path else path

    def validate(self, job: Job, id: str, *, is_dry_run: bool) -> None:
        """Refuse an array that cannot work."""
        if self.tasks == 1:
            return
        _check_divisible(job, self.tasks)
        if find_option(split_options(self.options), "--array", "-a") is not None:
            raise UsageError(
                "submit.options: Leave out --array, because submit.tasks sets it. "
                "submit.max_running limits the tasks that run at once."
            )

    def preview(self, job: Job, id: str) -> str:
        """Return the script for sbatch. That of an array is followed by that of its last job."""
        folder = SubmissionFolder(self.folder, id)
        script = self._render_script(job, folder)
        if self.tasks == 1:
            return script
        return f"{self._render_script(job, get_array_folder(folder), range(self.tasks))}\n{script}"

    def check(self, job: Job, log: Log) -> None:
        """Verify that the job has time to work and to stop, and let Slurm test the script."""
        if job.grace_s >= self.notice_s:
            raise UsageError(
                f"cluster.grace_s={job.grace_s:g}: The job must finish its images in flight within "
                f"submit.notice_s={self.notice_s}. Lower cluster.grace_s or raise submit.notice_s."
            )
        self._check_time_limit()
        folder = SubmissionFolder(self.folder, job.id)
        indices = range(self.tasks) if self.tasks > 1 else ()
        options = split_options(self._list_directives(job, folder, indices))
        script = self._render_script(job, folder, indices)
        try:
            output = _slurm("sbatch", "--test-only", *options, stdin=script)
        except RunError as error:
            if self._count_gpus() and "Invalid generic resource" in str(error):
                raise RunError(
                    f"{error} `sinfo --format=%G` lists the kinds of GPUs. On a cluster without "
                    "GPUs, set submit.gpus=0."
                ) from None
            if "node configuration is not available" not in str(error):
                raise
            raise RunError(
                f"{error} --dry-run shows what the job requests, and `sinfo --format=%c,%m,%G` "
                "what the nodes have. Change the request with submit.gpus, "
                "'submit.options=[--cpus-per-task=2,--mem=8G]' or, for a whole node, "
                "'submit.options=[--exclusive]'."
            ) from None
        if output:
            # The number is that of the trial. The job itself gets another one.
            log(re.sub(r"Job \d+ to start", "The job is expected to start", output))

    def start(self, job: Job, id: str) -> str:
        """Submit a single job, or the missing tasks of an array and its last job.

        Raises:
            RunError: If sbatch fails. Nothing of this submission then remains.
        """
        folder = SubmissionFolder(self.folder, id)
        kept = self._take_over_tasks(job)
        owners = [id] * self.tasks if self.tasks > 1 else []
        for task in kept:
            owners[task.index] = task.owner.id
        options = split_options(self._list_directives(job, folder))
        folder.record_job(job, {OWNERS_FILE: "\n".join(owners)})
        array = get_array_folder(folder)
        if indices := [index for index, owner in enumerate(owners) if owner == id]:
            array.create({"job.sh": self._render_script(job, array, indices)})
            for index in indices:
                array.get_child(str(index)).create({})
        folder.write("job.sh", self._render_script(job, folder))
        submitted = []
        try:
            if indices:
                array_options = split_options(self._list_directives(job, array, indices))
                submitted.append(submit_script(array, array_options))
            unfinished = [task.number for task, state in kept.items() if not state.is_over]
            if awaited := [split_job_number(number)[0] for number in (*submitted, *unfinished)]:
                options += [
                    f"--dependency=afterok:{':'.join(awaited)}",
                    "--kill-on-invalid-dep=yes",
                ]
            submitted.append(submit_script(folder, options))
        except RunError:
            cancel_jobs(submitted)
            shutil.rmtree(folder.path)
            raise
        return " and ".join(f"Slurm job {split_job_number(number)[0]}" for number in submitted)

    def get_state(self, id: str) -> State | None:
        """Return the state of a job together with its tasks, or None if there is no such job."""
        folder = SubmissionFolder(self.folder, id)
        if folder.read("job.sh") is None:
            return None
        state = read_job_state(folder)
        if state.phase != "succeeded" and (tasks := list_tasks(folder)):
            state = combine_states(list(read_states(tasks).values()), state)
        return folder.add_inputs(state)

    def list_submissions(self) -> list[Submission]:
        """List the Slurm jobs in `folder`."""
        return list_folder_submissions(self.folder, are_on_slurm=True)

    def read_log(self, id: str) -> str:
        """Return the log of all rounds of the job, or else that of its first failed task.

        The result is empty if the job has not started yet.
        """
        folder = SubmissionFolder(self.folder, id)
        if log := folder.read("log"):
            return log
        states = read_states(list_tasks(folder))
        logs = (task.folder.read("log") for task in states if states[task].phase == "failed")
        return next(logs, None) or ""

    def read_logs(self, id: str) -> dict[str, str]:
        """Return the log of each task, and that of the last job."""
        folder = SubmissionFolder(self.folder, id)
        folders = {f"task {task.index}: ": task.folder for task in list_tasks(folder)}
        return {prefix: part.read("log") or "" for prefix, part in (folders | {"": folder}).items()}

    def stop(self, id: str) -> None:
        """Cancel the jobs that wait, and let those that run end in order."""
        folder = SubmissionFolder(self.folder, id)
        states = read_states(list_tasks(folder))
        if not states and find_job_number(folder) is None:
            raise RunError(f"{id}: Slurm has no such job. Use squeue to list your jobs.")
        _stop_last_job(folder)
        for phase in ("pending", "running"):
            tasks = [task for task, state in states.items() if state.phase == phase]
            for task in tasks:
                task.folder.write("stop", "")
            cancel_jobs([task.number for task in tasks], are_running=phase == "running")

    def _take_over_tasks(self, job: Job) -> dict[Task, State]:
        """Return the tasks of the submission that a job continues, unless they must run again."""
        if job.continues is None:
            return {}
        earlier = SubmissionFolder(self.folder, job.continues)
        states = read_states(list_tasks(earlier))
        if len(states) != self.tasks and not all(state.is_over for state in states.values()):
            raise UsageError(
                f"submit.tasks={self.tasks}: {earlier.id} is still at work with {len(states)} "
                "tasks. Use that number, or end it with --stop."
            )
        _stop_last_job(earlier)
        kept = {task: state for task, state in states.items() if not state.exit_status}
        return kept if len(states) == self.tasks else {}

    def _render_script(
        self, job: Job, folder: SubmissionFolder, indices: Sequence[int] = ()
    ) -> str:
        """Return the script of the tasks with these indices, or else of the single or last job."""
        task_index = '"$SLURM_ARRAY_TASK_ID"'
        command = shlex.join(job.command(sys.executable))
        if self.tasks > 1:
            program = shlex.join([sys.executable, "-m", ARRAY_MODULE])
            arguments = shlex.join([job.id, job.name, *job.overrides])
            command = f"{program} {task_index if indices else 'join'} {self.tasks} {arguments}"
        return render_template(
            "job.sh.j2",
            id=folder.job_name,
            directives=self._list_directives(job, folder, indices),
            setup=self.setup,
            variables=build_gpu_variables(job, self._count_gpus()),
            requeue=True,
            marker_variable=PROGRESS_MARKER_VARIABLE,
            max_stalled_rounds=MAX_STALLED_ROUNDS,
            cwd=Path.cwd(),
            command=command,
            folder=shlex.quote(str(folder.path)) + (f"/{task_index}" if indices else ""),
            # One task has the number of its array, which alone would mean all tasks.
            number=f'"$SLURM_ARRAY_JOB_ID"_{task_index}' if indices else '"$SLURM_JOB_ID"',
        )

    def _list_directives(
        self, job: Job, folder: SubmissionFolder, indices: Sequence[int] = ()
    ) -> list[str]:
        """Return the quoted options of sbatch. The user's options follow ours, so that they win.

        They are written into the script and also passed on the command line, because only the
        command line takes precedence over variables such as `SBATCH_PARTITION`.
        """
        log_path = str(folder.path)
        if "\\" in log_path or "\n" in log_path:
            raise UsageError(
                f"submit.folder={self.folder}: Slurm cannot write to a path that contains a "
                "backslash or a line break. Set submit.folder to another absolute path."
            )
        log_pattern = log_path.replace("%", "%%")  # Slurm would replace %a, %j and others.
        log_pattern += "/%a/log" if indices else "/log"
        throttle = f"%{self.max_running}" if self.max_running else ""
        values = {
            "job-name": folder.job_name,
            "array": format_indices(indices) + throttle if indices else None,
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
        words, gpus = split_options(self.options), self._count_gpus()
        resources = choose_resources(words, gpus, extra_cores)
        return ["--requeue", *resources, *directives, *self.options, *complete_gres(words, gpus)]

    def _count_gpus(self) -> int:
        return count_gpus(split_options(self.options), self.gpus)

    def _check_time_limit(self) -> None:
        """Raise `UsageError` if the signal could come before the job has done any work."""
        option = find_option(split_options(self.options), "--time", "-t")
        needed_s = self.notice_s + EARLY_SIGNAL_S + MIN_WORK_S
        if parse_time_limit(option or str(self.time)) < needed_s:
            limit = f"submit.options=[--time={option}]" if option else f"submit.time={self.time}"
            raise UsageError(
                f"{limit}: The job would have no time to work, because Slurm asks it to stop up "
                f"to {self.notice_s + EARLY_SIGNAL_S} s before this limit (submit.notice_s="
                f"{self.notice_s}). Raise the limit to at least {math.ceil(needed_s / 60)} minutes."
            )


def _stop_last_job(folder: SubmissionFolder) -> None:
    """Stop a single job, or the job that joins the tasks of an array."""
    if (number := find_job_number(folder)) and not (state := read_job_state(folder)).is_over:
        folder.write("stop", "")  # This file keeps the script from requeueing the job.
        cancel_jobs([number], are_running=state.phase == "running")


def _check_divisible(job: Job, n_tasks: int) -> None:
    """Raise `UsageError` unless the slices of a job can be computed independently."""
    if job.name not in ARRAY_JOBS:
        cause = f"Only {' and '.join(ARRAY_JOBS)} can be divided among tasks."
    elif any(cell["dataset"].get("slice") for cell in job.cells):
        cause = "The tasks set dataset.slice themselves, so the command must not."
    elif any(read_options(RunOptions, cell).stops_early for cell in job.cells):
        cause = "Early stopping (until=) needs the results of all images while it runs."
    elif job.strategy and build_component(job.strategy, "sweep").adaptive:
        cause = "An adaptive search needs the results of all images to choose its next cell."
    else:
        return
    raise UsageError(f"submit.tasks={n_tasks}: {cause} Change the command, or submit one task.")
