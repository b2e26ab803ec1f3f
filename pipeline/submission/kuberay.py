"""A KubeRay RayJob: starts its own cluster, runs one job, removes the cluster."""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from importlib.metadata import version
from typing import Any, ClassVar

from pipeline.errors import UsageError
from pipeline.submission import Job, Log, State, get_cluster_settings, render_template
from pipeline.submission.kubectl import fetch_object, run_kubectl, validate_manifest
from pipeline.system.error_messages import format_one_line

QUEUE = "kueue.x-k8s.io/queue-name"
PHASES = {
    "": "pending",
    "PENDING": "pending",
    "RUNNING": "running",
    "STOPPED": "stopped",
    "SUCCEEDED": "succeeded",
    "FAILED": "failed",
}
"""What a RayJob's `jobStatus` means: Ray's own word."""
STAGES = {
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
"""What its `jobDeploymentStatus` means; None: Ray has the word."""
SUSPENDED = "suspended; it goes on when `suspend` is false again, and --stop removes it"


@dataclass(frozen=True, kw_only=True)
class KubeRay:
    """Applies a manifest with kubectl; the image holds the code."""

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

    remote: ClassVar[bool] = True
    recurring: ClassVar[bool] = False

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """The driver joins its cluster, and asks for all the workers that this may grow to."""
        cluster, added = get_cluster_settings(settings), list[str]()
        if cluster is None:
            return []
        if cluster["address"] is None:
            added.append("cluster.address=auto")
        if cluster["actors"] is None:
            each = self.gpus / cluster["gpus_per_actor"] if self.gpus else None
            each = self.cpus // cluster["threads"] if each is None else each
            added.append(f"cluster.actors={max(1, int(each * self.max_workers))}")
        return added

    def preview(self, job: Job, id: str) -> str:
        """The manifest."""
        return render_template(
            "rayjob.yaml.j2",
            **asdict(self),
            id=id,
            command=build_entrypoint(job.command()),
            metadata=job.metadata,
            grace_s=compute_pod_grace_s(job),
            ray=version("ray"),
        )

    def check(self, job: Job, say: Log) -> None:
        """What the API server says of the manifest."""
        validate_manifest(self.namespace, self.preview(job, job.id))

    def start(self, job: Job, id: str) -> None:
        """By kubectl create."""
        run_kubectl(self.namespace, "create", "--filename=-", stdin=self.preview(job, id))

    def get_state(self, id: str) -> State | None:
        """By the status that the operator keeps."""
        job = fetch_object(self.namespace, "rayjob", id)
        return None if job is None else parse_rayjob_state(job)

    def read_log(self, id: str) -> str:
        """Of the pod that submits, which follows the driver's; the last, where one was lost."""
        asked = [f"--selector=job-name={id}", "--field-selector=status.phase!=Pending"]
        order = ["--sort-by=.metadata.creationTimestamp", "--output=name"]
        pods = run_kubectl(self.namespace, "get", "pods", *asked, *order).split()
        return run_kubectl(self.namespace, "logs", pods[-1], "--tail=-1") if pods else ""

    def stop(self, id: str) -> None:
        """Delete it, its cluster first: Kueue decides who is suspended, and would have a job that
        is no more than that begin again."""
        how = ["--cascade=foreground", "--wait=false", "--ignore-not-found"]
        run_kubectl(self.namespace, "delete", "rayjob", id, *how)


def parse_rayjob_state(job: Mapping[str, Any]) -> State:
    """What a RayJob's status says. The driver's exit status is in its message alone."""
    told, about = job.get("status") or {}, job.get("metadata") or {}
    stage, word = told.get("jobDeploymentStatus") or "", told.get("jobStatus") or ""
    phase = STAGES.get(stage) or PHASES.get(word, "running")
    if stage == "Failed" and word in ("STOPPED", "SUCCEEDED"):
        phase = PHASES[word]  # what failed is no more than to follow its log
    said = format_one_line((told.get("message") or "").split(", last available logs")[0])
    if phase == "failed":
        code = re.search(r"exit code (-?\d+)", said)
        reason = "" if stage == "Running" else told.get("reason")
        message = ": ".join(filter(None, [reason, said]))
        return State(phase=phase, code=int(code[1]) if code else None, message=message)
    if phase in ("succeeded", "stopped"):
        return State(phase=phase, code=0 if phase == "succeeded" else None)
    if about.get("deletionTimestamp"):
        return State(phase="running", message="it is being deleted")
    if stage not in STAGES or word not in PHASES:
        return State(phase=phase, message=f"KubeRay says {stage or '-'}, Ray {word or '-'}")
    if stage in ("Suspending", "Suspended") or (job.get("spec") or {}).get("suspend"):
        queue = (about.get("labels") or {}).get(QUEUE)
        waits = f"waits for Kueue to admit it (queue {queue})" if queue else SUSPENDED
        return State(phase="pending", message=waits)
    return State(phase=phase)


def build_entrypoint(command: Sequence[str]) -> str:
    """A command line that arrives as it is, though three read it in turn: the shell of the pod that
    submits; `ray job submit`, which joins words as Windows does, blanks within double quotes and a
    double quote behind a backslash; and the shell of the driver.

    Raises UsageError for a tab, which does not come through.
    """
    if any("\t" in word for word in command):
        raise UsageError("submit=kuberay: a command with a tab cannot be sent; give a blank")
    return shlex.join(" ".join(map(_quoted, command)).split(" "))


def _quoted(word: str) -> str:
    """A word for the last of the shells, such that the one in the middle finds neither a blank nor
    nothing between two blanks, and a double quote only where a backslash does it good."""
    if shlex.quote(word) == word:
        return word
    bare = {'"': '"', "'": r"\'"}
    parts = [part for part in re.split("([\"'])", word) if part]
    quoted = [bare.get(part) or f"'{part}'" for part in parts]
    return re.sub(" (?= )", " ''", "".join(quoted)) or "''"


def compute_pod_grace_s(job: Job) -> int:
    """Seconds that a pod of the job is given to finish what is under way."""
    return int((get_cluster_settings(job.settings) or {}).get("grace_s", 0)) + 30
