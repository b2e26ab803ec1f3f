"""The backend for a KubeRay RayJob, which starts a Ray cluster, runs one job and removes it."""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from importlib.metadata import version
from typing import Any, ClassVar

from ...core.compat.old_members import serve_old_members
from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from .backend import Job, Log, State, build_cluster_overrides, get_cluster_settings
from .kubectl import (
    compute_pod_grace_s,
    fetch_object,
    run_kubectl,
    validate_manifest,
)
from .templates import render_template

QUEUE_LABEL = "kueue.x-k8s.io/queue-name"
JOB_STATUS_PHASES = {
    "": "pending",
    "PENDING": "pending",
    "RUNNING": "running",
    "STOPPED": "stopped",
    "SUCCEEDED": "succeeded",
    "FAILED": "failed",
}
"""The phase for each value of a RayJob's `jobStatus`, which Ray reports."""
DEPLOYMENT_STATUS_PHASES = {
    "": "pending",
    "Initializing": "pending",
    "Waiting": "pending",
    "Suspending": "pending",
    "Suspended": "pending",
    "Retrying": "pending",
    "ValidationFailed": "failed",
    "Failed": "failed",
    "Running": None,
    "Complete": None,
}
"""The phase for each of KubeRay's `jobDeploymentStatus` values. With None, `jobStatus` decides."""
SUSPENDED_MESSAGE = "The job is suspended. Set `suspend` to false to resume it, or use --stop."


@serve_old_members
@dataclass(frozen=True, kw_only=True)
class KubeRay:
    """Creates a RayJob with kubectl. The container image holds the code.

    `conf/submit/kuberay.yaml` explains the fields.
    """

    image: str
    namespace: str
    min_workers: int
    max_workers: int
    gpus: int
    cpus: int
    memory: str
    queue: str | None
    claim: str | None
    secret: str | None
    node_selector: Mapping[str, str]
    keep_s: int
    deadline_s: int | None
    # The group to which Kubernetes gives the volume's files. null leaves them as they are.
    fs_group: int | None = 10001

    remote: ClassVar[bool] = True
    recurring: ClassVar[bool] = False

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """Return the overrides with which the job uses the Ray cluster that KubeRay starts.

        They describe the pods, most of which do not exist yet when the job plans its workers.

        Raises:
            UsageError: If a worker needs more GPUs than a pod has.
        """
        cluster = get_cluster_settings(settings)
        if cluster is None:
            return []
        if 0 < self.gpus < (cluster["gpus_per_actor"] or 0):
            raise UsageError(
                f"cluster.gpus_per_actor={cluster['gpus_per_actor']:g}: A worker cannot span "
                f"several pods. Lower this setting, or raise submit.gpus={self.gpus}."
            )
        return build_cluster_overrides(
            cluster,
            address="auto",
            nodes=self.max_workers,
            node_cpus=self.cpus,
            node_gpus=self.gpus,
        )

    def preview(self, job: Job, id: str) -> str:
        """Return the RayJob manifest."""
        return render_template(
            "rayjob.yaml.j2",
            **asdict(self),
            id=id,
            command=build_entrypoint(job.command()),
            metadata=job.metadata,
            grace_s=compute_pod_grace_s(job),
            ray_version=version("ray"),
        )

    def check(self, job: Job, log: Log) -> None:
        """Let the API server validate the manifest."""
        validate_manifest(self.namespace, self.preview(job, job.id))

    def start(self, job: Job, id: str) -> None:
        """Create the RayJob, which fails if one with this name exists."""
        run_kubectl(self.namespace, "create", "--filename=-", stdin=self.preview(job, id))

    def get_state(self, id: str) -> State | None:
        """Return the state from the status that the KubeRay operator maintains.

        The result is None if there is no submission with this ID.
        """
        rayjob = fetch_object(self.namespace, "rayjob", id)
        return None if rayjob is None else parse_rayjob_state(rayjob)

    def read_log(self, id: str) -> str:
        """Return the log of the newest submitter pod, which follows the output of the driver.

        The result is empty if no such pod has started yet.
        """
        selectors = [f"--selector=job-name={id}", "--field-selector=status.phase!=Pending"]
        options = ["--sort-by=.metadata.creationTimestamp", "--output=name"]
        pods = run_kubectl(self.namespace, "get", "pods", *selectors, *options).split()
        return run_kubectl(self.namespace, "logs", pods[-1], "--tail=-1") if pods else ""

    def stop(self, id: str) -> None:
        """Delete the RayJob, starting with its cluster.

        Suspending it would not be enough, because Kueue controls suspension and would resume it.
        """
        options = ["--cascade=foreground", "--wait=false", "--ignore-not-found"]
        run_kubectl(self.namespace, "delete", "rayjob", id, *options)


def parse_rayjob_state(rayjob: Mapping[str, Any]) -> State:
    """Derive the state of a submission from a RayJob. The message quotes any unknown status."""
    status = rayjob.get("status") or {}
    metadata = rayjob.get("metadata") or {}
    deployment_status = status.get("jobDeploymentStatus") or ""
    job_status = status.get("jobStatus") or ""
    phase = _derive_phase(deployment_status, job_status)
    if phase == "failed":
        return _parse_failure(status)
    if phase in ("succeeded", "stopped"):
        return State(phase=phase, code=0 if phase == "succeeded" else None)
    if metadata.get("deletionTimestamp"):
        return State(phase="running", message="The job is being deleted.")
    if deployment_status not in DEPLOYMENT_STATUS_PHASES or job_status not in JOB_STATUS_PHASES:
        message = (
            f"KubeRay reports {deployment_status or '-'}, and Ray reports {job_status or '-'}."
        )
        return State(phase=phase, message=message)
    should_be_suspended = (rayjob.get("spec") or {}).get("suspend")
    if deployment_status in ("Suspending", "Suspended") or should_be_suspended:
        queue = (metadata.get("labels") or {}).get(QUEUE_LABEL)
        waiting_message = f"The job waits for Kueue to admit it (queue {queue})."
        return State(phase="pending", message=waiting_message if queue else SUSPENDED_MESSAGE)
    return State(phase=phase)


def _derive_phase(deployment_status: str, job_status: str) -> str:
    """Combine the statuses of KubeRay and Ray. An unknown status counts as running."""
    if deployment_status == "Failed" and job_status in ("STOPPED", "SUCCEEDED"):
        return JOB_STATUS_PHASES[job_status]  # Only the pod that follows the log has failed.
    phase = DEPLOYMENT_STATUS_PHASES.get(deployment_status)
    return phase or JOB_STATUS_PHASES.get(job_status, "running")


def _parse_failure(status: Mapping[str, Any]) -> State:
    """Return the state of a failed RayJob. The driver's exit code appears only in its message."""
    details = format_one_line((status.get("message") or "").split(", last available logs")[0])
    exit_code = re.search(r"exit code (-?\d+)", details)
    reason = "" if status.get("jobDeploymentStatus") == "Running" else status.get("reason")
    return State(
        phase="failed",
        code=int(exit_code[1]) if exit_code else None,
        message=": ".join(filter(None, [reason, details])),
    )


def build_entrypoint(command: Sequence[str]) -> str:
    """Quote a command so that its words reach the driver unchanged.

    Three programs process the entrypoint in turn:

    1. The shell of the submitter pod splits it into words.
    2. `ray job submit` joins these words as Windows does. It puts double quotes around a word with
       a space, and a backslash before a double quote.
    3. The shell of the driver splits the result again.

    Raises:
        UsageError: If a word contains a tab, which no quoting can preserve.
    """
    if any("\t" in word for word in command):
        raise UsageError(
            "submit=kuberay: A command that contains a tab cannot be sent. Use a space instead."
        )
    driver_command = " ".join(map(_quote_for_driver_shell, command))
    return shlex.join(driver_command.split(" "))


def _quote_for_driver_shell(word: str) -> str:
    """Quote a word for the driver's shell in a form that survives `ray job submit`.

    The caller splits the result at every space, so two spaces must never be adjacent, which would
    give an empty word. A double quote stays outside the single quotes, where the backslash that Ray
    adds escapes it.
    """
    if shlex.quote(word) == word:
        return word
    quote_characters = {'"': '"', "'": r"\'"}
    parts = [part for part in re.split("([\"'])", word) if part]
    quoted = "".join(quote_characters.get(part) or f"'{part}'" for part in parts)
    return re.sub(" (?= )", " ''", quoted) or "''"
