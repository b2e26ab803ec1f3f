"""Choose the workers for each core or GPU from the size of a run, where no setting does so.

One Python process cannot feed a GPU with a small model, and two CPU workers of one thread are
faster than one worker of two. But each worker takes memory, and seconds to start.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .pace import Pace

if TYPE_CHECKING:
    from ..reuse.worklist import Worklist

Resources = Mapping[str, float]
"""Ray's resources of a node or a cluster, such as `{"CPU": 8.0, "GPU": 1.0}`."""
MIN_WORKER_BYTES = 2**30
"""The memory to allow for a worker with PyTorch and a small model."""
COPIES_OF_WEIGHTS = 4
ACTIVATIONS_PER_INPUT_BYTE = 1000
ASSUMED_BYTES_PER_CORE = 2 * 2**30
"""The driver cannot see the memory of nodes that an autoscaler has yet to add."""
MIN_IMAGES_PER_GPU_WORKER = 64
"""Fewer images would not fill a worker's batches."""
HEADROOM = 2.0
"""The workers could feed their GPU this many times over, because their pauses sometimes coincide.
Each also gets this many times the memory of its trial, which had only a few images in flight."""
MIN_IMAGES_PER_CPU_WORKER = 8
MIN_FORWARDS_PER_CPU_WORKER = 5000


@dataclass(frozen=True, kw_only=True)
class Workload:
    """What a run asks of its workers.

    Attributes:
        images: The number of images to compute.
        forwards: Their estimated forward passes.
        worker_bytes: The estimated memory of a CPU worker.
        can_share_gpu: Whether a part of a GPU's memory is known to be enough for a worker.
        pace: What a worker has measured on its GPU, or None if none has been asked.
        running_per_gpu: The workers that an earlier run has left on each GPU.
    """

    images: float
    forwards: float
    worker_bytes: int
    can_share_gpu: bool
    pace: Pace | None = None
    running_per_gpu: int = 1

    def suits_one_worker_per_core(self, nodes: Sequence[Resources]) -> bool:
        """Check whether there are enough work and memory for a CPU worker on each core."""
        n_cores = sum(node.get("CPU", 0) for node in nodes)
        return (
            self.images >= MIN_IMAGES_PER_CPU_WORKER * n_cores
            and self.forwards >= MIN_FORWARDS_PER_CPU_WORKER * n_cores
            and all(_get_memory(node) >= node.get("CPU", 0) * self.worker_bytes for node in nodes)
        )

    def count_workers_per_gpu(self, nodes: Sequence[Resources]) -> int:
        """Count the workers that keep each GPU busy, as far as they fit and have enough work.

        Running workers are kept, because another number would restart all of them.
        """
        pace = self.pace
        if pace is None or pace.host_s is None:
            return 1
        n_gpus = sum(node.get("GPU", 0) for node in nodes)
        n_useful = min(
            math.ceil(HEADROOM * pace.host_s / pace.device_s),
            int(self.images / (n_gpus * MIN_IMAGES_PER_GPU_WORKER)),
        )
        if pace.host_s * self.forwards / n_gpus < HEADROOM * pace.start_s:
            n_useful = 1  # Sharing would not repay the restart of the first worker.
        return min(max(n_useful, self.running_per_gpu), self.count_fitting_workers(nodes))

    def count_fitting_workers(self, nodes: Sequence[Resources]) -> int:
        """Count the workers for which each GPU has cores, and free host and GPU memory."""
        pace = self.pace
        if pace is None or not self.can_share_gpu:
            return 1
        gpu_nodes = [node for node in nodes if node.get("GPU")]
        n_workers = min(
            pace.usable_gpu_bytes / max(1, HEADROOM * pace.gpu_bytes),
            *(node.get("CPU", 0) / node["GPU"] for node in gpu_nodes),
            *(_get_memory(node) / (HEADROOM * pace.host_bytes) / node["GPU"] for node in gpu_nodes),
        )
        return max(1, int(n_workers))


def describe_workload(worklist: Worklist, pace: Pace | None) -> Workload | None:
    """Return the workload of a worklist, or None if its study needs the plain layout of workers."""
    work = worklist.work
    if not work.adapts_to_load:
        return None
    weight_bytes = sum(weight.nbytes for weight in work.model.module.parameters())
    n_values = math.prod(work.model.preprocessing["input_size"])
    model_bytes = COPIES_OF_WEIGHTS * weight_bytes + ACTIVATIONS_PER_INPUT_BYTE * 4 * n_values
    return Workload(
        images=len(worklist.images),
        forwards=worklist.n_forwards,
        worker_bytes=MIN_WORKER_BYTES + model_bytes,
        can_share_gpu=worklist.costs.can_share_gpu,
        pace=pace,
    )


def _get_memory(node: Resources) -> float:
    return node.get("memory", ASSUMED_BYTES_PER_CORE * node.get("CPU", 0))
