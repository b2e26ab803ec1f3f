"""A background process on this machine, in a folder that Slurm's jobs have as well.

<folder>/<id>/job.sh, log, exit     exit: the status, after "stopped" where it was asked to end
"""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from pipeline.errors import RunError
from pipeline.run.lock import read_process_start_time
from pipeline.storage.directory import Storage
from pipeline.submission import Job, Log, State, render_template


@dataclass(frozen=True)
class SubmissionFolder:
    """The folder of one submission."""

    parent: str
    id: str

    @property
    def path(self) -> Path:
        """Absolute, since the job may stand elsewhere."""
        return Path(self.parent).absolute() / self.id

    def create(self, files: Mapping[str, str]) -> None:
        """Make it, with these files. Raises RunError where it is there already."""
        try:
            self.path.mkdir(parents=True)
        except FileExistsError:
            raise RunError(f"{self.path} is there already: somebody else submits this") from None
        for name, content in files.items():
            self.write(name, content)

    def write(self, name: str, content: str) -> None:
        """A whole file or none."""
        Storage(str(self.path)).write(str(self.path / name), content.encode())

    def read(self, name: str) -> str | None:
        """What a file holds, None where it is not there."""
        try:
            return (self.path / name).read_text("utf-8", "replace")
        except FileNotFoundError:
            return None

    def read_final_state(self) -> State | None:
        """How it ended, None while it has not."""
        with suppress(FileNotFoundError):
            os.listdir(self.path)  # for NFS to look again, where another machine has written it
        if (told := self.read("exit")) is None:
            return None
        *stopped, code = told.split()
        phase = "stopped" if stopped else "succeeded" if code == "0" else "failed"
        return State(phase=phase, code=int(code))


@dataclass(frozen=True, kw_only=True)
class Local:
    """Runs a job below `folder` while this machine is up."""

    folder: str

    remote: ClassVar[bool] = False
    recurring: ClassVar[bool] = False

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """None."""
        return []

    def preview(self, job: Job, id: str) -> str:
        """The script."""
        return render_template(
            "job.sh.j2",
            id=id,
            directives=[],
            setup=[],
            requeue=False,
            cwd=Path.cwd(),
            command=shlex.join(job.command(sys.executable)),
            folder=SubmissionFolder(self.folder, id).path,
        )

    def check(self, job: Job, say: Log) -> None:
        """The job's own checks are all that there is."""

    def start(self, job: Job, id: str) -> None:
        """In a session of its own, so that it outlives the terminal."""
        folder = SubmissionFolder(self.folder, id)
        folder.create({"job.sh": self.preview(job, id)})
        with (folder.path / "log").open("wb") as log:
            process = subprocess.Popen(
                ["bash", str(folder.path / "job.sh")],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        folder.write("process", f"{process.pid} {read_process_start_time(process.pid)}")

    def get_state(self, id: str) -> State | None:
        """By its exit status, or its process."""
        folder = SubmissionFolder(self.folder, id)
        alive = self._process(folder) is not None  # looked for first: it may end meanwhile
        if ended := folder.read_final_state():
            return ended
        if alive:
            return State(phase="running")
        if folder.read("job.sh") is None:
            return None
        return State(phase="failed", message="its process is gone without an exit status")

    def read_log(self, id: str) -> str:
        """What it printed."""
        return SubmissionFolder(self.folder, id).read("log") or ""

    def stop(self, id: str) -> None:
        """SIGTERM, which lets it finish what is under way."""
        if (pid := self._process(SubmissionFolder(self.folder, id))) is not None:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    def _process(self, folder: SubmissionFolder) -> int | None:
        """Its script's process, while that lives."""
        pid, _, since = (folder.read("process") or "0 none").partition(" ")
        return int(pid) if read_process_start_time(int(pid)) == since else None
