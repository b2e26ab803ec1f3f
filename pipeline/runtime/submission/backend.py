"""The interface of a submission backend, and the job and state that it exchanges."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, ClassVar, Protocol, cast

from ...core.components import compute_fingerprint
from ...core.components.user_code.functions import hide_packed_functions
from ...core.system.exit_statuses import VERDICT_STATUSES
from ..run.settings import ClusterSettings

Log = Callable[[str], None]
"""A function that shows one message to the user."""
INPUTS_KEY = "inputs"
"""The entry of a job's metadata that holds the hash of its inputs."""


@dataclass(frozen=True, kw_only=True)
class Job:
    """One of our commands, ready to be submitted.

    Attributes:
        name: The name of the job, such as `run`.
        settings: The complete, validated settings that `overrides` produce.
        metadata: Labels that are stored with the submission, such as the git revision.
        further_cells: The settings of a sweep's other valid cells.
        strategy: The `sweep` settings of a sweep.
        code: The hash of the code that the job runs.
        recorded_command: The words that the job appends to `<out>/command.txt`.
        has_unknown_inputs: Whether an input may have changed without changing `inputs`.
        has_lost_results: Whether `out` is missing, and with it the rows of any tasks.
        needs_check: Whether only the job itself can tell that `out` holds its present results.
        continues: The ID of an earlier submission of the same work, whose tasks still count.
    """

    name: str
    overrides: Sequence[str]
    settings: Mapping[str, Any]
    metadata: Mapping[str, str]
    further_cells: Sequence[Mapping[str, Any]] = ()
    strategy: Mapping[str, Any] | None = None
    code: str = ""
    recorded_command: Sequence[str] = ()
    has_unknown_inputs: bool = False
    has_lost_results: bool = False
    needs_check: bool = False
    continues: str | None = None

    @property
    def id(self) -> str:
        """The ID of the job: a valid Kubernetes name that depends on the settings and the code."""
        identity = [self.typed_overrides, self.cells, self.code]
        return f"{self.name}-{compute_fingerprint(identity)[:12]}"

    @property
    def typed_overrides(self) -> list[str]:
        """The arguments without the packed files, which also hold code that is never called."""
        return hide_packed_functions(self.overrides)

    @property
    def cells(self) -> list[Mapping[str, Any]]:
        """The settings of each cell of a sweep, or of the single run."""
        return [self.settings, *self.further_cells]

    @property
    def inputs(self) -> str | None:
        """The hash of all that the job's results depend on, once it has been inspected."""
        return self.metadata.get(INPUTS_KEY)

    @property
    def grace_s(self) -> float:
        """The job's `cluster.grace_s`, or 0 if it has no workers."""
        return (get_cluster_settings(self.settings) or {}).get("grace_s", 0)

    def command(self, python: str = "python") -> list[str]:
        """Return the words of the command that runs the job with the interpreter `python`."""
        return [python, "-m", "pixel_quorum", self.name, *self.overrides]


@dataclass(frozen=True, kw_only=True)
class State:
    """The state of a submission.

    Attributes:
        phase: `pending`, `running`, `succeeded`, `failed`, `stopped`, or `scheduled` for a
            recurring job whose latest run has not failed.
        code: The exit code of the job's process, if known. A negative code is a signal.
        inputs: The `Job.inputs` with which it was submitted, if they were recorded.
        has_missing_parts: Whether a part has ended without success, although others may still run.
    """

    phase: str
    code: int | None = None
    message: str = ""
    inputs: str | None = field(default=None, compare=False)
    has_missing_parts: bool = False

    @property
    def is_over(self) -> bool:
        """Whether there is nothing more to wait for. This includes a scheduled job."""
        return self.phase not in ("pending", "running")

    @property
    def has_verdict(self) -> bool:
        """Whether the job has done all its work, and its exit status reports a bad verdict."""
        return self.phase == "failed" and self.code in VERDICT_STATUSES

    @property
    def exit_status(self) -> int:
        """The exit status for a shell.

        It is 0 unless the job failed or was stopped, so it is also 0 for an unfinished job.
        Otherwise it is the job's exit code, 128 + n for signal n, or 1 if the code is 0 or unknown.
        """
        if self.phase not in ("failed", "stopped"):
            return 0
        code = self.code or 1
        return code if 0 < code < 256 else 128 + abs(code) % 128


@dataclass(frozen=True, kw_only=True)
class Submission:
    """An entry in the list of a backend's submissions.

    Attributes:
        time: When it was submitted.
        metadata: The `Job.metadata`. Earlier releases have recorded neither `user` nor `out`.
        has_ended: Whether it is known to have ended, without a further query.
    """

    id: str
    time: datetime
    metadata: Mapping[str, str]
    has_ended: bool


class Backend(Protocol):
    """A way to run jobs on other machines or at a later time.

    The methods raise `UsageError` for a problem that the user must fix, and `RunError` if the
    remote system refuses a request or cannot be reached.

    Attributes:
        remote: Whether jobs run on machines that cannot see this machine's files.
        recurring: Whether a submission is a schedule. It is then identified by the job's name and
            not by its settings, and a new submission replaces it.
    """

    remote: ClassVar[bool]
    recurring: ClassVar[bool]

    @property
    def runtime(self) -> object:
        """The backend's settings that can change a job's results, unlike its resources."""
        return None

    def locate(self, path: str) -> str | None:
        """Return where this machine finds a job's path or URL, or None if it has no access."""
        return path

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """Return the overrides that a job needs on this backend, like `cluster.address=auto`."""
        return []

    def validate(self, job: Job, id: str, *, is_dry_run: bool) -> None:
        """Raise `UsageError` for a mistake that shows without asking the cluster."""
        return

    def preview(self, job: Job, id: str) -> str:
        """Return the script, manifest or request that `start` would send."""
        ...

    def check(self, job: Job, log: Log) -> None:
        """Raise an error if the job cannot run on this backend, and log any harmless notes."""
        ...

    def start(self, job: Job, id: str) -> str | None:
        """Submit the job under an unused ID, and return a name such as "Slurm job 7", or None."""
        ...

    def get_state(self, id: str) -> State | None:
        """Return the state of a submission, or None if there is no such submission."""
        ...

    def list_submissions(self) -> list[Submission]:
        """List the submissions that Pixel Quorum has made, by any user and in any order."""
        ...

    def read_log(self, id: str) -> str:
        """Return what the job has printed so far."""
        ...

    def read_logs(self, id: str) -> dict[str, str]:
        """Return the output of each part of the job, by the prefix that its lines should get."""
        return {"": self.read_log(id)}

    def stop(self, id: str) -> None:
        """Request that a submission stops, without waiting. `get_state` shows when it has ended."""
        ...


def get_cluster_settings(settings: Mapping[str, Any]) -> ClusterSettings | None:
    """Return a job's `cluster` settings, or None if it has no workers.

    In `aggregate`, `cluster` is an unrelated text setting that groups images.
    """
    cluster = settings.get("cluster")
    return cast(ClusterSettings, cluster) if isinstance(cluster, Mapping) else None


def build_cluster_overrides(cluster: ClusterSettings, **values: object) -> list[str]:
    """Return overrides for those of the given `cluster` settings that the user has not set."""
    return [
        f"cluster.{name}={value}" for name, value in values.items() if cluster.get(name) is None
    ]
