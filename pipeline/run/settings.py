"""The settings `cluster` of a job, typed; conf/cluster says what each means."""

from typing import TypedDict


class ClusterSettings(TypedDict):
    """As `pipeline.config.schema.ClusterConfig` has checked them."""

    address: str | None
    actors: int | None
    threads: int
    gpus_per_actor: float
    cpu_actors: int
    placement_timeout_s: float
    image_deadline_s: float
    tries: int
    grace_s: float
    time_limit_s: float | None


WORKER_ENVIRONMENT = {
    "GOMP_SPINCOUNT": "3000",
    "MALLOC_ARENA_MAX": "1",
    "MALLOC_MMAP_MAX_": "0",
    "MALLOC_TRIM_THRESHOLD_": str(2**31 - 1),
    "MALLOC_TOP_PAD_": str(64 << 20),
}
"""Environment for a CPU process whose engine runs beside other threads and processes, all of which
can only be had before the first allocation: `keep_freed_memory` for all threads; and OpenMP threads
that wait for each other sleep after some microseconds instead of spinning for a tenth of a second
on a core that the one waited for may need."""
