"""Choose the workers for each core or GPU from the size of a run, where no setting does so.

One Python process cannot feed a GPU with a small model, and two CPU workers of one thread are
faster than one worker of two. But each worker takes memory, and seconds to start.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ....studies.base.work import Work
    from ..reuse.worklist import Worklist

Resources = Mapping[str, float]
"""Ray's resources of a node or a cluster, such as `{"CPU": 8.0, "GPU": 1.0}`."""
MIN_WORKER_BYTES = 2**30
"""The memory to allow for a worker with PyTorch and a small model."""
GPU_CONTEXT_BYTES = 2**29
COPIES_OF_WEIGHTS = 4
ACTIVATIONS_PER_INPUT_BYTE = 1000
ASSUMED_GPU_BYTES = 16 * 2**30
"""The driver cannot see the GPUs of a cluster that it has joined."""
ASSUMED_BYTES_PER_CORE = 2 * 2**30
"""Nor can it see the memory of nodes that an autoscaler has yet to add."""
MAX_WORKERS_PER_GPU = 8
MIN_IMAGES_PER_GPU_WORKER = 64
"""Fewer images would not fill a worker's batches."""
MIN_HOST_S_FOR_SHARING = 20.0
"""With less work for a GPU's host, sharing would not repay the restart of the first worker."""
HOST_S_PER_IMAGE = 0.01
HOST_S_PER_FORWARD = 1e-4
"""The time for decoding, and for searching and launching, as `benchmarks.gpu` finds them."""
HOST_S_PER_IMPUTATION = 3e-4
"""The launch of 1,000 operations, divided among a batch of about 32 images."""
GPU_S_PER_IMPUTED_VALUE = 2e-9
"""The solver reads and writes 2,800 bytes for each value of an image, at about 1.5 TB/s."""
HOST_HEADROOM = 2.0
"""The workers could feed a GPU this many times over, because their pauses sometimes coincide."""
GPU_FLOPS = 40e12
"""A fast GPU in fp32. On a slower GPU, the surplus workers cost only memory."""
HALF_SPEEDUP = 8
MIN_IMAGES_PER_CPU_WORKER = 8
MIN_FORWARDS_PER_CPU_WORKER = 5000


@dataclass(frozen=True, kw_only=True)
class Workload:
    """What a run asks of its workers.

    Attributes:
        images: The number of images to compute.
        forwards: Their estimated forward passes.
        imputations: How many of these passes impute their hidden pixels. Only a GPU counts them.
        worker_bytes: The estimated memory of a worker.
        can_share_gpu: Whether a part of a GPU's memory is known to be enough for a worker.
        gpu_s: The time in which a fast GPU does the arithmetic of all passes, or 0 if unknown.
        running_per_gpu: The workers that an earlier run has left on each GPU.
    """

    images: float
    forwards: float
    imputations: float = 0.0
    worker_bytes: int
    can_share_gpu: bool
    gpu_s: float = 0.0
    running_per_gpu: int = 1

    def suits_one_worker_per_core(self, nodes: Sequence[Resources]) -> bool:
        """Check whether there are enough work and memory for a CPU worker on each core."""
        n_cores = sum(node.get("CPU", 0) for node in nodes)
        return (
            self.images >= MIN_IMAGES_PER_CPU_WORKER * n_cores
            and self.forwards >= MIN_FORWARDS_PER_CPU_WORKER * n_cores
            and all(_get_memory(node) >= node.get("CPU", 0) * self.worker_bytes for node in nodes)
        )

    def count_workers_per_gpu(self, nodes: Sequence[Resources], gpu_bytes: int) -> int:
        """Count the workers that keep each GPU busy, as far as they fit and have enough work.

        Running workers are kept, because another number would restart all of them.
        """
        n_gpus = sum(node.get("GPU", 0) for node in nodes)
        host_s = HOST_S_PER_IMAGE * self.images + HOST_S_PER_FORWARD * self.forwards
        host_s += HOST_S_PER_IMPUTATION * self.imputations
        n_useful = min(
            math.ceil(HOST_HEADROOM * host_s / self.gpu_s) if self.gpu_s else math.inf,
            self.images / (n_gpus * MIN_IMAGES_PER_GPU_WORKER),
            math.inf if host_s >= n_gpus * MIN_HOST_S_FOR_SHARING else 1,
        )
        n_wanted = max(int(n_useful), self.running_per_gpu)
        return min(n_wanted, self.count_fitting_workers(nodes, gpu_bytes))

    def count_fitting_workers(self, nodes: Sequence[Resources], gpu_bytes: int) -> int:
        """Count the workers for which each GPU has cores, and free host and GPU memory."""
        if not self.can_share_gpu:
            return 1
        gpu_nodes = [node for node in nodes if node.get("GPU")]
        worker_bytes = self.worker_bytes + GPU_CONTEXT_BYTES
        n_workers = min(
            MAX_WORKERS_PER_GPU,
            gpu_bytes / worker_bytes,
            *(node.get("CPU", 0) / node["GPU"] for node in gpu_nodes),
            *(_get_memory(node) / worker_bytes / node["GPU"] for node in gpu_nodes),
        )
        return max(1, int(n_workers))


def describe_workload(worklist: Worklist, *, on_gpu: bool = False) -> Workload | None:
    """Return the workload of a worklist, or None if its study needs the plain layout of workers."""
    if not worklist.work.adapts_to_load:
        return None
    n_images = len(worklist.images)
    return build_workload(worklist.work, n_images, worklist.n_forwards / n_images, on_gpu=on_gpu)


def build_workload(
    work: Work, n_images: float, forwards_per_image: float, *, on_gpu: bool
) -> Workload:
    """Return the workload of some images, with the memory and arithmetic of the work's model."""
    weight_bytes = sum(weight.nbytes for weight in work.model.module.parameters())
    n_values = math.prod(work.model.preprocessing["input_size"])
    model_bytes = COPIES_OF_WEIGHTS * weight_bytes + ACTIVATIONS_PER_INPUT_BYTE * 4 * n_values
    n_forwards = n_images * forwards_per_image
    n_imputations = gpu_s = 0.0
    if on_gpu and work.can_share_gpu:
        n_imputations = n_forwards * _estimate_imputed_share(work)
        gpu_s = n_forwards * _estimate_gpu_seconds(work)
        gpu_s += n_imputations * n_values * GPU_S_PER_IMPUTED_VALUE
    return Workload(
        images=n_images,
        forwards=n_forwards,
        imputations=n_imputations,
        worker_bytes=MIN_WORKER_BYTES + model_bytes,
        can_share_gpu=work.can_share_gpu,
        gpu_s=gpu_s,
    )


def _estimate_imputed_share(work: Work) -> float:
    """Return the share of a new image's forward passes whose hidden pixels are imputed."""
    from ....inference.masking.linear_imputation import LinearImputation
    from ....studies.base.registry import build_forecast

    forecast = build_forecast(work, work.expected_rows, ())
    forwards = forecast.divide_forwards() if forecast else {}
    n_imputed = sum(n for masking, n in forwards.items() if isinstance(masking, LinearImputation))
    return n_imputed / max(1, sum(forwards.values()))


def _estimate_gpu_seconds(work: Work) -> float:
    """Estimate the time of one pass on a fast GPU, from a pass of the driver's model on the CPU."""
    from ....inference.engine.flops import count_forward_flops
    from ....inference.masking.token_drop import TokenDrop

    model, speedup = work.model, 1
    if model.dtype.itemsize < 4 or model.is_mixed or model.ranking != "fp32":
        speedup = HALF_SPEEDUP
    token_share = 0.5 if isinstance(work.search_masking, TokenDrop) else 1
    return token_share * count_forward_flops(model) / (speedup * GPU_FLOPS)


def _get_memory(node: Resources) -> float:
    return node.get("memory", ASSUMED_BYTES_PER_CORE * node.get("CPU", 0))
