"""Measure the cost of the driver, with real Ray, a realistic number of shards, and idle actors.

The actors report each leased image as done at once. The benchmark prints the images per second, the
number of leases, and the driver's CPU time and peak memory. With --alone, images are leased one at
a time, as they are at the end of a run.

    python -m benchmarks.leases --images 100000
"""

import argparse
import math
import resource
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pyarrow as pa
import ray

from pixel_quorum.core.counters import Counters
from pixel_quorum.core.storage import CommittedIndex, RunDir
from pixel_quorum.core.storage.balance import subtract_stored_rows
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.shard_index import ShardIndex
from pixel_quorum.runtime.run import schedule
from pixel_quorum.runtime.run.driver import Driver
from pixel_quorum.runtime.run.request import RunRequest
from pixel_quorum.runtime.run.reuse.worklist import Worklist
from pixel_quorum.runtime.run.schedule import ActorReport
from pixel_quorum.runtime.run.settings import ClusterSettings, RunOptions
from pixel_quorum.runtime.run.stopping import StopSignal
from pixel_quorum.runtime.run.workers import actors
from pixel_quorum.runtime.run.workers.cluster import connect_to_ray
from pixel_quorum.runtime.run.workers.placement import plan_actor_layout
from pixel_quorum.studies.base.result import Result
from pixel_quorum.studies.base.work.costs import WorkCosts

IMAGES_PER_SHARD = 1000


class _NullWorker:
    """A replacement for `Worker` that computes nothing. It counts its leases as forward passes."""

    def __init__(self, *_: Any):
        self._n_leases = 0

    async def begin(self, *_: Any) -> tuple[int, str, str, str, None]:
        """Report that the actor is ready, with one image in flight, its node and a host name."""
        return 1, ray.get_runtime_context().get_node_id(), "here", "", None

    async def exchange(self, leases: Sequence[Any], *_: Any) -> ActorReport:
        """Report all leased images as done."""
        self._n_leases += 1
        return self._build_report([lease.image for lease in leases])

    async def drain(self) -> list[Any]:
        """Return the images that were not started, of which there are none."""
        return []

    async def close(self) -> ActorReport:
        """Return the final report, which has no new images."""
        return self._build_report([])

    def _build_report(self, done: list[Any]) -> ActorReport:
        """Return a report of finished images and of the number of leases so far."""
        counters = Counters(forwards=self._n_leases)
        return ActorReport(done=done, failures={}, counters=counters, seconds=1.0)


def generate_shard_indexes(n_images: int) -> Iterator[tuple[ShardIndex, np.ndarray]]:
    """Generate the indexes of shards that do not exist, because no actor reads them.

    Yields:
        The index of a shard, and the positions of all its samples.
    """
    for shard in range(math.ceil(n_images / IMAGES_PER_SHARD)):
        n_samples = min(IMAGES_PER_SHARD, n_images - shard * IMAGES_PER_SHARD)
        columns = {
            "key": pa.array([f"n{shard:08d}/{i:08d}" for i in range(n_samples)]),
            "error": pa.nulls(n_samples, pa.string()),
            "label": pa.nulls(n_samples, pa.int32()),
            "extensions": pa.array([[0, 1]] * n_samples, pa.list_(pa.int32())),
            "offsets": pa.array([[512, 120_000]] * n_samples, pa.list_(pa.int64())),
            "sizes": pa.array([[110_000, 3]] * n_samples, pa.list_(pa.int64())),
        }
        samples = pa.RecordBatch.from_pydict(columns)
        index = ShardIndex(f"{shard:05}.tar", f"/{shard:05}.tar", "", samples, ("jpg", "cls"))
        yield index, np.arange(n_samples)


def build_worklist(n_images: int) -> Worklist:
    """Build the worklist of a new run that needs eight rows for each image."""
    variants = ("insertion", "deletion")
    results = [Result(key=x, method=x, fingerprint=x, variants=variants) for x in "abcd"]
    request = RunRequest(results=tuple(results), images=list(generate_shard_indexes(n_images)))
    committed = CommittedIndex(len(request.rows), {})
    balance = subtract_stored_rows(RunDir("", CURVES), request.requested, committed)
    work = SimpleNamespace(kind=CURVES, forwards_per_row=1)
    return Worklist.from_balance(request, balance, work, WorkCosts(work)).shuffle(0)


def measure_driver(n_images: int, cluster: ClusterSettings) -> str:
    """Let the driver lease all images to the actors. Ray must be connected.

    Returns:
        A line with the measurements. The rate of images excludes the start-up of the actors.
    """
    worklist = build_worklist(n_images)
    first_result_times: list[float] = []

    def record_first_result(status: Any) -> None:
        """Note the time at which the first image is done."""
        if status.done and not first_result_times:
            first_result_times.append(time.perf_counter())

    with tempfile.TemporaryDirectory() as directory:
        options = RunOptions(out=str(Path(directory) / "run"), cluster=cluster)
        pool = actors.ActorPool(options, plan_actor_layout(cluster))
        driver = Driver(options, worklist, pool, record_first_result, lambda: None, StopSignal())
        cpu_start = time.process_time()
        driver.evaluate()
        seconds = time.perf_counter() - first_result_times[0]
        cpu_seconds = time.process_time() - cpu_start
    n_leases = pool.job.counters.forwards
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return (
        f"{n_images:,} images in {n_leases:,} leases: {n_images / seconds:,.0f} images/s. The "
        f"driver used {cpu_seconds:.1f} CPU s ({1000 * cpu_seconds / n_leases:.2f} ms per lease) "
        f"and {peak_mb:.0f} MB."
    )


def main() -> None:
    """Start an embedded Ray with null workers, and print the measurements."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--images", type=int, default=100_000, help="The number of images.")
    parser.add_argument("--actors", type=int, default=2, help="The number of actors.")
    parser.add_argument("--alone", action="store_true", help="Lease the images one at a time.")
    options = parser.parse_args()
    if options.alone:
        schedule.PREFETCH_S = 0.0
    actors.Worker = _NullWorker
    cluster = ClusterSettings(
        address=None,
        actors=options.actors,
        threads=1,
        gpus_per_actor=1.0,
        cpu_actors=0,
        nodes=None,
        node_cpus=None,
        node_gpus=None,
        placement_timeout_s=60,
        image_deadline_s=60,
        tries=3,
        grace_s=5,
        time_limit_s=None,
    )
    with connect_to_ray(cluster):
        print(measure_driver(options.images, cluster))


if __name__ == "__main__":
    main()
