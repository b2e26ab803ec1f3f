"""Does `pixel-quorum findings` find planted shortcuts, and none where there are none?

    python -m benchmarks.shortcuts --out runs/shortcuts                     # forty networks
    python -m benchmarks.shortcuts --out runs/many --networks 1 --images 10000

A shortcut is found first if more than half of the first finding's images have it. Any finding about
a network without one is a false alarm. The same command goes on where an earlier one ended.
"""

import argparse
import csv
import json
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import torch
import webdataset

from benchmarks.planted import PREPROCESSING, Task, arguments, reliance, trained


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--out", type=Path, default="runs/shortcuts")
    parser.add_argument("--first", type=int, default=300, help="seed; lower ones set thresholds")
    parser.add_argument("--networks", type=int, default=40)
    parser.add_argument("--images", type=int, help="50 a class unless given")
    options, results = parser.parse_args(), list[dict[str, Any]]()
    torch.set_num_threads(1)
    for seed in range(options.first, options.first + options.networks):
        task, kept = Task.drawn(seed), options.out / str(seed) / "result.json"
        if not kept.exists():
            result = tried(task, options.images or 50 * task.classes, kept.parent)
            kept.write_text(json.dumps(vars(task) | result))
        results.append(json.loads(kept.read_text()))
        print(results[-1], flush=True)
    first = [one["precision"] > 0.5 for one in results if one["shortcut"]]
    alarms = [bool(one["findings"]) for one in results if not one["shortcut"]]
    print(f"found first: {sum(first)} of {len(first)}; alarms: {sum(alarms)} of {len(alarms)}")


def tried(task: Task, images: int, folder: Path) -> dict[str, Any]:
    """Train a network, and ask about it as users do."""
    folder.mkdir(parents=True, exist_ok=True)
    module, (pixels_nHWC, label_n, has_n) = trained(task), task.pictures(images, training=False)
    torch.save(module.state_dict(), folder / "weights.pth")
    with webdataset.TarWriter(str(folder / "images.tar"), mtime=0) as tar:
        for key, (pixels_HWC, label) in enumerate(zip(pixels_nHWC, label_n, strict=True)):
            tar.write({"__key__": str(key), "png": pixels_HWC, "cls": int(label)})
    both = (f"out={folder}/run", "plugins=[benchmarks]")
    searching = job(
        *("evaluate", *both, "dataset.name=planted", f"dataset.shards={folder}/images.tar"),
        *("model=module", "model.name=benchmarks.planted.network"),
        f"model.weights={folder}/weights.pth",
        *(f"+model.kwargs.{name}={value}" for name, value in arguments(task).items()),
        f"model.preprocessing={PREPROCESSING}".replace("'", ""),
        *("players.grid=4", "methods=[moxi_insertion]", "tracking=disabled"),
        *("cluster.actors=1", "cluster.threads=1"),
    )
    finding = job("findings", *both, f"to={folder}/curated")
    rows = list(csv.DictReader((folder / "curated" / "findings.csv").read_text().splitlines()))
    first_m = has_n[[int(row["key"]) for row in rows if row["finding"] == rows[0]["finding"]]]
    return {
        "reliance": round(reliance(task, module), 2) if task.shortcut else None,
        "findings": list({row["finding"]: row["what"] for row in rows}.values()),
        "precision": round(first_m.sum() / max(1, len(first_m)), 2),
        "recall": round(first_m.sum() / max(1, has_n.sum()), 2),
        "cost": f"evaluate {searching}; findings {finding}",
    }


def job(*words: str) -> str:
    """Run one: its seconds, and the most memory that all its processes had."""
    began, most = time.monotonic(), 0
    process = psutil.Popen([sys.executable, "-m", "jobs", *words], stdout=sys.stderr)
    while process.poll() is None:
        with suppress(psutil.Error):
            every = [process, *process.children(recursive=True)]
            most = max(most, sum(one.memory_info().rss for one in every))
        time.sleep(0.25)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, words)
    return f"{time.monotonic() - began:.0f} s, {most / 1e9:.1f} GB"


if __name__ == "__main__":
    main()
