"""The backend for a KubeRay RayJob, which starts a Ray cluster, runs one job and removes it."""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from importlib.metadata import version
from typing import Any, ClassVar
from urllib.parse import quote

from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from .backend import (
    INPUTS_KEY,
    Job,
    Log,
    State,
    Submission,
    build_cluster_overrides,
    get_cluster_settings,
)
from .gpu_request import build_gpu_variables
from .kubectl import fetch_object, list_objects, run_kubectl, validate_manifest
from .pods import PodBackend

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
DECODING_PROGRAM = (
    "import os, sys, urllib.parse as url; os.execvp(sys.argv[1], [*map(url.unquote, sys.argv[1:])])"
)
"""Runs its percent-encoded arguments. It means the same in single and in double quotes."""


@dataclass(frozen=True, kw_only=True)
class KubeRay(PodBackend):
    """Creates a RayJob with kubectl. The container image holds the code.

    `conf/submit/kuberay.yaml` explains the fields.
    """

    min_workers: int
    max_workers: int
    queue: str | None
    keep_s: int
    deadline_s: int | None

    recurring: ClassVar[bool] = False
    max_id_length: ClassVar[int] = 47

    def __post_init__(self) -> None:
        if self.max_workers < self.min_workers and not self.queue:
            raise UsageError(
                f"submit.min_workers={self.min_workers}: This is more than "
                f"submit.max_workers={self.max_workers}. Change either setting."
            )

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """Return the overrides with which the job uses the Ray cluster that KubeRay starts.

        They describe the pods, most of which do not exist yet when the job plans its workers.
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
        return self.render_manifest(
            "rayjob.yaml.j2",
            job,
            id,
            command=build_entrypoint(job.command()),
            ray_version=version("ray"),
            gpu_variables=build_gpu_variables(job, self.gpus, is_on_ray_head=True),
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
        if rayjob is None:
            return None
        metadata = (rayjob.get("spec") or {}).get("metadata") or {}
        return replace(parse_rayjob_state(rayjob), inputs=metadata.get(INPUTS_KEY))

    def list_submissions(self) -> list[Submission]:
        """List the RayJobs of the namespace."""
        return [
            Submission(
                id=rayjob["metadata"]["name"],
                time=datetime.fromisoformat(rayjob["metadata"]["creationTimestamp"]),
                metadata=rayjob["spec"].get("metadata") or {},
                has_ended=parse_rayjob_state(rayjob).is_over,
            )
            for rayjob in list_objects(self.namespace, "rayjob")
        ]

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
    """Write a command so that its words reach the driver unchanged, whatever Ray the image has.

    The shell of the submitter pod splits the entrypoint, `ray job submit` joins the words, and the
    driver's shell splits them again. Ray 2.52 joins them as Windows does, and Ray 2.60 as a POSIX
    shell does. No quoting suits both, so special characters are percent-encoded instead.
    """
    if all(shlex.quote(word) == word for word in command):
        return " ".join(command)
    words = [quote(word, safe="/=:,+@").replace("~", "%7E") for word in command]
    return shlex.join([command[0], "-c", DECODING_PROGRAM, *words])
