"""What the driver costs: real Ray, real shards in number, actors that do nothing.

Prints images and leases a second, the driver's CPU and its highest memory; `--alone` gives images
one by one, as at the tail of a run.

    python -m benchmarks.leases --images 100000
"""

import argparse
import resource
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pyarrow as pa
import ray

from pipeline.counters import Counters
from pipeline.data.tar_index import ShardIndex
from pipeline.evaluation.rows import CURVES
from pipeline.run import actors as ray_actors
from pipeline.run import schedule
from pipeline.run.cluster import connect_to_ray, plan_actor_layout
from pipeline.run.driver import Driver
from pipeline.run.lock import StopSignal
from pipeline.run.schedule import ActorReport
from pipeline.run.worklist import Worklist
from pipeline.storage import CommittedIndex

SHARD = 1000


class Null:
    """Does nothing, at once."""

    def __init__(self, *_):
        self.calls = 0

    async def begin(self, study, settings, writer):
        return 1, ray.get_runtime_context().get_node_id(), "here"

    async def exchange(self, leases, low, patience_s):
        self.calls += 1
        return self._report([lease.image for lease in leases])

    async def drain(self):
        return []

    async def close(self):
        return self._report([])

    def _report(self, done):
        counters = Counters(forwards=self.calls)
        return ActorReport(done=done, failures={}, counters=counters, seconds=1.0)


def shards(images: int):
    """Indexes of shards that nobody reads."""
    for shard in range(-(-images // SHARD)):
        keys = [f"n{shard:08d}/{i:08d}" for i in range(min(SHARD, images - shard * SHARD))]
        columns = {
            "key": pa.array(keys),
            "error": pa.nulls(len(keys), pa.string()),
            "label": pa.nulls(len(keys), pa.int32()),
            "extensions": pa.array([[0, 1]] * len(keys), pa.list_(pa.int32())),
            "offsets": pa.array([[512, 120_000]] * len(keys), pa.list_(pa.int64())),
            "sizes": pa.array([[110_000, 3]] * len(keys), pa.list_(pa.int64())),
        }
        batch = pa.RecordBatch.from_pydict(columns)
        index = ShardIndex(f"{shard:05}.tar", f"/{shard:05}.tar", "", (), batch, ("jpg", "cls"))
        yield index, np.arange(len(keys))


def measure(images: int, actors: int) -> str:
    """A line of figures."""
    wanted = [("moxi", o) for o in ("insertion", "deletion")] * 4
    work: Any = SimpleNamespace(kind=CURVES, wanted=wanted, forwards=lambda *_: 1)
    work.fingerprints, work.order_fingerprints = {"moxi": "f"}, {}
    worklist = Worklist(work, CommittedIndex(len(wanted), {}), shards(images))
    worklist.scan()
    cluster = {"tries": 3, "image_deadline_s": 60, "grace_s": 5, "placement_timeout_s": 60}
    cluster |= {"actors": actors, "threads": 1, "gpus_per_actor": 1.0, "cpu_actors": 0}
    with tempfile.TemporaryDirectory() as folder:
        settings = {"out": str(Path(folder) / "run"), "cluster": cluster}
        up: list[float] = []

        def progress(status):
            if status.done and not up:
                up.append(time.perf_counter())

        pool = ray_actors.ActorPool(settings, plan_actor_layout(settings["cluster"]))
        driver = Driver(settings, worklist, pool, progress, lambda: None, StopSignal())
        before = time.process_time()
        driver.evaluate()
        seconds, cpu = time.perf_counter() - up[0], time.process_time() - before
    leases = driver.pool.job.counters.forwards
    highest = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return (
        f"{images:,} images in {leases:,} leases: {images / seconds:,.0f} images/s, driver "
        f"{cpu:.1f} CPU s, {1000 * cpu / leases:.2f} ms a lease, {highest:.0f} MB"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--images", type=int, default=100_000)
    parser.add_argument("--actors", type=int, default=2)
    parser.add_argument("--alone", action="store_true")
    options = parser.parse_args()
    if options.alone:
        schedule.PREFETCH_S = 0.0
    ray_actors.Worker = Null
    with connect_to_ray({"address": None}):
        print(measure(options.images, options.actors))


if __name__ == "__main__":
    main()
