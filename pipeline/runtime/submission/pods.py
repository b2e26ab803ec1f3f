"""What both Kubernetes backends share: the settings of their pods, and the checks of a job."""

import posixpath
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, ClassVar

from ...data.archive_names import is_pipe
from ...errors import UsageError
from ..config.arguments import split_arguments
from .backend import Backend, Job
from .job_paths import JobPath, list_job_paths
from .templates import format_text, render_template

VOLUME_PATH = "/data"
PLACEHOLDER_IMAGE = "pixel-quorum:latest"
"""The image of a dry run without `submit.image`."""
POD_SHUTDOWN_MARGIN_S = 30
NAME_PATTERN = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
GPU_TOLERATION = {"key": "nvidia.com/gpu", "operator": "Exists", "effect": "NoSchedule"}
GPU_LABEL_PATTERN = re.compile(r"gpu|accelerator|nvidia", re.IGNORECASE)
"""Matches the names of the labels by which clouds and NVIDIA's operator describe a node's GPUs."""
GPU_NODE_LABELS = (
    "nvidia.com/gpu.present",
    "nvidia.com/gpu.count",
    "cloud.google.com/gke-accelerator",
    "k8s.amazonaws.com/accelerator",
    "karpenter.k8s.aws/instance-gpu-count",
    "eks.amazonaws.com/instance-gpu-count",
    "kubernetes.azure.com/accelerator",
)
"""Labels that only nodes with GPUs have."""


@dataclass(frozen=True, kw_only=True)
class PodBackend(Backend):
    """A backend whose job runs in a container image, which holds the code.

    Attributes:
        max_id_length: The longest name that the cluster accepts for this kind of object.
    """

    image: str | None
    namespace: str
    gpus: int
    cpus: int
    memory: str
    claim: str | None
    secret: str | None
    node_selector: Mapping[str, Any]
    pull_secret: str | None = None  # A Secret with the credentials of the image's registry.
    service_account: str | None = None  # The pods' ServiceAccount, such as one for a bucket.
    # The group to which Kubernetes gives the volume's files. null leaves them as they are.
    fs_group: int | None = None
    run_as_user: int | None = 10001  # The pods' user. null lets the cluster or the image choose.
    # Further tolerations of all pods, as in submit.tolerations=[{key:sku,operator:Exists}].
    tolerations: Sequence[Mapping[str, Any]] = field(default_factory=list)

    remote: ClassVar[bool] = True
    max_id_length: ClassVar[int]

    @property
    def runtime(self) -> object:
        """The image and the volume."""
        return [self.image, self.claim]

    def locate(self, path: str) -> str | None:
        """Return None, because the volume and the credentials are only in the cluster."""
        return None

    def validate(self, job: Job, id: str, *, is_dry_run: bool) -> None:
        """Refuse a manifest that cannot work.

        A dry run only warns of what has not been set at all, so that it can print a template.
        """
        problems = list(self._find_problems(job, id))
        if any(is_mistake or not is_dry_run for _, is_mistake in problems):
            raise UsageError(" ".join(message for message, _ in problems))
        for message, _ in problems:
            print(f"warning: This manifest would be refused. {message}", file=sys.stderr)

    def render_manifest(self, template: str, job: Job, id: str, **values: Any) -> str:
        """Fill in a template with the settings of the pods."""
        return render_template(
            template,
            **asdict(self) | {"image": self.image or PLACEHOLDER_IMAGE},
            gpu_placement=self._build_placement(has_gpus=True),
            cpu_placement=self._build_placement(has_gpus=False),
            id=id,
            metadata=job.metadata,
            volume_path=VOLUME_PATH,
            grace_s=int(job.grace_s) + POD_SHUTDOWN_MARGIN_S,
            **values,
        )

    def _build_placement(self, *, has_gpus: bool) -> dict[str, Any]:
        """Return the fields of a pod's spec that choose its node.

        The scheduler prefers the emptiest node, which is usually one with a GPU. A head there would
        take the cores of a worker. A pod without GPUs therefore prefers other nodes, and tolerates
        the taint of GPU nodes only if its selector may leave it no others.
        """
        selector = {str(label): format_text(value) for label, value in self.node_selector.items()}
        tolerations = [
            {name: x if name == "tolerationSeconds" else format_text(x) for name, x in own.items()}
            for own in self.tolerations
        ]
        if has_gpus:
            return {"nodeSelector": selector, "tolerations": [GPU_TOLERATION, *tolerations]}
        conditions: list[dict[str, Any]] = [
            {"key": label, "operator": "DoesNotExist"} for label in GPU_NODE_LABELS
        ]
        for label in filter(GPU_LABEL_PATTERN.search, list(selector) if self.gpus else ()):
            conditions.append({"key": label, "operator": "NotIn", "values": [selector.pop(label)]})
        preferred = [{"weight": 100, "preference": {"matchExpressions": conditions}}]
        return {
            "nodeSelector": selector,
            "tolerations": [*[GPU_TOLERATION] * bool(selector), *tolerations],
            "affinity": {
                "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
            },
        }

    def _find_problems(self, job: Job, id: str) -> Iterator[tuple[str, bool]]:
        """Yield a message for each problem, and whether it is a wrong value and no omission."""
        if not NAME_PATTERN.fullmatch(id) or len(id) > self.max_id_length:
            rule = f"at most {self.max_id_length} lower-case letters, digits and hyphens"
            yield f"id={id}: Kubernetes needs a name of {rule}.", True
        on_volume, outside = [], []
        flags, _ = split_arguments(job.typed_overrides, job.name, "dataset")
        presets = [
            JobPath(x, flags[x], False) for x in ("--config-dir", "--config-path") if x in flags
        ]
        for entry in (*presets, *list_job_paths(job)):
            path = entry.path.removeprefix("file://") if entry.is_output else entry.path
            if f"{posixpath.normpath(path)}/".startswith(f"{VOLUME_PATH}/"):
                on_volume.append(entry)
            elif "://" not in path and not is_pipe(path):
                outside.append(entry)
        if outside:
            typed = " ".join(job.typed_overrides)
            message = (
                f"{', '.join(map(str, outside))}: A pod cannot see your files, and loses what it "
                f"writes outside its volume. Use a URL, or an absolute path below {VOLUME_PATH} "
                "with submit.claim. Write an input that the image holds as file:///<path>."
            )
            yield message, any(key != "dataset.shards" or path in typed for key, path, _ in outside)
        if on_volume and not self.claim:
            fix = "Name a PersistentVolumeClaim with submit.claim."
            yield f"{on_volume[0]}: No volume is mounted at {VOLUME_PATH}. {fix}", False
        if not self.image:
            fix = "Build the Dockerfile, push it, and add submit.image=<registry>/<name>:<tag>."
            yield f"submit.image: The pods need an image. {fix}", False
