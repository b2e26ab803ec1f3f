"""The backend for a background process on this machine."""

import os
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ...core.system.platforms import refuse_windows
from ..run.processes import read_process_start_time
from .backend import Backend, Job, Log, State, Submission
from .job_folder import SubmissionFolder, list_folder_submissions
from .templates import render_template


@dataclass(frozen=True, kw_only=True)
class Local(Backend):
    """Runs a job in a background process that survives the closing of the terminal.

    `conf/submit/local.yaml` explains the field.
    """

    folder: str

    remote: ClassVar[bool] = False
    recurring: ClassVar[bool] = False

    def preview(self, job: Job, id: str) -> str:
        """Return the shell script that runs the job."""
        return render_template(
            "job.sh.j2",
            id=id,
            directives=[],
            setup=[],
            variables={},
            requeue=False,
            cwd=Path.cwd(),
            command=shlex.join(job.command(sys.executable)),
            folder=shlex.quote(str(SubmissionFolder(self.folder, id).path)),
        )

    def check(self, job: Job, log: Log) -> None:
        """Raise `UsageError` on Windows, which cannot run the job's script."""
        refuse_windows("submit=local")

    def start(self, job: Job, id: str) -> None:
        """Start the script in a new process session, and record its process ID."""
        folder = SubmissionFolder(self.folder, id)
        folder.record_job(job, {"job.sh": self.preview(job, id)})
        with (folder.path / "log").open("wb") as log_file:
            process = subprocess.Popen(
                ["bash", str(folder.path / "job.sh")],
                stdin=subprocess.DEVNULL,
                stdout=log_file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        folder.write("process", f"{process.pid} {read_process_start_time(process.pid)}")

    def get_state(self, id: str) -> State | None:
        """Return the state from the job's exit status, or else from whether its process lives.

        The result is None if there is no submission with this ID.
        """
        folder = SubmissionFolder(self.folder, id)
        # The process is checked first. In the other order, it could end between the two checks.
        is_alive = _find_live_pid(folder) is not None
        if final_state := folder.read_final_state():
            return folder.add_inputs(final_state)
        if is_alive:
            return folder.add_inputs(State(phase="running"))
        if folder.read("job.sh") is None:
            return None
        message = "The process has ended without an exit status. It may have been killed."
        return State(phase="failed", message=message)

    def list_submissions(self) -> list[Submission]:
        """List the local jobs in `folder`."""
        return list_folder_submissions(self.folder, are_on_slurm=False)

    def read_log(self, id: str) -> str:
        """Return the content of the job's log file, or an empty string if there is no file."""
        return SubmissionFolder(self.folder, id).read("log") or ""

    def stop(self, id: str) -> None:
        """Send SIGTERM, which lets the job finish its images in flight.

        This does not wait for the job, and does nothing if the job is not running.
        """
        pid = _find_live_pid(SubmissionFolder(self.folder, id))
        if pid is not None:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)


def _find_live_pid(folder: SubmissionFolder) -> int | None:
    """Return the process ID of a submission's script, or None if it is not running."""
    record = folder.read("process")
    if not record:
        return None
    pid, _, start_time = record.partition(" ")
    return int(pid) if read_process_start_time(int(pid)) == start_time else None
