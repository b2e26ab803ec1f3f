"""Test whether `pixel-quorum findings` finds planted shortcuts, and count its false alarms.

    python -m benchmarks.shortcuts --out runs/shortcuts  # Trains and tests 40 networks.
    python -m benchmarks.shortcuts --out runs/many --networks 1 --images 10000

A shortcut counts as ranked first if more than half of the images of the first finding have it. Any
finding about a network without a shortcut is a false alarm. If you run the command again, it skips
the networks that already have a result.
"""

import argparse
import json
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import psutil
import torch
import webdataset

from benchmarks.planted import (
    PREPROCESSING,
    ShortcutTask,
    get_network_arguments,
    measure_reliance,
    train_network,
)
from pipeline.system.csv_text import parse_csv

IMAGES_PER_CLASS = 50
MEMORY_POLL_INTERVAL_S = 0.25


def search_for_shortcut(task: ShortcutTask, n_images: int, directory: Path) -> dict[str, Any]:
    """Train a network, and run the commands `evaluate` and `findings` on it as a user would.

    Args:
        task: The task to train on.
        n_images: The number of test images.
        directory: The directory for the weights, the images and the run.

    Returns:
        The network's reliance on the shortcut, the descriptions of the findings, the precision and
        recall of the first finding's images, and the cost of both commands.
    """
    directory.mkdir(parents=True, exist_ok=True)
    module = train_network(task)
    torch.save(module.state_dict(), directory / "weights.pth")
    pixels_nHWC, label_n, has_shortcut_n = task.draw_dataset(n_images, training=False)
    _write_shard(directory / "images.tar", pixels_nHWC, label_n)

    common_overrides = (f"out={directory}/run", "plugins=[benchmarks]")
    evaluate_cost = run_and_measure_job(
        "evaluate", *common_overrides, *_build_evaluate_overrides(task, directory)
    )
    findings_cost = run_and_measure_job("findings", *common_overrides, f"to={directory}/curated")

    rows = parse_csv((directory / "curated" / "findings.csv").read_text())
    first_finding_images = [int(row["key"]) for row in rows if row["finding"] == rows[0]["finding"]]
    n_hits = has_shortcut_n[first_finding_images].sum()
    return {
        "reliance": round(measure_reliance(task, module), 2) if task.shortcut else None,
        "findings": list({row["finding"]: row["what"] for row in rows}.values()),
        "precision": round(n_hits / max(1, len(first_finding_images)), 2),
        "recall": round(n_hits / max(1, has_shortcut_n.sum()), 2),
        "cost": f"evaluate {evaluate_cost}; findings {findings_cost}",
    }


def run_and_measure_job(*arguments: str) -> str:
    """Run a job in a separate process, and watch its memory.

    Args:
        *arguments: The name of the job, followed by its overrides.

    Returns:
        Its duration and the peak of the total memory of all its processes, as text.

    Raises:
        subprocess.CalledProcessError: If the job fails.
    """
    start = time.monotonic()
    peak_bytes = 0
    job = psutil.Popen([sys.executable, "-m", "jobs", *arguments], stdout=sys.stderr)
    while job.poll() is None:
        with suppress(psutil.Error):  # A process may end while it is being measured.
            processes = [job, *job.children(recursive=True)]
            peak_bytes = max(peak_bytes, sum(process.memory_info().rss for process in processes))
        time.sleep(MEMORY_POLL_INTERVAL_S)
    if job.returncode:
        raise subprocess.CalledProcessError(job.returncode, arguments)
    return f"{time.monotonic() - start:.0f} s, {peak_bytes / 1e9:.1f} GB"


def _write_shard(path: Path, pixels_nHWC: np.ndarray, label_n: np.ndarray) -> None:
    """Write labelled images as a WebDataset shard, with each image's index as its key."""
    with webdataset.TarWriter(str(path), mtime=0) as tar:
        for index, (pixels_HWC, label) in enumerate(zip(pixels_nHWC, label_n, strict=True)):
            tar.write({"__key__": str(index), "png": pixels_HWC, "cls": int(label)})


def _build_evaluate_overrides(task: ShortcutTask, directory: Path) -> list[str]:
    """Return the overrides that run an exact insertion search on the trained network."""
    return [
        "dataset.name=planted",
        f"dataset.shards={directory}/images.tar",
        "model=module",
        "model.name=benchmarks.planted.network",
        f"model.weights={directory}/weights.pth",
        *(f"+model.kwargs.{name}={value}" for name, value in get_network_arguments(task).items()),
        f"model.preprocessing={PREPROCESSING}".replace("'", ""),
        "players.grid=4",
        "methods=[moxi_insertion]",
        "tracking=disabled",
        "cluster.actors=1",
        "cluster.threads=1",
    ]


def main() -> None:
    """Test each network, print its result, and count the detections and the false alarms."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--out", type=Path, default="runs/shortcuts", help="The directory for all networks."
    )
    parser.add_argument(
        "--first",
        type=int,
        default=300,
        help="The first seed. The seeds below 300 were used to choose the thresholds.",
    )
    parser.add_argument("--networks", type=int, default=40, help="The number of networks.")
    parser.add_argument("--images", type=int, help="The test images (default: 50 for each class).")
    options = parser.parse_args()
    torch.set_num_threads(1)
    results: list[dict[str, Any]] = []
    for seed in range(options.first, options.first + options.networks):
        task = ShortcutTask.from_seed(seed)
        result_path = options.out / str(seed) / "result.json"
        if not result_path.exists():
            n_images = options.images or IMAGES_PER_CLASS * task.classes
            result = search_for_shortcut(task, n_images, result_path.parent)
            result_path.write_text(json.dumps(vars(task) | result))
        results.append(json.loads(result_path.read_text()))
        print(results[-1], flush=True)
    detections = [result["precision"] > 0.5 for result in results if result["shortcut"]]
    false_alarms = [bool(result["findings"]) for result in results if not result["shortcut"]]
    print(
        f"Shortcuts ranked first: {sum(detections)} of {len(detections)}. "
        f"False alarms: {sum(false_alarms)} of {len(false_alarms)}."
    )


if __name__ == "__main__":
    main()
