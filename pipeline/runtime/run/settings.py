"""The types of the `cluster` settings, and the environment variables of a worker process."""

from typing import TypedDict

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


WORKER_ENVIRONMENT = {
    # A waiting OpenMP thread sleeps after some microseconds. By default it spins for a tenth of a
    # second, on a core that the thread it waits for may need.
    "GOMP_SPINCOUNT": "3000",
    # A worker already searches several images at once, and OpenCV would add a thread per core.
    "OPENCV_FOR_THREADS_NUM": "1",
    # An operation that Apple's GPUs lack runs on the CPU instead of failing the image.
    "PYTORCH_ENABLE_MPS_FALLBACK": "1",
    # In 16 bits, an H100 would build a plan of cuDNN's attention for each new shape of a batch.
    "TORCH_CUDNN_SDPA_DEPRIORITIZED": "1",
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
