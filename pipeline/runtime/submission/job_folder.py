"""The directory in which the local and the Slurm backend keep one submission.

<folder>/<id>/job.sh    The script that runs the job.
<folder>/<id>/inputs    The hash of the job's inputs.
<folder>/<id>/metadata  The job's metadata, as JSON.
<folder>/<id>/log       The job's output.
<folder>/<id>/exit      The exit status, preceded by "stopped" if SIGTERM cut the work short, or by
                        "stalled" if Slurm's time limit did so repeatedly without any progress.
"""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from ...core.system.files import write_atomically
from ...errors import RunError
from .backend import Job, State, Submission


@dataclass(frozen=True)
class SubmissionFolder:
    """The directory `<parent>/<id>` of one submission."""

    parent: str
    id: str

    @property
    def path(self) -> Path:
        """The directory's path. It is absolute, because the job may change its directory."""
        return Path(self.parent).absolute() / self.id

    @property
    def job_name(self) -> str:
        """The name of the job in a scheduler's queue."""
        return self.id.replace("/", "-")

    def get_child(self, name: str) -> SubmissionFolder:
        """Return the directory of a part of this submission."""
        return replace(self, id=f"{self.id}/{name}")

    def create(self, files: Mapping[str, str]) -> None:
        """Create the directory, which claims the ID, and write its first files."""
        try:
            self.path.mkdir(parents=True)
        except FileExistsError:
            raise RunError(
                f"{self.path} already exists. Another process may be submitting the same job. If "
                "not, remove that directory and try again."
            ) from None
        for name, content in files.items():
            self.write(name, content)

    def record_job(self, job: Job, files: Mapping[str, str]) -> None:
        """Create the directory of a whole submission."""
        self.create({"inputs": job.inputs or "", "metadata": json.dumps(job.metadata), **files})

    def write(self, name: str, content: str) -> None:
        """Write a file atomically, so that a reader never sees a part of it."""
        write_atomically(str(self.path / name), content.encode())

    def read(self, name: str) -> str | None:
        """Return the text of a file in this directory, or None if it does not exist."""
        try:
            return (self.path / name).read_text("utf-8", "replace")
        except FileNotFoundError:
            return None

    def add_inputs(self, state: State | None) -> State | None:
        """Return a state of this submission together with the recorded hash of its inputs."""
        return state and replace(state, inputs=self.read("inputs") or None)

    def read_final_state(self) -> State | None:
        """Return the state that the `exit` file records, or None if the job has not written it."""
        with suppress(FileNotFoundError):
            os.listdir(self.path)  # This makes NFS notice files that another machine has written.
        content = self.read("exit")
        if content is None:
            return None
        *ending, code = content.split()
        if ending == ["stalled"]:
            message = (
                "The job has reached its time limit several times in a row without finishing an "
                "image. Raise submit.time and submit it again."
            )
            return State(phase="failed", code=int(code), message=message)
        if ending:
            return State(phase="stopped", code=int(code))
        return State(phase="succeeded" if code == "0" else "failed", code=int(code))


def list_folder_submissions(parent: str, *, are_on_slurm: bool) -> list[Submission]:
    """List the submissions of one of the two backends, which may share their directory."""
    submissions = []
    for script in Path(parent).glob("*/job.sh"):
        folder = SubmissionFolder(parent, script.parent.name)
        if ("\n#SBATCH " in (folder.read("job.sh") or "")) == are_on_slurm:
            submission = Submission(
                id=folder.id,
                time=datetime.fromtimestamp(script.stat().st_mtime, UTC),
                metadata=json.loads(folder.read("metadata") or "{}"),
                has_ended=folder.read("exit") is not None,
            )
            submissions.append(submission)
    return submissions
