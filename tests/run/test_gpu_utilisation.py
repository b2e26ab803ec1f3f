"""How busy GPUs are kept, on hosts that have none: a network that takes its time is in their place.
The simulation of the schedule is held against it, and says what more would do."""

import os
from collections import defaultdict
from glob import glob
from pathlib import Path

import numpy as np
import pytest

from tests.run.test_faults import IMAGES
from tests.support import hosted
from tests.support.hosted import WORKERS, Driven, gpu
from tests.support.simulation import Cluster

made, shards = hosted.made, hosted.shards
pytestmark = pytest.mark.slow
WINDOW = 7
"""Images that a worker has under way: five in the engine, which fill two batches, and two more."""


@pytest.mark.parametrize(("gpus", "seconds", "copies"), [(24, 0.05, 12), (3, 0.005, 3)])
def test_stand_ins_of_gpus_are_busy(tmp_path, shards, made, gpus, seconds, copies):
    """From when all are at work. Beside their time GPUs need hosts, which here is one machine for
    all: batches are of 49 rows, and at 5 ms few GPUs keep two cores busy."""
    cluster, log = made, Path(made.env["FAULT_GPUS"])
    log.write_text("")
    cluster.begin(worker="--num-cpus={0} --num-gpus={0}".format(24 // WORKERS))
    for copy in range(copies):
        for shard in glob(shards):
            os.link(shard, tmp_path / f"{copy}-{Path(shard).name}")
    run = Driven(tmp_path, f"{tmp_path}/*.tar", cluster)
    run.model = f"{gpu(seconds, 7)} engine.tokens_per_batch=49"
    both = "methods=[moxi_insertion,moxi_deletion]"
    run.end(run.start(f"cluster.actors={gpus}", "players.grid=7", both))
    batches = defaultdict(list)
    for line in log.read_text().splitlines():
        pid, when, rows = line.split()
        if int(rows) > 3 or pid in batches:  # before, the model was only tried
            batches[pid].append(float(when))
    assert len(batches) == gpus
    began, end = max(map(min, batches.values())), max(map(max, batches.values())) + seconds
    counted = sum(when >= began for times in batches.values() for when in times)
    busy = seconds * counted / (gpus * (end - began))
    each = seconds * sum(map(len, batches.values())) / (IMAGES * copies)
    print(f"| {gpus} at {1000 * seconds:g} ms a batch | {busy:.1%} busy, {each:.2f} s an image |")
    simulated = {}
    for count in (gpus, 64, 1000):
        images = round(count * (end - began) / each)
        many = Cluster(np.full(images, each), actors=count, window=WINDOW, start_s=0)
        simulated[count] = many.utilisation(many.run())
        print(f"| {count} simulated | {simulated[count]:.1%} |")
    # the simulation knows nothing of processors, which at 5 ms are what a GPU waits for
    assert abs(simulated[gpus] - busy) < (0.05 if seconds == 0.05 else 0.2)
    assert busy > 0.9 or seconds < 0.05
