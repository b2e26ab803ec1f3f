"""Measure how busy Ray and the schedule keep GPUs, with a model that simulates their timing.

    python -m benchmarks.gpu.utilisation --gpus 24 --seconds 0.05

This needs root, for the tests' simulated hosts. They share this machine's cores, which limit the
result if the batches are short. The simulation of the schedule extrapolates it to more GPUs.
"""

import argparse
import math
import os
import tempfile
from collections import defaultdict
from glob import glob
from pathlib import Path

import numpy as np

from tests.support.fault_runs import N_IMAGES, write_shards
from tests.support.hosted import ClusterRun, create_forking_hosts, format_gpu_overrides
from tests.support.hosts import find_missing_requirement
from tests.support.simulation import SimulatedCluster

N_HOSTS = 4
WINDOW = 7
"""A worker's images in flight: five in the engine, which fill two batches, and two more."""


def record_batches(folder: Path, n_gpus: int, batch_s: float, n_copies: int) -> list[list[float]]:
    """Run MoXI on the hosts, and return the times at which each GPU has begun its batches."""
    for shard in glob(write_shards(folder)):
        for copy in range(1, n_copies):
            os.link(shard, folder / f"{copy}-{Path(shard).name}")
    with create_forking_hosts(folder, N_HOSTS) as cluster:
        n_per_host = math.ceil(n_gpus / N_HOSTS)
        cluster.start_ray(worker=f"--num-cpus={n_per_host} --num-gpus={n_per_host}")
        run = ClusterRun(folder, f"{folder}/*.tar", cluster)
        run.model = f"{format_gpu_overrides(batch_s, 7)} engine.tokens_per_batch=49"
        methods = "methods=[moxi_insertion,moxi_deletion]"
        run.wait_for_exit(run.start(f"cluster.actors={n_gpus}", "players.grid=7", methods))
        lines = Path(cluster.env["FAULT_GPUS"]).read_text("utf8").splitlines()
    times_by_process = defaultdict(list)
    for process, timestamp, n_rows in map(str.split, lines):
        if int(n_rows) > 3 or process in times_by_process:  # Earlier batches only probe the model.
            times_by_process[process].append(float(timestamp))
    return list(times_by_process.values())


def main() -> None:
    """Print the utilisation from the moment at which every GPU has started, and its simulation."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--gpus", type=int, default=24)
    parser.add_argument("--seconds", type=float, default=0.05, help="The time of a batch.")
    # At the end the GPUs fall idle one by one, which would be most of the loss of a short run.
    parser.add_argument("--copies", type=int, default=12, help="How often each image is used.")
    options = parser.parse_args()
    if reason := find_missing_requirement():
        raise SystemExit(reason)
    with tempfile.TemporaryDirectory() as folder:
        times = record_batches(Path(folder), options.gpus, options.seconds, options.copies)
    time_B, started_at = np.concatenate(times), max(map(min, times))
    duration_s = time_B.max() + options.seconds - started_at
    busy = options.seconds * (time_B >= started_at).sum() / (options.gpus * duration_s)
    print(f"{len(times)} of {options.gpus} GPUs have worked. They were busy for {busy:.1%}.")
    image_s = options.seconds * len(time_B) / (N_IMAGES * options.copies)
    for n_gpus in (options.gpus, 64, 1000):
        cost_n = np.full(round(n_gpus * duration_s / image_s), image_s)
        simulation = SimulatedCluster(cost_n, actors=n_gpus, window=WINDOW, start_s=0)
        print(f"The simulation of {n_gpus}: {simulation.compute_utilisation(simulation.run()):.1%}")


if __name__ == "__main__":
    main()
