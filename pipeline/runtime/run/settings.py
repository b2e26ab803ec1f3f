"""The types of the settings that control a run, and the environment of a worker process."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypedDict

from ...core.components.options import Settings
from ...errors import UsageError

if TYPE_CHECKING:
    from ...models import Model

DEFAULT_THREADS = 2
"""The threads of a worker if neither `cluster.threads` nor the size of the run chooses them."""


class ClusterSettings(TypedDict):
    """The `cluster` settings after validation. `conf/cluster/local.yaml` explains each of them.

    The schema `ClusterConfig` has the same fields, but this package may not import `config`.
    """

    address: str | None
    actors: int | None
    threads: int | None
    gpus_per_actor: float | None
    cpu_actors: int
    nodes: int | None
    node_cpus: int | None
    node_gpus: int | None
    placement_timeout_s: float
    image_deadline_s: float
    tries: int
    grace_s: float
    time_limit_s: float | None


@dataclass(frozen=True)
class EngineOptions:
    """The `engine` settings. None lets the engine choose."""

    precision: str = "fp32"
    tokens_per_batch: int | None = None
    images_in_flight: int | None = None


@dataclass(frozen=True)
class LockOptions:
    """The `lock` settings."""

    wait_s: float = 0.0


@dataclass(frozen=True)
class UntilOptions:
    """The `until` settings; see `conf/until/never.yaml`. Only a run with a `method` stops early."""

    method: str | None = None
    against: str | None = None
    objective: str = "insertion"
    quantity: str = "auc_probability"
    margin: float = 0.0
    alpha: float = 0.05
    seed: int = 0


@dataclass(frozen=True, kw_only=True)
class ModelOptions:
    """The settings that decide how a model is loaded. Stored settings may lack any of them."""

    model: Settings = field(default_factory=dict)
    engine: EngineOptions = field(default_factory=EngineOptions)
    plugins: Sequence[str] = ()

    @property
    def model_key(self) -> str:
        """A text that is equal for two runs exactly if they can share a loaded model."""
        return json.dumps([self.model, self.engine.precision, self.plugins], sort_keys=True)

    def load_model(self, device: str) -> Model:
        """Load the model from the values that `model_key` covers. This imports PyTorch."""
        from ...studies.base.work import load_configured_model

        engine = {"precision": self.engine.precision}
        settings = {"model": self.model, "engine": engine, "plugins": self.plugins}
        return load_configured_model(settings, device)


@dataclass(frozen=True, kw_only=True)
class RunOptions(ModelOptions):
    """The settings that the driver and the workers of any study read.

    `RunSession` parses them once for each run, and the workers receive the result. The fields from
    `methods` on are the components that may be the user's code. A study may have none of them.
    """

    out: str
    cluster: ClusterSettings
    dataset: Settings = field(default_factory=dict)
    lock: LockOptions = field(default_factory=LockOptions)
    max_failed: float = 1.0
    retry: str = "none"
    until: UntilOptions = field(default_factory=UntilOptions)
    step_file: str | None = None
    methods: Mapping[str, Settings] = field(default_factory=dict)
    metrics: Mapping[str, Settings] | None = None
    players: Settings | None = None
    masking: Settings | None = None
    answer: Settings | None = None
    curve_masking: Settings | None = None

    def __post_init__(self) -> None:
        for name in ("address", "cpu_actors") if self.is_in_process else ():
            if self.cluster[name]:
                raise UsageError(
                    f"cluster.actors=0 computes in this process, but cluster.{name} asks for "
                    "workers of Ray. Remove one of the two settings."
                )

    @property
    def is_in_process(self) -> bool:
        """Whether this process computes the rows itself, without Ray."""
        return self.cluster.get("actors") == 0

    @property
    def stops_early(self) -> bool:
        """Whether a sequential test may end the run."""
        return bool(self.until.method)

    @property
    def uses_embedded_ray(self) -> bool:
        """Whether the workers run on this machine, in a Ray that the run starts itself."""
        return self.cluster["address"] is None and not self.is_in_process


TORCH_ENVIRONMENT = {
    # A waiting OpenMP thread sleeps after some microseconds. By default it spins for a tenth of a
    # second, on a core that the thread it waits for may need.
    "GOMP_SPINCOUNT": "3000",
    # oneDNN compiles each convolution for each batch size. With its default of 1,024 kernels, a
    # search's changing batches would evict them, which makes a small CNN take half as long again.
    "ONEDNN_PRIMITIVE_CACHE_CAPACITY": "3072",
    # An operation that Apple's GPUs lack runs on the CPU instead of failing the image.
    "PYTORCH_ENABLE_MPS_FALLBACK": "1",
    # In 16 bits, an H100 would build a plan of cuDNN's attention for each new shape of a batch.
    "TORCH_CUDNN_SDPA_DEPRIORITIZED": "1",
}
"""Variables for every process that runs a model. They must be set before PyTorch is imported."""
WORKER_ENVIRONMENT = TORCH_ENVIRONMENT | {
    # A worker already searches several images at once, and OpenCV would add a thread per core.
    "OPENCV_FOR_THREADS_NUM": "1",
    # These have the effect of `keep_freed_memory`, but for all threads.
    "MALLOC_ARENA_MAX": "1",
    "MALLOC_MMAP_MAX_": "0",
    "MALLOC_TRIM_THRESHOLD_": str(2**31 - 1),
    "MALLOC_TOP_PAD_": str(64 << 20),
    # Aligning a tensor leaves small blocks beside it. If glibc caches these, the freed tensors
    # cannot merge, and the activations take twice as much memory.
    "GLIBC_TUNABLES": "glibc.malloc.tcache_count=0:glibc.malloc.mxfast=0",
}
"""Variables for a process whose engine shares the CPU with other threads and processes.

They take effect only if they are set before the process first allocates memory.
"""
