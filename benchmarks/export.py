"""Measure the time and memory that `pixel-quorum export` needs for maps of 224 x 224 pixels.

The rows are synthetic. Each image has one row of `gradcam`, with a heatmap of 56 x 56 cells, and
one row of `moxi`, with an order of 14 x 14 patches.

    python -m benchmarks.export --maps 500 5000 --what heat --format npy
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch

from pipeline.core.storage import RunDir, parts
from pipeline.curves.rows import CURVES, SCHEMA
from pipeline.inference.players import encode_heatmap

GRID = 14
N_PLAYERS = GRID * GRID
IMAGES_PER_PART = 500
"""The number of images in each Parquet part, and also in each shard."""
PREPROCESSING = {
    "input_size": [3, 224, 224],
    "mean": [0.5] * 3,
    "std": [0.5] * 3,
    "crop_pct": 1.0,
    "crop_mode": "center",
    "interpolation": "bicubic",
}


def build_image_rows(image_index: int) -> list[dict[str, Any]]:
    """Build the two rows that `pixel-quorum evaluate` would store for an image."""
    rng = np.random.default_rng(image_index)
    common_columns = {
        "dataset": "made",
        "shard": f"{image_index // IMAGES_PER_PART:06}.tar",
        "key": f"{image_index:08}",
        "objective": "insertion",
        "target": 1,
        "prediction": 1,
        "n_players": N_PLAYERS,
        "status": "ok",
    }
    heatmap = encode_heatmap(torch.from_numpy(rng.random((56, 56), np.float32)))
    gradcam_row, moxi_row = (
        common_columns | {"method": name, "fingerprint": name, "order": rng.permutation(N_PLAYERS)}
        for name in ("gradcam", "moxi")
    )
    return [gradcam_row | {"heat": heatmap}, moxi_row]


def write_run(directory: Path, n_images: int) -> None:
    """Write a synthetic run to `<directory>/run`, without shards, which an export does not read."""
    shards = f"{directory}/*.tar"
    dataset = {"_target_": "pipeline.data.shards.Shards", "name": "made", "shards": shards}
    players = {"_target_": "pipeline.inference.players.patch_grid.PatchGrid", "grid": GRID}
    provenance = {
        "fingerprints": {"gradcam": "gradcam", "moxi": "moxi"},
        "config": {"dataset": dataset, "players": players},
        "preprocessing": PREPROCESSING,
    }
    run = RunDir(f"{directory}/run", CURVES)
    for start in range(0, n_images, IMAGES_PER_PART):
        images = range(start, min(n_images, start + IMAGES_PER_PART))
        rows = [row for image_index in images for row in build_image_rows(image_index)]
        content = parts.serialize_table(parts.build_table(rows, provenance, SCHEMA))
        run.write(run.path("results", f"made-{start:08}.parquet"), content)


def time_export(overrides: Sequence[str]) -> str:
    """Run `pixel-quorum export`, and return a line with its time, peak memory and wait status."""
    start = time.perf_counter()
    process = subprocess.Popen([sys.executable, "-m", "jobs.export", *overrides])
    _, status, usage = os.wait4(process.pid, 0)
    seconds = time.perf_counter() - start
    cpu_seconds = usage.ru_utime + usage.ru_stime
    peak_mb = usage.ru_maxrss / 1024
    return f"{seconds:.1f} s, {cpu_seconds:.1f} CPU s, {peak_mb:.0f} MB, status {status}"


def main() -> None:
    """Export each run twice. The second export shows the cost when all files already exist."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--maps", type=int, nargs="+", default=[500, 5000], help="The numbers of maps to export."
    )
    parser.add_argument(
        "--what", default="heat", choices=("heat", "order"), help="The kind of map to export."
    )
    parser.add_argument("--format", default="npy", help="The file format of the export.")
    options = parser.parse_args()
    for n_maps in options.maps:
        with tempfile.TemporaryDirectory() as directory:
            write_run(Path(directory), n_maps // 2)
            overrides = [f"out={directory}/run", f"what={options.what}", f"format={options.format}"]
            for _ in range(2):
                print(time_export(overrides))


if __name__ == "__main__":
    main()
