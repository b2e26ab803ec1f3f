"""Time and memory of jobs.export for few and for many maps of 224 x 224 pixels.

Rows are made up: for each image one of gradcam (56 x 56 cells) and one of moxi (14 x 14 patches).

    python -m benchmarks.export --maps 500 5000 --what heat --format npy
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import torch

from pipeline import players
from pipeline.evaluation.rows import CURVES, SCHEMA
from pipeline.storage import RunDir, parts

PLAYERS = 14 * 14
PART = 500
"""Images of a part, and of a shard."""
PREPROCESSING = {
    "input_size": [3, 224, 224],
    "mean": [0.5] * 3,
    "std": [0.5] * 3,
    "crop_pct": 1.0,
    "crop_mode": "center",
    "interpolation": "bicubic",
}


def rows(image: int) -> list[dict]:
    """An image's rows, as jobs.evaluate would leave them."""
    rng = np.random.default_rng(image)
    row = {
        "dataset": "made",
        "shard": f"{image // PART:06}.tar",
        "key": f"{image:08}",
        "objective": "insertion",
        "target": 1,
        "prediction": 1,
        "n_players": PLAYERS,
        "status": "ok",
    }
    heat = players.encode_heatmap(torch.from_numpy(rng.random((56, 56), np.float32)))
    return [
        row | {"method": method, "fingerprint": method, "order": rng.permutation(PLAYERS)} | more
        for method, more in (("gradcam", {"heat": heat}), ("moxi", {}))
    ]


def make(folder: Path, images: int) -> None:
    """A run directory; nobody reads its photographs."""
    data = {"_target_": "pipeline.data.shards.Shards", "name": "made", "shards": f"{folder}/*.tar"}
    players = {"_target_": "pipeline.players.patch_grid.PatchGrid", "grid": 14}
    made = {
        "fingerprints": {"gradcam": "gradcam", "moxi": "moxi"},
        "config": {"dataset": data, "players": players},
        "preprocessing": PREPROCESSING,
    }
    run = RunDir(f"{folder}/run", CURVES)
    for first in range(0, images, PART):
        some = [row for i in range(first, min(images, first + PART)) for row in rows(i)]
        content = parts.serialize_table(parts.build_table(some, made, SCHEMA))
        run.write(run.path("results", f"made-{first:08}.parquet"), content)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--maps", type=int, nargs="+", default=[500, 5000])
    parser.add_argument("--what", default="heat", choices=("heat", "order"))
    parser.add_argument("--format", default="npy")
    given = parser.parse_args()
    for wanted in given.maps:
        with tempfile.TemporaryDirectory() as folder:
            make(Path(folder), wanted // 2)
            asked = [f"out={folder}/run", f"what={given.what}", f"format={given.format}"]
            for _ in range(2):  # the second finds everything there
                began = time.perf_counter()
                job = subprocess.Popen([sys.executable, "-m", "jobs.export", *asked])
                _, status, usage = os.wait4(job.pid, 0)
                seconds, cpu = time.perf_counter() - began, usage.ru_utime + usage.ru_stime
                peak = usage.ru_maxrss / 1024
                print(f"{seconds:.1f} s, {cpu:.1f} CPU s, {peak:.0f} MB, status {status}")


if __name__ == "__main__":
    main()
