"""The job server of a running Ray cluster, by its REST interface, with its token.

Whoever reaches one runs code there (CVE-2023-48022): one on another host is asked nothing without.
"""

import ipaddress
import json
import platform
import shlex
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from importlib.metadata import version
from typing import Any, ClassVar
from urllib.parse import urlsplit

import requests
from requests.auth import AuthBase

from pipeline.errors import RunError, UsageError
from pipeline.run.settings import ClusterSettings
from pipeline.submission import Job, Log, State, get_cluster_settings
from pipeline.submission.package import Package, build_package, find_unpackaged_files
from pipeline.system.credentials import read_ray_token, redact_secrets
from pipeline.system.error_messages import format_one_line
from pipeline.system.retry import call_with_retries

TIMEOUT_S = 60.0
LONGEST = 500


@dataclass(frozen=True)
class JobServer:
    """A dashboard by its URL. Raises UsageError for what is no such URL."""

    address: str

    def __post_init__(self):
        parts = urlsplit(self.address)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.username:
            raise UsageError(
                f"submit.address={self.address}: give http://<host>:8265, the cluster's dashboard"
            )

    @property
    def is_local(self) -> bool:
        """Whether it listens on this machine's loopback."""
        return _is_loopback(urlsplit(self.address).hostname or "")

    def build_url(self, path: str) -> str:
        """Where a request goes."""
        return self.address.rstrip("/") + path

    def request_json(self, method: str, path: str, **content: Any) -> Any:
        """The JSON of an answer. Raises RunError with the server's own words if it refuses."""
        return self._accepted(path, self._sent(method, path, content))

    def find_json(self, path: str) -> Any:
        """The JSON at a path, None where there is none."""
        answer = self._sent("GET", path, {})
        return None if answer.status_code == 404 else self._accepted(path, answer)

    def has_resource(self, path: str) -> bool:
        """Whether something is at a path."""
        return self._sent("GET", path, {}).status_code == 200

    def _accepted(self, path: str, answer: requests.Response) -> Any:
        if answer.status_code != 200:
            said = _said(answer.text)
            raise RunError(f"{self.address} refuses {path} ({answer.status_code}): {said}")
        return answer.json() if "json" in answer.headers.get("Content-Type", "") else None

    def _sent(self, method: str, path: str, content: dict[str, Any]) -> requests.Response:
        """Any answer but one that asks for a token. Raises UsageError where there is none."""
        known, local = read_ray_token(), self.is_local
        if known is None and not local:
            raise UsageError(
                f"submit.address={self.address} is another host, and there is no token: whoever "
                "reaches such a server without one runs code on it. Start it with "
                "RAY_AUTH_MODE=token and put its token into RAY_AUTH_TOKEN or ~/.ray/auth_token"
            )
        with requests.Session() as session:
            session.trust_env = not local  # no proxy for what is on this machine
            try:
                answer = session.request(
                    method,
                    self.build_url(path),
                    auth=_Bearer(known),
                    timeout=TIMEOUT_S,
                    allow_redirects=False,
                    **content,
                )
            except requests.RequestException as error:
                raise RunError(
                    f"submit.address={self.address}: nobody answers ({_said(str(error))}); is it "
                    "the dashboard's address, and has the head ray[default]?"
                ) from None
        if answer.status_code in (401, 403):
            raise UsageError(
                f"submit.address={self.address}: {_said(answer.text)}; put the cluster's token "
                "into RAY_AUTH_TOKEN or ~/.ray/auth_token"
            )
        return answer


class _Bearer(AuthBase):
    """Our token, whatever .netrc holds."""

    def __init__(self, known: str | None):
        self.known = known

    def __call__(self, r: requests.PreparedRequest) -> requests.PreparedRequest:
        if self.known is not None:
            r.headers["Authorization"] = f"Bearer {self.known}"
        return r


def _is_loopback(host: str) -> bool:
    """Whether all that a name stands for is this machine."""
    try:
        found = {info[4][0] for info in socket.getaddrinfo(host, None)}
    except OSError:
        return False
    return all(ipaddress.ip_address(str(one).partition("%")[0]).is_loopback for one in found)


def _said(text: str) -> str:
    """The words of an answer: its `msg`, or the last line of a traceback."""
    with suppress(ValueError, KeyError, TypeError):
        text = json.loads(text)["msg"]
    lines = [line for line in str(text).splitlines() if line.strip()]
    if lines and lines[0].startswith("Traceback"):
        lines = lines[-1:]
    return format_one_line(" ".join(lines))[:LONGEST]


GRACE_S = 15
"""Seconds that stopping may take beyond the job's own cluster.grace_s."""
NO_AGENT, NO_AGENT_RETRY_DELAYS_S = "No available agent", (2, 4, 8, 15, 30)
"""What a server says whose nodes have only just started, and how long they are waited for."""


@dataclass(frozen=True, kw_only=True)
class RayJobs:
    """Submits to the dashboard at `address`. Raises UsageError for what is no such URL."""

    address: str
    working_dir: str | None
    include: Sequence[str]
    most_mb: float
    gpus: int
    growing: bool
    pip: Sequence[str]
    # environment variables of the job: +submit.env.NAME=value
    env: Mapping[str, str] = field(default_factory=dict)

    remote: ClassVar[bool] = True
    recurring: ClassVar[bool] = False

    def __post_init__(self):
        JobServer(self.address)

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """The driver joins the cluster that it runs on."""
        cluster = get_cluster_settings(settings)
        return ["cluster.address=auto"] if cluster and cluster["address"] is None else []

    def preview(self, job: Job, id: str) -> str:
        """The package and the request."""
        said = [self._package.format_summary()] if self._package else []
        body = json.dumps(redact_secrets(self._request(job, id)), indent=2)
        return "\n".join([*said, f"POST {self._server.build_url('/api/jobs/')}", body])

    def check(self, job: Job, say: Log) -> None:
        """Whether the server answers, has what the job needs, and gets what the job reads."""
        if self._package:
            say(self._package.format_summary())
            if unsent := list(find_unpackaged_files(job.settings, self._package)):
                raise UsageError(
                    f"{'; '.join(unsent)}: the cluster will not find it; put it where all nodes "
                    "see it (a URL, an absolute path), or name it in submit.include"
                )
        lacks, notes = self._compared(get_cluster_settings(job.settings))
        if self.address.startswith("http://") and not self._server.is_local:
            notes.append("is not encrypted: who listens gets the token; use https, or ssh -L")
        for note in [*notes, *(lacks if self.growing else [])]:
            say(f"note: {self.address} {note}")
        if lacks and not self.growing:
            raise UsageError(
                f"{self.address} {'; '.join(lacks)}; submit.growing=true if it starts nodes on "
                "demand"
            )

    def start(self, job: Job, id: str) -> None:
        """Upload the package unless the server holds it, and send the request."""
        if package := self._package:
            place = f"/api/packages/gcs/{package.name}"
            if not self._server.has_resource(place):
                self._server.request_json("PUT", place, data=package.content)
        request = self._request(job, id)
        call_with_retries(
            lambda: self._server.request_json("POST", "/api/jobs/", json=request),
            delays_s=NO_AGENT_RETRY_DELAYS_S,
            is_transient=lambda error: NO_AGENT in str(error),
        )

    def get_state(self, id: str) -> State | None:
        """The server's word, and the exit status of the driver itself."""
        found = self._server.find_json(f"/api/jobs/{id}")
        if found is None:
            return None
        phase = found["status"].lower()
        # which goes on with the end of the log
        message = (found.get("message") or "").split(", last available logs")[0].strip()
        told = format_one_line(message) if phase in ("pending", "failed") else ""
        return State(phase=phase, code=found.get("driver_exit_code"), message=told)

    def read_log(self, id: str) -> str:
        """What the driver printed."""
        found = self._server.find_json(f"/api/jobs/{id}/logs")
        return (found or {}).get("logs") or ""

    def stop(self, id: str) -> None:
        """SIGTERM to the driver, and SIGKILL after what `env_vars` give it."""
        self._server.request_json("POST", f"/api/jobs/{id}/stop")

    @property
    def _server(self) -> JobServer:
        return JobServer(self.address)

    @cached_property
    def _package(self) -> Package | None:
        if self.working_dir is None:
            return None
        return build_package(self.working_dir, self.include, self.most_mb)

    def _request(self, job: Job, id: str) -> dict[str, Any]:
        grace = job.settings.get("cluster", {}).get("grace_s", 0)
        variables = {**self.env, "RAY_JOB_STOP_WAIT_TIME_S": f"{grace + GRACE_S:.0f}"}
        environment: dict[str, Any] = {"env_vars": variables}
        if self._package:
            environment["working_dir"] = f"gcs://{self._package.name}"
        if self.pip:
            environment["pip"] = list(self.pip)
        return {
            "submission_id": id,
            "entrypoint": shlex.join(job.command()),
            "entrypoint_num_cpus": 0,  # it only waits; CPUs and GPUs are for the workers
            "entrypoint_num_gpus": 0,
            "metadata": dict(job.metadata),
            "runtime_env": environment,
        }

    def _compared(self, cluster: ClusterSettings | None) -> tuple[list[str], list[str]]:
        """What the cluster lacks for a job with these settings of one, and what is odd."""
        runs = self._server.request_json("GET", "/api/v0/cluster_metadata")["data"]
        listed = self._server.request_json("GET", "/api/v0/nodes?limit=10000")["data"]["result"][
            "result"
        ]
        nodes = [one.get("resources_total") or {} for one in listed if one["state"] == "ALIVE"]
        total = {name: sum(node.get(name, 0.0) for node in nodes) for name in ("CPU", "GPU")}
        lacks, notes = [], []
        for what, theirs, ours in (
            ("Ray", runs["rayVersion"], version("ray")),
            ("Python", runs["pythonVersion"], platform.python_version()),
        ):
            if theirs.split(".")[:2] != ours.split(".")[:2]:
                notes.append(f"runs {what} {theirs}, this machine {ours}")
        if total["GPU"] < self.gpus:
            lacks.append(f"has {total['GPU']:g} GPUs of the {self.gpus} that submit.gpus asks for")
        elif cluster is not None:
            lacks += _too_small(nodes, total, cluster)
            notes += [] if total["GPU"] else ["has no GPU: workers will compute on CPUs"]
        return lacks, notes


def _too_small(
    nodes: Sequence[Mapping[str, float]], total: Mapping[str, float], cluster: ClusterSettings
) -> list[str]:
    """Workers for which no node is large enough."""
    from pipeline.run.cluster import plan_actor_layout  # imports Ray

    if not total["CPU"]:
        return ["has no CPU for workers"]
    found = []
    for group in plan_actor_layout(cluster, total, nodes).groups:
        needs = {n.removeprefix("num_")[:3].upper(): v for n, v in group.resources.items()}
        if not any(all(node.get(n, 0.0) >= v for n, v in needs.items()) for node in nodes):
            words = ", ".join(f"{value:g} {name}" for name, value in needs.items())
            largest = ", ".join(
                f"{max(node.get(name, 0.0) for node in nodes):g} {name}" for name in needs
            )
            found.append(
                f"has no node with what one worker needs: {words} (the largest: {largest})"
            )
    return found
