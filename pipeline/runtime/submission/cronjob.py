"""The backend for a Kubernetes CronJob, which runs a job on a schedule and never twice at once."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar

from ...errors import RunError
from .backend import Job, Log, State, Submission
from .gpu_request import build_gpu_variables
from .kubectl import fetch_object, list_objects, run_kubectl, validate_manifest
from .pods import PodBackend


@dataclass(frozen=True, kw_only=True)
class CronJob(PodBackend):
    """Schedules a job with kubectl. The container image holds the code, and Ray is embedded.

    `conf/submit/cronjob.yaml` explains the fields.
    """

    schedule: str
    zone: str
    deadline_s: int

    recurring: ClassVar[bool] = True
    max_id_length: ClassVar[int] = 52

    def preview(self, job: Job, id: str) -> str:
        """Return the CronJob manifest."""
        # In a container's arguments, Kubernetes replaces $(NAME), and turns $$ into $.
        words = [re.sub(r"\$(?=[$(])", "$$", word) for word in job.overrides]
        arguments = [job.name, *words]
        variables = build_gpu_variables(job, self.gpus)
        return self.render_manifest(
            "cronjob.yaml.j2", job, id, arguments=arguments, gpu_variables=variables
        )

    def check(self, job: Job, log: Log) -> None:
        """Let the API server validate the manifest."""
        validate_manifest(self.namespace, self.preview(job, job.name))

    def start(self, job: Job, id: str) -> None:
        """Apply the manifest, which replaces any CronJob with the same name."""
        run_kubectl(self.namespace, "apply", "--filename=-", stdin=self.preview(job, id))

    def get_state(self, id: str) -> State | None:
        """Return the state of the schedule and of its latest run, or None if it is not found."""
        cronjob = fetch_object(self.namespace, "cronjob", id)
        return None if cronjob is None else parse_cronjob_state(cronjob)

    def list_submissions(self) -> list[Submission]:
        """List the CronJobs of the namespace."""
        return [
            Submission(
                id=cronjob["metadata"]["name"],
                time=datetime.fromisoformat(cronjob["metadata"]["creationTimestamp"]),
                metadata=cronjob["metadata"].get("annotations") or {},
                has_ended=False,
            )
            for cronjob in list_objects(self.namespace, "cronjob")
        ]

    def read_log(self, id: str) -> str:
        """Return the logs of all pods of the CronJob that Kubernetes still keeps."""
        selector = f"--selector=app.kubernetes.io/instance={id}"
        options = ["--tail=-1", "--prefix", "--ignore-errors"]
        return run_kubectl(self.namespace, "logs", selector, *options)

    def stop(self, id: str) -> None:
        """Delete the CronJob, which also ends a current run. Raise `RunError` if there is none."""
        if fetch_object(self.namespace, "cronjob", id) is None:
            raise RunError(
                f"{id}: There is no such CronJob in the namespace {self.namespace}. Check id= and "
                "submit.namespace."
            )
        run_kubectl(self.namespace, "delete", "cronjob", id)


def parse_cronjob_state(cronjob: Mapping[str, Any]) -> State:
    """Return `failed` if a CronJob's latest run ended without success, or else `scheduled`."""
    status = cronjob.get("status") or {}
    # Both times are in UTC and have the same format, so they can be compared as text.
    last_start = status.get("lastScheduleTime") or ""
    last_success = status.get("lastSuccessfulTime") or ""
    phase = "scheduled"
    sentences = []
    if status.get("active"):
        sentences.append("A run is in progress.")
    elif last_start > last_success:
        phase = "failed"
        sentences.append(f"The run of {last_start} has failed. The schedule remains in place.")
    if last_success:
        sentences.append(f"The last successful run was at {last_success}.")
    if (cronjob.get("spec") or {}).get("suspend"):
        sentences.append("No run will start while the CronJob is suspended.")
    return State(phase=phase, message=" ".join(sentences))
