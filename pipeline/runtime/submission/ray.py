"""The backend for the job server of a running Ray cluster.

It uses the REST interface, because Ray's own client obeys `RAY_ADDRESS` even when it is given
another address.
"""

import json
import math
import os
import platform
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib.metadata import version
from typing import Any, ClassVar

from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import format_one_line
from ...core.system.retry import call_with_retries
from ...errors import UsageError
from ..run.settings import ClusterSettings
from .backend import (
    INPUTS_KEY,
    Backend,
    Job,
    Log,
    State,
    Submission,
    build_cluster_overrides,
    get_cluster_settings,
)
from .gpu_request import build_gpu_variables
from .job_server import JobServer
from .package import Package, build_package, find_unpackaged_files, may_read_checkpoints
from .templates import format_text

STOP_MARGIN_S = 15
"""The time that a job gets to stop, in addition to its own `cluster.grace_s`."""
NO_AGENT_MESSAGE = "No available agent"
"""The error of a server whose nodes have only just started."""
NO_AGENT_RETRY_DELAYS_S = (2, 4, 8, 15, 30)


@dataclass(frozen=True, kw_only=True)
class RayJobs(Backend):
    """Submits a job to a running Ray cluster, together with the working directory.

    The job runs the Pixel Quorum that is installed on the nodes, and not an uploaded checkout.

    `conf/submit/ray.yaml` explains the fields. An invalid `address` raises `UsageError`.
    """

    address: str
    working_dir: str | None
    include: Sequence[str]
    most_mb: float
    gpus: int
    growing: bool
    pip: Sequence[str]
    # Environment variables for the job. Add one with +submit.env.NAME=value.
    env: Mapping[str, Any] = field(default_factory=dict)

    remote: ClassVar[bool] = True
    recurring: ClassVar[bool] = False

    def __post_init__(self):
        JobServer(self.address)  # This validates the address.

    @property
    def runtime(self) -> object:
        """The job's packages and variables, and any uploaded code other than that of its ID."""
        is_elsewhere = os.path.abspath(self.working_dir or ".") != os.getcwd()
        package = self._build_package() if is_elsewhere else None
        return [list(self.pip), redact_secrets(dict(self.env)), package and package.name]

    def locate(self, path: str) -> str | None:
        """Return an uploaded path, or one of a shared folder that this machine has too."""
        if "://" in path:  # The endpoint and the credentials are those of the nodes.
            return None
        if os.path.isabs(path):
            return path if os.path.isdir(os.path.dirname(path)) else None
        return self.working_dir and os.path.join(self.working_dir, path)

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """Return the overrides with which the driver joins the cluster on which it runs.

        Without `cluster.nodes`, a growing cluster is asked for enough nodes to hold `gpus`, or else
        `cluster.actors`.
        """
        cluster = get_cluster_settings(settings)
        if cluster is None:
            return []
        growth = {}
        if self.growing and self.gpus:
            least_gpus = max(
                1, cluster["gpus_per_actor"] or 1, self.gpus / (cluster["nodes"] or math.inf)
            )
            node_gpus = cluster["node_gpus"] or math.ceil(least_gpus)
            growth = {"nodes": math.ceil(self.gpus / node_gpus), "node_gpus": node_gpus}
        elif self.growing and cluster["actors"]:
            growth = {"nodes": cluster["actors"]}
        return build_cluster_overrides(cluster, address="auto", **growth)

    def preview(self, job: Job, id: str) -> str:
        """Return a summary of the package and the HTTP request, with secrets redacted."""
        package = self._build_package(job)
        lines = [package.format_summary()] if package else []
        lines.append(f"POST {self._server.build_url('/api/jobs/')}")
        lines.append(json.dumps(redact_secrets(self._build_request(job, id, package)), indent=2))
        return "\n".join(lines)

    def check(self, job: Job, log: Log) -> None:
        """Verify that the job's files are in the package and that the cluster is large enough.

        Raises:
            UsageError: If a file is missing, or if the cluster is too small and does not grow.
        """
        if package := self._build_package(job):
            log(package.format_summary())
            if unpackaged := list(dict.fromkeys(find_unpackaged_files(job.cells, package))):
                raise UsageError(
                    f"{'; '.join(unpackaged)}: The cluster will not have this file. Use a URL or "
                    "an absolute path that all nodes share, or add the file to submit.include."
                )
        notes = self._compare_versions()
        shortages, resource_notes = self._compare_resources(get_cluster_settings(job.settings))
        notes += resource_notes
        if self.address.startswith("http://") and not self._server.is_local:
            notes.append(
                "The connection is not encrypted, so the token can be intercepted. Use https or an "
                "SSH tunnel (ssh -L)."
            )
        if self.growing:
            notes += shortages
        for note in notes:
            log(f"note: {self.address}: {note}")
        if shortages and not self.growing:
            raise UsageError(
                f"{self.address}: {' '.join(shortages)} Lower submit.gpus, or "
                "cluster.gpus_per_actor or cluster.threads of the job. Alternatively, add nodes, "
                "or set submit.growing=true if the cluster starts nodes on demand."
            )

    def start(self, job: Job, id: str) -> None:
        """Upload the package unless the server already has it, and submit the job."""
        if package := self._build_package(job):
            path = f"/api/packages/gcs/{package.name}"
            if not self._server.has_resource(path):
                self._server.request_json("PUT", path, data=package.content)
        request = self._build_request(job, id, package)
        call_with_retries(
            lambda: self._server.request_json("POST", "/api/jobs/", json=request),
            delays_s=NO_AGENT_RETRY_DELAYS_S,
            is_transient=lambda error: NO_AGENT_MESSAGE in str(error),
        )

    def get_state(self, id: str) -> State | None:
        """Return the status that the server reports, with the exit code of the driver.

        The result is None if there is no submission with this ID.
        """
        details = self._server.find_json(f"/api/jobs/{id}")
        if details is None:
            return None
        phase = details["status"].lower()
        message = ""
        if phase in ("pending", "failed"):
            # The server appends the end of the log, which is shown separately.
            message = (details.get("message") or "").split(", last available logs")[0]
        code = details.get("driver_exit_code")
        inputs = (details.get("metadata") or {}).get(INPUTS_KEY)
        return State(phase=phase, code=code, message=format_one_line(message), inputs=inputs)

    def list_submissions(self) -> list[Submission]:
        """List the jobs that the server remembers, without those of other programs."""
        return [
            Submission(
                id=details["submission_id"],
                time=datetime.fromtimestamp(details["start_time"] / 1000, UTC),
                metadata=details["metadata"],
                has_ended=State(phase=details["status"].lower()).is_over,
            )
            for details in self._server.request_json("GET", "/api/jobs/")
            if details.get("submission_id") and INPUTS_KEY in (details.get("metadata") or {})
        ]

    def read_log(self, id: str) -> str:
        """Return the output of the job's driver, or an empty string if there is none."""
        response = self._server.find_json(f"/api/jobs/{id}/logs")
        return (response or {}).get("logs") or ""

    def stop(self, id: str) -> None:
        """Make Ray send SIGTERM to the driver, and SIGKILL after `RAY_JOB_STOP_WAIT_TIME_S`."""
        self._server.request_json("POST", f"/api/jobs/{id}/stop")

    @property
    def _server(self) -> JobServer:
        """The client for the job server."""
        return JobServer(self.address)

    def _build_package(self, job: Job | None = None) -> Package | None:
        """Zip the working directory, if one is uploaded. Only a job can need its checkpoints."""
        if self.working_dir is None:
            return None
        is_needed = job is not None and may_read_checkpoints(job, self.working_dir)
        return build_package(
            self.working_dir, self.include, self.most_mb, with_checkpoints=is_needed
        )

    def _build_request(self, job: Job, id: str, package: Package | None) -> dict[str, Any]:
        """Return the JSON body that submits the job."""
        variables = {name: format_text(value) for name, value in self.env.items()}
        variables["RAY_JOB_STOP_WAIT_TIME_S"] = f"{job.grace_s + STOP_MARGIN_S:.0f}"
        variables |= build_gpu_variables(job, self.gpus, is_on_ray_head=True)
        runtime_env: dict[str, Any] = {"env_vars": variables}
        if package:
            runtime_env["working_dir"] = f"gcs://{package.name}"
        if self.pip:
            runtime_env["pip"] = list(self.pip)
        return {
            "submission_id": id,
            "entrypoint": shlex.join(job.command()),
            "entrypoint_num_cpus": 0,  # The driver mostly waits. The workers need the resources.
            "entrypoint_num_gpus": 0,
            "metadata": dict(job.metadata),
            "runtime_env": runtime_env,
        }

    def _compare_versions(self) -> list[str]:
        """Return a note for Ray and for Python if the cluster has another minor version."""
        metadata = self._server.request_json("GET", "/api/v0/cluster_metadata")["data"]
        versions = [
            ("Ray", metadata["rayVersion"], version("ray")),
            ("Python", metadata["pythonVersion"], platform.python_version()),
        ]
        return [
            f"The cluster runs {name} {remote}, but this machine runs {local}."
            for name, remote, local in versions
            if remote.split(".")[:2] != local.split(".")[:2]
        ]

    def _compare_resources(self, cluster: ClusterSettings | None) -> tuple[list[str], list[str]]:
        """Compare the job's needs with the cluster's resources, and return two lists of sentences.

        The first list describes the resources that are missing, and the second holds harmless
        notes. Both may be empty.
        """
        from ..run.workers.placement import (  # Importing Ray is slow.
            list_intended_nodes,
            sum_resources,
        )

        response = self._server.request_json("GET", "/api/v0/nodes?limit=10000")
        nodes = [
            node.get("resources_total") or {}
            for node in response["data"]["result"]["result"]
            if node["state"] == "ALIVE"
        ]
        if cluster is not None:
            nodes = list_intended_nodes(cluster, nodes) or nodes
        total = sum_resources(nodes)
        if total["GPU"] < self.gpus:
            return [f"The cluster has {total['GPU']:g} GPUs, but submit.gpus={self.gpus}."], []
        if cluster is None:
            return [], []
        notes = [] if total["GPU"] else ["The cluster has no GPU, so the workers will use CPUs."]
        if self.growing and not cluster.get("nodes"):
            notes.append("To make the cluster grow, add cluster.nodes=<how many> to the job.")
        if self.growing and not total["GPU"] and cluster.get("node_gpus") is None:
            notes.append("If new nodes have GPUs, add cluster.node_gpus=<how many> to the job.")
        return _describe_unplaceable_workers(nodes, total, cluster), notes


def _describe_unplaceable_workers(
    nodes: Sequence[Mapping[str, float]], total: Mapping[str, float], cluster: ClusterSettings
) -> list[str]:
    """Return a sentence for each kind of worker that is too large for every node.

    For a cluster without any CPU, the only sentence reports that.
    """
    from ..run.workers.placement import plan_actor_layout  # This imports Ray, which is slow.

    if not total["CPU"]:
        return ["The cluster has no CPU for workers."]
    shortages = []
    for group in plan_actor_layout(cluster, total, nodes).groups:
        demand = group.demand
        if any(all(node.get(name, 0.0) >= demand[name] for name in demand) for node in nodes):
            continue
        needed = ", ".join(f"{amount:g} {name}" for name, amount in demand.items())
        largest = ", ".join(
            f"{max(node.get(name, 0.0) for node in nodes):g} {name}" for name in demand
        )
        shortages.append(f"One worker needs {needed}, but the largest node has {largest}.")
    return shortages
